package blockstore

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"
)

// A conversion rewrites a directory in place, because a long chain may not fit on its disk twice:
//
//  1. Run every check. Until they have all passed, nothing is written, and the earlier release can still be used.
//  2. Put a number into the format file that no release accepts as its own format.
//  3. Recover from a crash as [Open] does, and replace the journal with an empty journal in the current format.
//  4. Apply each [formatStep]. Every batch of converted records also stores the first key that is still unconverted.
//  5. Put the current format into the format file.
//
// Each of these is atomic or can be repeated, so after a crash the next conversion continues at the stored key.

const (
	// convertingOffset is added to the target format in the format file while a conversion is unfinished. Earlier
	// releases would report anything other than a number as corruption, and advise replacing the directory.
	convertingOffset = 1000
	// convertBatchBytes is the size of the old records that are converted in one batch.
	convertBatchBytes = 4 << 20
	// convertChunkBytes is the size of the old records that are converted before a compaction frees their space.
	convertChunkBytes = 256 << 20
	// maxConvertRoom bounds the space that a conversion occupies temporarily: one chunk, and the tables that its
	// compaction writes before it deletes their predecessors.
	maxConvertRoom = 4 * convertChunkBytes
)

// Conversion contains the caller's part of a conversion.
type Conversion struct {
	// Check is called with a preview of the converted directory (see [OpenPreview]) before anything is written. An
	// error prevents the conversion. Check may be nil.
	Check func(*Reader) error
	// Progress, if not nil, receives each progress message that is also logged.
	Progress func(text string)
	// DryRun makes [Convert] return after the checks.
	DryRun bool

	batchBytes, chunkBytes int // overridden by tests; 0 means the default
}

// OpenOrConvert is like [Open], but first calls [Convert] if the directory has an earlier format.
func OpenOrConvert(ctx context.Context, o Options, c Conversion) (*Store, error) {
	s, err := Open(o)
	if !errors.Is(err, ErrOldFormat) {
		return s, err
	}
	if _, err := Convert(ctx, o, c); err != nil {
		return nil, err
	}
	return Open(o)
}

// Convert converts a data directory from an earlier format to the current format, and reports whether that was
// necessary. Earlier releases cannot open the directory afterwards. Convert therefore leaves it unchanged if it is
// corrupt, if c.Check fails, or if the disk lacks space, and returns [ErrOldFormat] together with the cause. After a
// crash, a failure or the cancellation of ctx, the next call continues the conversion.
func Convert(ctx context.Context, o Options, c Conversion) (converted bool, _ error) {
	o.FS = keepOwner(cmp.Or(o.FS, Disk()), o.Dir)
	c.batchBytes, c.chunkBytes = cmp.Or(c.batchBytes, convertBatchBytes), cmp.Or(c.chunkBytes, convertChunkBytes)
	conv := converter{Conversion: c, store: newStore(o), percent: map[string]uint64{}}
	converted, err := conv.run(ctx)
	if err != nil {
		return false, fmt.Errorf("open store %s: %w", o.Dir, err)
	}
	return converted, nil
}

// checkConvertible returns [ErrFormat] unless format is the current format, or [Convert] accepts it.
func checkConvertible(format uint64) error {
	if format > convertingOffset {
		format -= convertingOffset
	}
	if format < oldestFormat || format > formatVersion {
		return fmt.Errorf("%w: it has format %d, but this binary supports only formats %d to %d: use the release "+
			"that wrote the directory", ErrFormat, format, oldestFormat, formatVersion)
	}
	return nil
}

// conversionCursor records how far a database has been converted. The records from key upward have the given format,
// and the records below key have the next format.
type conversionCursor struct {
	format uint64
	key    []byte
}

func readConversionCursor(db pebble.Reader) (at conversionCursor, err error) {
	if at.format, err = readStoredFormat(db); err != nil {
		return at, err
	}
	at.key, _, err = readOptional(db, "load conversion", metaConverting, decodeOpaque)
	return at, cmp.Or(err, checkConvertible(at.format))
}

func (at conversionCursor) step() *formatStep { return &formatSteps[at.format-oldestFormat] }

func (at conversionCursor) nextStep() conversionCursor {
	return conversionCursor{format: at.format + 1}
}

// ranges returns the key ranges that the cursor's step has converted, and those that remain.
func (at conversionCursor) ranges() (done, remaining [][2][]byte) {
	for _, prefix := range at.step().prefixes {
		start, end := []byte(prefix), []byte(prefix)
		end[len(end)-1]++
		switch {
		case bytes.Compare(at.key, start) <= 0:
			remaining = append(remaining, [2][]byte{start, end})
		case bytes.Compare(at.key, end) >= 0:
			done = append(done, [2][]byte{start, end})
		default:
			done, remaining = append(done, [2][]byte{start, at.key}), append(remaining, [2][]byte{at.key, end})
		}
	}
	return done, remaining
}

