package blockstore

import (
	"bytes"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/rs/zerolog"
)

// Crash recovery compares Pebble's WAL with the journal. A power failure can lose the unsynced end of the WAL, and
// either file can be corrupt.
//
//	condition                                           action
//	latest journal record corrupt in both mirrors       it was never acknowledged: use the previous record
//	latest journal record corrupt in one mirror         log a warning and use the other copy
//	WAL behind the journal, all groups have a copy      replay the groups and flush them
//	WAL behind the journal, a group has no copy         keep the hard state and promised position, and report
//	                                                    the lost blocks through [Store.MissingTail]
//	as above, but the WAL had synced those groups       [*CorruptionError]
//	WAL ahead of the journal                            unsynced groups, or a crash between the two writes:
//	                                                    keep the groups
//	WAL too far ahead of the journal                    [*CorruptionError]: the journal is a stale copy
//	same last group, but different hard state           [*CorruptionError]: Pebble has lost older writes
//	journal unreadable, short or from another directory [*CorruptionError]
//	uncommitted block is corrupt                        end the chain below it; see [Store.MissingTail]
//	committed block is corrupt                          reads of that block return a [*CorruptionError]
//
// While blocks are missing, votes continue to report the promised position (the position that this node had
// acknowledged) until the chain reaches it again (R25).
//
// Pebble itself detects corruption in the synced part of its WAL, because each WAL chunk records how far the log had
// been synced. By the time [Open] returns, Pebble has flushed everything that it replayed, so data that was readable
// after one crash cannot be lost in the next (R24).

// recoveryPlan describes what must be restored from the journal to bring the database up to date after a crash.
type recoveryPlan struct {
	latest     *journalRecord
	replay     []groupCopy // groups lost from Pebble's WAL that the journal can restore
	incomplete bool        // the WAL lost a group for which the journal has no copy
}

// compareJournal compares the database with its journal and returns the recovery plan.
func compareJournal(db pebble.Reader, found *journalScan) (recoveryPlan, error) {
	directory, err := read(db, "load directory id", []byte(metaDir), decodeDirID)
	if errors.Is(err, ErrNotFound) {
		return recoveryPlan{}, corrupt("load directory id", 0, "%w", err)
	}
	if err != nil {
		return recoveryPlan{}, err
	}
	pos, _, err := readOptional(db, "load position", metaPosition, decodeGroupRecord)
	if err != nil {
		return recoveryPlan{}, err
	}
	return planRecovery(found, directory, pos)
}

// planRecovery compares the journal with pos, the record of the database's latest write group, and decides which
// groups to replay. It returns a *CorruptionError if the two cannot be reconciled.
func planRecovery(found *journalScan, directory dirID, pos groupRecord) (recoveryPlan, error) {
	n := found.latest
	f := recoveryPlan{latest: n}
	if n == nil {
		return f, corrupt("check journal", 0, "the journal has no readable record (%w)", found.noRecordError())
	}
	if n.directory != directory || found.foreign != nil {
		return f, corrupt("check journal", 0, "the journal belongs to directory %x, but this is directory %x",
			n.directory, directory)
	}
	if found.bytes < 2*int(n.mirrorBytes) { // a truncated file may still yield a record from the first mirror
		return f, corrupt("check journal", 0, "the journal is %d bytes long, want %d", found.bytes, 2*n.mirrorBytes)
	}
	promised := pos.position
	if pos.promised != nil {
		promised = *pos.promised
	}
	switch {
	case pos.seq == n.seq:
		if promised != n.position {
			return f, corrupt("check journal", n.position.height,
				"after write group %d, the database is at block %d (%s) in term %d, but the journal is at block %d "+
					"(%s) in term %d",
				pos.seq, promised.height, promised.tip, promised.syncedTerm, n.position.height, n.position.tip,
				n.position.syncedTerm)
		}
	case pos.seq > n.seq:
		if n.seq+1 < pos.from {
			return f, corrupt("check journal", n.position.height,
				"the journal ends at write group %d and the database at group %d, but the journal previously "+
					"contained group %d",
				n.seq, pos.seq, pos.from-1)
		}
	default:
		var all bool
		if f.replay, all = found.groupsAfter(pos.seq); all {
			return f, nil
		}
		if pos.seq+1 < n.firstUnsynced {
			return f, corrupt("check journal", n.position.height,
				"the database ends at write group %d and the journal at group %d: writes that were synced to "+
					"both are missing",
				pos.seq, n.seq)
		}
		f.incomplete = true
	}
	return f, nil
}

// noRecordError returns an error that explains why the journal contains no readable record.
func (s *journalScan) noRecordError() error {
	if !s.exists {
		return errors.New("the file is missing")
	}
	return errors.Join(append(s.corruption, errMalformedJournalRecord)...)
}

