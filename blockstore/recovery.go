package blockstore

import (
	"bytes"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/rs/zerolog"
)

// Recovery compares Pebble's log with the journal. A power cut can remove the unsynced end of the log; damage can
// affect either file.
//
//	finding                                                action
//	newest journal record damaged in both mirrors          it was never acknowledged: use the one before
//	newest journal record damaged in one mirror            log a warning, use the other copy
//	log ends before the journal, journal has the groups    write the groups back and flush them
//	log ends before the journal, a group has no copy       keep the promises, [Store.MissingTail] names the missing
//	                                                       blocks
//	the same, but the log had synced these groups          [*CorruptionError]
//	log continues after the journal                        a crash between the two writes, or unsynced groups: keep
//	                                                       them
//	log continues too far after the journal                [*CorruptionError]: the journal is a stale copy
//	hard state differs at the same group                   [*CorruptionError]: Pebble lost data from its middle
//	no readable record, a short file, another directory       [*CorruptionError]
//	a block above the commit is damaged                    the chain ends below it, [Store.MissingTail] names the rest
//	a block at or below the commit is damaged              reads of the block return a [*CorruptionError]
//
// The promised position stays in force while blocks are missing. Votes report it until the chain is at least as great
// again (R25).
//
// Pebble itself reports damage in the synced part of its log, because each chunk of the log states how far the log was
// synced. When Open returns, Pebble has flushed everything that it replayed. So data that was readable after one crash
// cannot disappear in the next one, as R24 requires.

// recoveryPlan is the result of the comparison.
type recoveryPlan struct {
	newest     *journalRecord
	replay     []groupCopy // groups that Pebble's log lost and the journal has
	incomplete bool        // the log lost a group that the journal does not have
}

// compareJournal returns the plan for a database and its journal.
func compareJournal(db database, found *journalScan) (recoveryPlan, error) {
	directory, err := read(db, "load directory id", []byte(metaDir), decodeDir)
	if errors.Is(err, ErrNotFound) {
		return recoveryPlan{}, corrupt("load directory id", 0, "%w", err)
	}
	if err != nil {
		return recoveryPlan{}, err
	}
	pos, _, err := optional(db, "load position", metaPosition, decodeGroupRecord)
	if err != nil {
		return recoveryPlan{}, err
	}
	return planRecovery(found, directory, pos)
}

// planRecovery compares the journal of a directory with the newest group of its database.
func planRecovery(found *journalScan, directory dirID, pos groupRecord) (recoveryPlan, error) {
	n := found.newest
	f := recoveryPlan{newest: n}
	if n == nil {
		return f, corrupt("check journal", 0, "the journal has no readable record (%w)", found.reason())
	}
	if n.directory != directory || found.foreign != nil {
		return f, corrupt("check journal", 0, "the journal belongs to directory %x, this is directory %x",
			n.directory, directory)
	}
	if found.bytes < 2*int(n.mirrorBytes) { // newest may come from the first mirror alone
		return f, corrupt("check journal", 0, "the journal has %d bytes instead of %d", found.bytes, 2*n.mirrorBytes)
	}
	promised := pos.position
	if pos.promised != nil {
		promised = *pos.promised
	}
	switch {
	case pos.seq == n.seq:
		if promised != n.position {
			return f, corrupt("check journal", n.position.height,
				"after group %d the database is at %d %s in term %d, the journal at %d %s in term %d",
				pos.seq, promised.height, promised.tip, promised.syncedTerm, n.position.height, n.position.tip,
				n.position.syncedTerm)
		}
	case pos.seq > n.seq:
		if n.seq+1 < pos.from {
			return f, corrupt("check journal", n.position.height,
				"the journal ends with group %d, the database with %d, and group %d was in the journal before",
				n.seq, pos.seq, pos.from-1)
		}
	default:
		var all bool
		if f.replay, all = found.copiesAfter(pos.seq); all {
			return f, nil
		}
		if pos.seq+1 < n.firstUnsynced {
			return f, corrupt("check journal", n.position.height,
				"the database ends with group %d, the journal with %d: groups that both had synced are missing",
				pos.seq, n.seq)
		}
		f.incomplete = true
	}
	return f, nil
}

// reason explains why there is no readable record.
func (s *journalScan) reason() error {
	if !s.exists {
		return errors.New("the file is missing")
	}
	return errors.Join(append(s.damage, errJournalRecord)...)
}