// remainingBytes estimates the disk space of the records that this step and the later steps have yet to convert.
func (at conversionCursor) remainingBytes(db *pebble.DB) (total uint64, _ error) {
	for ; at.format < formatVersion; at = at.nextStep() {
		_, remaining := at.ranges()
		for _, r := range remaining {
			size, err := db.EstimateDiskUsage(r[0], r[1])
			if err != nil {
				return 0, readError("estimate size", err)
			}
			total += size
		}
	}
	return total, nil
}

// converter holds the state of one [Convert] call.
type converter struct {
	Conversion
	// store is never opened. It supplies the options, the checks of the free space, and the stop after a failed write.
	store   *Store
	percent map[string]uint64 // the progress that was last reported for each task
}

func (c *converter) run(ctx context.Context) (converted bool, err error) {
	s := c.store
	r, err := openPreview(s.opts.FS, s.opts.Dir)
	if err != nil {
		return false, err
	}
	s.lock = r.lock
	unfinished := false
	_, err = checkFormatFile(s.opts.FS, s.opts.Dir, func(format uint64) error {
		unfinished = format > convertingOffset
		return checkFormatVersion(format)
	})
	if err = cmp.Or(err, checkFormat(r.db)); !errors.Is(err, ErrOldFormat) {
		return false, errors.Join(err, r.Close())
	}
	// An unfinished conversion has passed the checks before, and there is no earlier release to return to.
	if !unfinished {
		if err := c.check(ctx, r); err != nil {
			if IsCorruption(err) || IsStateCorruption(err) {
				err = fmt.Errorf("%w; %s", err, unconvertibleHint)
			}
			return false, errors.Join(fmt.Errorf("%w, but was left unchanged: %w", ErrOldFormat, err), r.Close())
		}
	}
	if c.DryRun {
		return true, r.Close()
	}
	if err := r.closeFiles(); err != nil {
		return false, errors.Join(err, s.lock.Close())
	}
	// After a failed write, Pebble blocks forever and the directory stays locked, as in [Store.Close].
	return true, s.runUnlessFailed(func() error { return errors.Join(c.rewrite(ctx), s.lock.Close()) })
}

// check returns an error if the conversion could not finish, or if the caller could not use its result.
func (c *converter) check(ctx context.Context, r *Reader) error {
	c.report(fmt.Sprintf("checking the data directory before converting it to format %d", formatVersion))
	size := r.files.Metrics().DiskSpaceUsage()
	// A record grows by one byte, which is less than 1% of the smallest block.
	if err := c.store.CheckRoom(min(2*size, maxConvertRoom) + size/100); err != nil {
		return err
	}
	if r.unusable != nil {
		return r.unusable
	}
	if c.Check != nil {
		if err := c.Check(r); err != nil {
			return err
		}
	}
	// A corrupt table would stop the conversion halfway, when no release could read the intact blocks.
	var rep Report
	err := r.checkTables(ctx, c.store.opts.Dir, &rep, func(done, total int) {
		c.reportPercent("checking the table files", uint64(done), uint64(total))
	})
	if err == nil && !rep.OK() {
		err = rep.Problems[0]
	}
	return err
}

// unconvertibleHint is the advice for a corrupt directory in an earlier format.
const unconvertibleHint = "use the release that wrote it to repair it or to export its blocks, or start the other " +
	"nodes and " + ReinitHint

// rewrite carries out steps 2 to 5 in the locked directory.
func (c *converter) rewrite(ctx context.Context) error {
	s := c.store
	cache := newCache(s.opts.CacheBytes/2, s.opts.memTableBytes)
	defer cache.Unref()
	opts := s.configurePebble(cache)
	opts.DisableWAL = true // whatever a crash loses is converted again
	if err := writeFormatFile(opts.FS, s.opts.Dir, convertingOffset+formatVersion); err != nil {
		return err
	}
	db, err := openPebble(s.opts.Dir, opts)
	if err != nil {
		return err
	}
	if err = c.replaceJournal(db, opts.FS); err == nil {
		err = c.applySteps(ctx, db)
	}
	// Flush after an interruption too, to keep the progress.
	if err := errors.Join(err, db.Flush(), db.Close()); err != nil {
		return err
	}
	if err := writeFormatFile(opts.FS, s.opts.Dir, formatVersion); err != nil {
		return err
	}
	c.report(fmt.Sprintf("converted the data directory to format %d", formatVersion))
	return nil
}

