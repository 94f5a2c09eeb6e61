package blockstore

import (
	"bytes"
	"errors"
	"fmt"
	"time"

	"github.com/cockroachdb/pebble/v2"
)

// maxGroupBytes is the size at which a group takes no further batch. It bounds the memory of a group and keeps its log
// record below Pebble's threshold for large batches, unless a single batch is larger.
const maxGroupBytes = 8 << 20

// write is the writer goroutine. It merges the queued batches into groups and writes each group with at most one
// fdatasync. Then it publishes the result and acknowledges the batches, all in order. It holds writerMu except while it
// waits for work or for the disk.
func (s *Store) write() {
	for {
		select {
		case <-s.wake:
		case <-s.writerDone:
			return
		}
		if !s.writeQueued() {
			return
		}
	}
}

// writeQueued writes and acknowledges the queued batches. It returns false after the last batch, or when failPending
// has taken over.
func (s *Store) writeQueued() bool {
	s.writerMu.Lock()
	defer s.writerMu.Unlock()
	if s.failedOver {
		s.wakeWriter() // the signal was for failPending
		return false
	}
	closing := s.takeQueue()
	for len(s.taken) > 0 {
		if !s.writeGroup() {
			return false
		}
	}
	if closing { // Enqueue accepts nothing after that
		close(s.writerDone)
	}
	return !closing
}

// failPending replaces the writer after the first failure, because the failed file system never returns to the writer.
// It answers all unacknowledged and all later batches with the failure.
func (s *Store) failPending() {
	select {
	case <-s.failed:
	case <-s.writerDone:
		return
	}
	for s.answerFailed() {
		select {
		case <-s.wake:
		case <-s.writerDone: // the writer has finished before the failure
			return
		}
	}
}

// answerFailed answers all taken and queued batches with the failure. It returns false after the last batch before
// Close.
func (s *Store) answerFailed() bool {
	s.writerMu.Lock()
	defer s.writerMu.Unlock()
	if !s.failedOver {
		select {
		case <-s.writerDone:
			return false
		default:
		}
		s.failedOver = true
	}
	closing := s.takeQueue()
	for _, it := range s.taken {
		it.done(s.failErr)
	}
	s.taken = nil
	if closing {
		close(s.writerDone)
	}
	return !closing
}

// takeQueue appends the queue to taken, and reports whether the store is closing. The caller holds writerMu.
func (s *Store) takeQueue() (closing bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.taken = append(s.taken, s.queue...)
	s.queue = nil
	return s.closing
}

// writeGroup writes and acknowledges as many batches as one group takes. It returns false if failPending has taken over
// meanwhile; then taken belongs to failPending.
func (s *Store) writeGroup() bool {
	n, err := 0, s.failure()
	if err != nil {
		n = len(s.taken)
	} else {
		g := s.newGroup()
		for n < len(s.taken) && (n == 0 || g.pb.Len() < maxGroupBytes) && err == nil {
			err = g.add(s.taken[n].batch)
			n++
		}
		if err == nil {
			s.publishBase(g.next.base)
			s.writerMu.Unlock()
			err = s.commit(g)
			s.writerMu.Lock()
			if s.failedOver {
				return false
			}
		}
		if err = s.finishGroup(g, err); err == nil {
			if g.installed {
				s.recent.clear()
			}
			s.recent.update(g.cut, g.oldTip, g.blocks())
			s.summary.Store(&g.next)
		}
	}
	done := s.taken[:n]
	s.taken = s.taken[n:]
	for _, it := range done {
		it.done(err)
	}
	return true
}

// publishBase publishes a higher base before the write that deletes the blocks below it. Readers see the deletion
// before it is durable. A reader that misses a block reads the base afterwards and then reports a pruned block instead
// of damage.
func (s *Store) publishBase(b bases) {
	st := *s.summary.Load()
	if b.blocks <= st.base.blocks && b.receipts <= st.base.receipts {
		return
	}
	st.base = b
	s.summary.Store(&st)
}