// openConsistent opens the journal. In a new directory it initializes both files. In an existing one it restores what
// either file lost.
func openConsistent(db *pebble.DB, fs vfs.FS, dir string, found *journalScan, o *Options) (*journal, error) {
	log := o.Logger
	empty, err := isEmpty(db)
	if err != nil {
		return nil, err
	}
	if empty {
		if found.used() {
			return nil, corrupt("check journal", 0, "the database is empty, the journal is at height %d",
				found.newest.position.height)
		}
		return initialize(db, fs, dir, o)
	}
	if err := checkFormat(db, o.formats); err != nil {
		return nil, err
	}
	f, err := compareJournal(db, found)
	if err != nil {
		return nil, err
	}
	found.logDamage(log)
	m, err := openJournal(fs, dir, found)
	if err != nil {
		return nil, err
	}
	if err := f.restore(db, log); err != nil {
		return nil, errors.Join(err, m.file.Close())
	}
	if err := f.checkPromises(db); err != nil {
		return nil, errors.Join(err, m.file.Close())
	}
	if err := m.renew(db); err != nil {
		return nil, errors.Join(err, m.file.Close())
	}
	return m, nil
}

// initialize sets up an empty directory. The journal comes first: a database without a journal counts as damaged.
func initialize(db *pebble.DB, fs vfs.FS, dir string, o *Options) (*journal, error) {
	m, err := createJournal(fs, dir, o.MirrorBytes)
	if err != nil {
		return nil, err
	}
	b := db.NewBatch()
	err = errors.Join(b.Set([]byte(metaFormat), encodeUint64(o.formats.newest), nil),
		b.Set([]byte(metaDir), m.directory[:], nil))
	if err == nil {
		err = b.Commit(pebble.Sync)
	}
	if err = errors.Join(err, b.Close()); err != nil {
		return nil, errors.Join(fmt.Errorf("write format: %w", err), m.file.Close())
	}
	return m, nil
}

// apply adds the lost groups to an indexed batch. For groups without a copy it keeps at least the promises.
func (f *recoveryPlan) apply(b *pebble.Batch) error {
	for _, c := range f.replay {
		var group pebble.Batch
		err := group.SetRepr(c.batch)
		if err == nil {
			err = b.Apply(&group, nil)
		}
		if err != nil {
			return fmt.Errorf("restore group %d: %w", c.seq, err)
		}
	}
	if f.incomplete {
		if err := f.keepPromises(b); err != nil {
			return fmt.Errorf("keep the promises of group %d: %w", f.newest.seq, err)
		}
	}
	return nil
}

// restore writes the lost groups back.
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
	log.Warn().Uint64("group", f.newest.seq).Int("restored", len(f.replay)).Uint64("height",
		uint64(f.newest.position.height)).
		Msg("store: restored the end of the log from the journal")
	// The restored groups must not depend on the log's end, which may be lost again, nor on the records, which will be
	// overwritten.
	if err := db.Flush(); err != nil {
		return fmt.Errorf("flush: %w", err)
	}
	return nil
}

// checkPromises compares the hard state in the database with that in the journal, if both end with the same group.
//
// The end of the log proves nothing about older data: Pebble takes the first damaged record of its manifest for the end
// of the manifest. Tables that later records name are then missing, although no log has their content any more.
func (f *recoveryPlan) checkPromises(db database) error {
	pos, _, err := optional(db, "load position", metaPosition, decodeGroupRecord)
	if err != nil || pos.seq != f.newest.seq {
		return err
	}
	election, _, err := optional(db, "load election", metaElection, opaque)
	if err != nil {
		return err
	}
	nacked, _, err := optional(db, "load nacked", metaNacked, decodeUint64)
	if err != nil {
		return err
	}
	if !bytes.Equal(election, f.newest.election) || nacked != f.newest.nacked {
		return corrupt("check journal", f.newest.position.height,
			"after group %d the hard state in the database is not that in the journal: older writes are missing",
			pos.seq)
	}
	return nil
}

// keepPromises writes the hard state and the promised position of groups whose blocks are lost.
func (f *recoveryPlan) keepPromises(b *pebble.Batch) error {
	pos, _, err := optional(b, "load position", metaPosition, decodeGroupRecord)
	if err != nil {
		return err
	}
	p := groupRecord{seq: f.newest.seq, from: f.newest.seq + 1, position: pos.position}
	if pos.position.less(f.newest.position) {
		p.promised = &f.newest.position
	}
	err = errors.Join(
		b.Set([]byte(metaPosition), p.encode(), nil), b.Set([]byte(metaNacked), encodeUint64(f.newest.nacked), nil),
	)
	if err == nil && f.newest.election != nil {
		err = b.Set([]byte(metaElection), f.newest.election, nil)
	}
	return err
}

// renew writes a record for the content of the database, all of which is durable. The older records are obsolete
// afterwards.
func (j *journal) renew(db *pebble.DB) error {
	st, err := loadSummary(db)
	if err != nil {
		return err
	}
	at, ok := j.reserve(j.nextSize(len(st.election)), st.seq)
	invariant(ok, "no free place for a second record")
	if err := j.encode(st, st.seq+1, at); err != nil {
		return err
	}
	return j.write()
}