// replaceJournal moves the writes that only the journal holds into the database, because they contain records in the
// old format. It then replaces the journal with a single record that contains the hard state.
func (c *converter) replaceJournal(db *pebble.DB, fs FS) error {
	dir, log := c.store.opts.Dir, c.store.opts.Logger
	found, err := scanJournalWith(fs, dir, decodeOldJournalRecord)
	if err != nil {
		return err
	}
	plan, err := compareJournal(db, found)
	if err != nil {
		return err
	}
	if err := plan.restore(db, log); err != nil {
		return err
	}
	st, err := loadSummary(db)
	if err != nil {
		return err
	}
	path := fs.PathJoin(dir, journalName)
	err = writeJournalFile(fs, path+".tmp", &journalRecord{
		directory: found.latest.directory, mirrorBytes: found.latest.mirrorBytes, number: 1, sessionStart: 1,
		seq: st.seq, firstUnsynced: st.seq + 1, position: st.promisedPosition(), election: st.election,
	})
	if err != nil {
		return err
	}
	return cmp.Or(fs.Rename(path+".tmp", path), SyncDir(fs, dir))
}

// applySteps converts all records that have not been converted yet.
func (c *converter) applySteps(ctx context.Context, db *pebble.DB) error {
	at, err := readConversionCursor(db)
	if err != nil {
		return err
	}
	total, err := at.remainingBytes(db)
	if err != nil {
		return err
	}
	for at.format < formatVersion {
		// Free the space of the old records, including those that an interrupted run has left. On its own, Pebble would
		// fall behind, and might keep most of them. A range that is already in the last level costs nothing.
		done, remaining := at.ranges()
		for _, r := range done {
			if err := db.Compact(ctx, r[0], r[1], false); err != nil {
				return err
			}
		}
		left, err := at.remainingBytes(db)
		if err != nil {
			return err
		}
		c.reportPercent("converting the data directory", total-min(left, total), total)
		if len(remaining) > 0 {
			at.key, err = c.convertChunk(ctx, db, at.step(), remaining[0][0], remaining[0][1])
		} else {
			at = at.nextStep()
			b := db.NewBatch()
			mustSucceed(b.Set([]byte(metaFormat), encodeUint64(at.format), nil))
			mustSucceed(b.Delete([]byte(metaConverting), nil))
			err = errors.Join(b.Commit(pebble.NoSync), b.Close())
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// convertChunk converts the first records from start up to end, and returns the first key that it has not converted.
func (c *converter) convertChunk(ctx context.Context, db *pebble.DB, step *formatStep, start, end []byte,
) (next []byte, err error) {
	next = start
	for size := 0; size < c.chunkBytes && !bytes.Equal(next, end); {
		// Another program may have filled the disk since the first check, and a failed write would be fatal.
		if err := cmp.Or(ctx.Err(), c.store.CheckRoom(0)); err != nil {
			return nil, err
		}
		var n int
		if next, n, err = c.convertBatch(db, step, next, end); err != nil {
			return nil, err
		}
		size += n
	}
	return next, nil
}

// convertBatch converts the first records from start up to end, and atomically stores the first key that it has not
// converted. It returns that key, and the size of the old records.
func (c *converter) convertBatch(db *pebble.DB, step *formatStep, start, end []byte,
) (next []byte, size int, err error) {
	it, err := db.NewIter(&pebble.IterOptions{LowerBound: start, UpperBound: end})
	if err != nil {
		return nil, 0, readError("convert", err)
	}
	b := db.NewBatch()
	defer func() { err = cmp.Or(err, it.Close(), b.Close()) }()
	for it.First(); it.Valid() && size < c.batchBytes; it.Next() {
		value, err := it.ValueAndErr()
		if err != nil {
			return nil, 0, readError("convert", err)
		}
		size += len(it.Key()) + len(value)
		key, value := step.convert(it.Key(), value)
		if !bytes.Equal(key, it.Key()) {
			mustSucceed(b.Delete(it.Key(), nil))
		}
		if key != nil {
			mustSucceed(b.Set(key, value, nil))
		}
	}
	if err := it.Error(); err != nil {
		return nil, 0, readError("convert", err)
	}
	if next = end; it.Valid() {
		next = slices.Clone(it.Key())
	}
	mustSucceed(b.Set([]byte(metaConverting), next, nil))
	return next, size, b.Commit(pebble.NoSync)
}

// reportPercent reports the progress of a task whenever it has advanced by a whole percent.
func (c *converter) reportPercent(task string, done, total uint64) {
	percent := 100 * done / max(total, 1)
	if last, started := c.percent[task]; started && percent <= last {
		return
	}
	c.percent[task] = percent
	c.report(fmt.Sprintf("%s: %d%%", task, percent))
}

func (c *converter) report(text string) {
	c.store.opts.Logger.Info().Msg(text)
	if c.Progress != nil {
		c.Progress(text)
	}
}