// finishGroup closes a group after its commit, which may have failed with err. It returns the failure of the store, if
// there is one.
func (s *Store) finishGroup(g *group, err error) error {
	if err != nil {
		s.fail(err)
	}
	// Pebble reports some errors only to its logger, which calls fail.
	if err := s.failure(); err != nil {
		return err
	}
	s.stats.record(g, g.bytes, g.waited)
	if err := g.pb.Close(); err != nil {
		s.fail(err)
	}
	return s.failure()
}

// commit writes a group to Pebble and, if it has to be synced, to the journal. It returns when the group is applied and
// durable. In a failed file system it never returns.
func (s *Store) commit(g *group) (err error) {
	defer recoverTo(&err, "commit")
	if !g.sync && g.pb.Empty() {
		return nil
	}
	g.writePosition()
	g.bytes = g.pb.Len()
	repr := g.pb.Repr()
	if !g.sync {
		repr = bytes.Clone(repr) // the journal copies it with the next synced group
	}
	s.journal.buffer(g.next.seq, repr, len(g.next.election))
	if g.sync {
		s.syncWatch.begin(time.Now()) //nolint:forbidigo // measures the disk
		err = s.commitDurably(g)
		g.waited = s.syncWatch.end(time.Now(), &s.opts.Logger) //nolint:forbidigo // measures the disk
	} else {
		err = s.apply(g, pebble.NoSync)
	}
	if err != nil {
		return fmt.Errorf("commit: %w", err)
	}
	return nil
}

// recoverTo stores a panic in err. Defer it around writes, because Pebble panics when its log cannot take a record.
func recoverTo(err *error, op string) {
	if r := recover(); r != nil {
		*err = fmt.Errorf("%s: %v", op, r)
	}
}

// apply writes a group to Pebble. Any goroutine may call it.
func (s *Store) apply(g *group, how *pebble.WriteOptions) (err error) {
	defer recoverTo(&err, "apply")
	if err := s.db.Apply(g.pb, how); err != nil {
		return err
	}
	s.wal.onWritten(g.next.seq)
	return nil
}

// commitDurably writes a group to Pebble, and to the journal with all earlier groups that are not synced. Pebble works
// while the journal waits for the disk. If the groups cannot be in a record, Pebble goes first and syncs them in its
// log.
func (s *Store) commitDurably(g *group) error {
	first := s.wal.syncedGroup() + 1
	err := s.encodeRecord(g, first)
	if err == nil {
		applied := make(chan error, 1)
		go func() { applied <- s.apply(g, pebble.NoSync) }()
		return errors.Join(s.writeRecord(), <-applied)
	}
	if !errors.Is(err, errNoCopy) {
		return err
	}
	if err := s.apply(g, pebble.Sync); err != nil {
		return err
	}
	s.wal.setSynced(g.next.seq)
	s.journal.dropPending()
	if err := s.encodeRecord(g, first); err != nil {
		return err
	}
	return s.writeRecord()
}

// encodeRecord waits for a place in the journal, and encodes a record of all pending groups for it.
func (s *Store) encodeRecord(g *group, first uint64) error {
	at, err := s.reserveJournal(s.journal.nextSize(len(g.next.election)))
	if err != nil {
		return err
	}
	return s.journal.encode(&g.next, first, at)
}

// writeRecord writes the encoded record to the journal.
func (s *Store) writeRecord() error {
	if err := s.journal.write(); err != nil {
		return err
	}
	if s.journal.nearlyFull() {
		s.wal.syncNow()
	}
	return nil
}

// reserveJournal waits for a free place in the journal. It also waits while a sync of Pebble's log is stuck: otherwise
// the store would acknowledge writes on a disk that no longer works (R19).
func (s *Store) reserveJournal(size int) (int, error) {
	for {
		next := s.wal.nextSync()
		at, ok := s.journal.reserve(size, s.wal.syncedGroup())
		if ok && !s.wal.isStuck() {
			return at, nil
		}
		s.wal.syncNow()
		select {
		case <-next:
		case <-s.failed:
			return 0, s.failure()
		}
	}
}