// openAndRecover opens the journal and makes it consistent with the database. In a new directory it initializes both.
// In an existing directory it restores whatever either of them lost in a crash.
func openAndRecover(db *pebble.DB, fs vfs.FS, dir string, found *journalScan, o *Options) (*journal, error) {
	log := o.Logger
	empty, err := isEmpty(db)
	if err != nil {
		return nil, err
	}
	if empty {
		if found.hasGroups() {
			return nil, corrupt("check journal", 0, "the database is empty, but the journal is at height %d",
				found.latest.position.height)
		}
		return initDir(db, fs, dir, o)
	}
	if err := checkFormat(db); err != nil {
		return nil, err
	}
	f, err := compareJournal(db, found)
	if err != nil {
		return nil, err
	}
	found.logCorruption(log)
	m, err := openJournal(fs, dir, found)
	if err != nil {
		return nil, err
	}
	if err := f.restore(db, log); err != nil {
		return nil, errors.Join(err, m.file.Close())
	}
	if err := f.checkHardState(db); err != nil {
		return nil, errors.Join(err, m.file.Close())
	}
	if err := m.writeFreshRecord(db); err != nil {
		return nil, errors.Join(err, m.file.Close())
	}
	return m, nil
}

// initDir sets up an empty directory. It creates the journal first, because a database that has data but no journal
// is treated as corrupt.
func initDir(db *pebble.DB, fs vfs.FS, dir string, o *Options) (*journal, error) {
	m, err := createJournal(fs, dir, o.MirrorBytes)
	if err != nil {
		return nil, err
	}
	b := db.NewBatch()
	err = errors.Join(b.Set([]byte(metaFormat), encodeUint64(formatVersion), nil),
		b.Set([]byte(metaDir), m.directory[:], nil))
	if err == nil {
		err = b.Commit(pebble.Sync)
	}
	if err = errors.Join(err, b.Close()); err != nil {
		return nil, errors.Join(fmt.Errorf("write format: %w", err), m.file.Close())
	}
	return m, nil
}

// apply replays the lost write groups into the indexed batch b. If some groups have no copy in the journal, it still
// restores their hard state and promised position.
func (f *recoveryPlan) apply(b *pebble.Batch) error {
	for _, c := range f.replay {
		var group pebble.Batch
		err := group.SetRepr(c.batch)
		if err == nil {
			err = b.Apply(&group, nil)
		}
		if err != nil {
			return fmt.Errorf("restore write group %d: %w", c.seq, err)
		}
	}
	if f.incomplete {
		if err := f.restoreHardState(b); err != nil {
			return fmt.Errorf("restore the hard state of write group %d: %w", f.latest.seq, err)
		}
	}
	return nil
}

// restore writes the groups lost from Pebble's WAL back to the database, and flushes them.
func (f *recoveryPlan) restore(db *pebble.DB, log zerolog.Logger) error {
	if !f.incomplete && len(f.replay) == 0 {
		return nil
	}
	b := db.NewIndexedBatch()
	err := f.apply(b)
	if err == nil {
		err = b.Commit(pebble.NoSync)
	}
	if err = errors.Join(err, b.Close()); err != nil {
		return err
	}
	log.Warn().Uint64("group", f.latest.seq).Int("restored", len(f.replay)).Uint64("height",
		uint64(f.latest.position.height)).
		Msg("store: restored the end of the log from the journal")
	// Flush the restored groups to table files. The end of the WAL could be lost again, and the journal records are
	// about to be overwritten.
	if err := db.Flush(); err != nil {
		return fmt.Errorf("flush: %w", err)
	}
	return nil
}

// checkHardState verifies that the database and the journal contain the same hard state, if both end with the same
// write group.
//
// An intact WAL does not prove that older data is intact. Pebble treats the first corrupt record in its manifest as
// the end of the manifest, and so silently loses the tables listed in later records, whose data is no longer in any
// WAL.
func (f *recoveryPlan) checkHardState(db pebble.Reader) error {
	pos, _, err := readOptional(db, "load position", metaPosition, decodeGroupRecord)
	if err != nil || pos.seq != f.latest.seq {
		return err
	}
	election, _, err := readOptional(db, "load election", metaElection, decodeOpaque)
	if err != nil {
		return err
	}
	if !bytes.Equal(election, f.latest.election) {
		return corrupt("check journal", f.latest.position.height,
			"after write group %d, the database's hard state differs from the journal's: older writes are missing",
			pos.seq)
	}
	return nil
}

// restoreHardState restores the hard state and the promised position from the latest journal record, for the case where
// the blocks themselves cannot be restored.
func (f *recoveryPlan) restoreHardState(b *pebble.Batch) error {
	pos, _, err := readOptional(b, "load position", metaPosition, decodeGroupRecord)
	if err != nil {
		return err
	}
	p := groupRecord{seq: f.latest.seq, from: f.latest.seq + 1, position: pos.position}
	if pos.position.less(f.latest.position) {
		p.promised = &f.latest.position
	}
	err = b.Set([]byte(metaPosition), p.encode(), nil)
	if err == nil && f.latest.election != nil {
		err = b.Set([]byte(metaElection), f.latest.election, nil)
	}
	return err
}

// writeFreshRecord writes a fresh journal record that reflects the current database, which must be fully durable. This
// makes all older records obsolete.
func (j *journal) writeFreshRecord(db pebble.Reader) error {
	st, err := loadSummary(db)
	if err != nil {
		return err
	}
	at, ok := j.reserve(j.nextRecordSize(len(st.election)), st.seq)
	invariant(ok, "no free space for a second record")
	if err := j.encode(st, st.seq+1, at); err != nil {
		return err
	}
	return j.write()
}
