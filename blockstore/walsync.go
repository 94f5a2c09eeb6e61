package blockstore

import (
	"fmt"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2"
)

const (
	// walSyncDelay is the time after which a written group is synced in Pebble's log.
	walSyncDelay = 200 * time.Millisecond
	// walStuckAfter is the duration of a sync of Pebble's log after which the store stops acknowledging.
	walStuckAfter = time.Second
)

// walSyncer syncs Pebble's log in the background, after the journal. Safe for concurrent use.
type walSyncer struct {
	db     *pebble.DB
	delay  time.Duration
	fail   func(error)
	failed <-chan struct{}

	wake   chan struct{} // capacity 1: there is something to sync
	urgent chan struct{} // capacity 1: sync without delay
	stop   chan struct{}
	ended  chan struct{}

	mu          sync.Mutex
	written     uint64        // newest group in the log
	synced      uint64        // newest group that the log has synced
	syncs       uint64        // number of syncs
	syncStarted time.Time     // start of the running sync, zero for none
	done        chan struct{} // closed at the end of the next sync
}

// newWALSyncer returns a syncer for a database whose groups up to synced are durable.
func newWALSyncer(db *pebble.DB, lag time.Duration, synced uint64, fail func(error),
	failed <-chan struct{},
) *walSyncer {
	return &walSyncer{
		db: db, delay: lag, fail: fail, failed: failed, written: synced, synced: synced,
		wake: make(chan struct{}, 1), urgent: make(chan struct{}, 1), stop: make(chan struct{}),
		ended: make(chan struct{}),
		done:  make(chan struct{}),
	}
}

func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// onWritten records that the log has the groups up to seq.
func (w *walSyncer) onWritten(seq uint64) {
	w.mu.Lock()
	first := w.written == w.synced
	w.written = seq
	w.mu.Unlock()
	if first {
		signal(w.wake)
	}
}

// syncNow requests a sync without delay.
func (w *walSyncer) syncNow() { signal(w.urgent) }

// syncedGroup returns the newest group that the log has synced.
func (w *walSyncer) syncedGroup() uint64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.synced
}

// syncCount returns the number of syncs.
func (w *walSyncer) syncCount() uint64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.syncs
}

// isStuck reports whether the running sync takes longer than walStuckAfter.
func (w *walSyncer) isStuck() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return !w.syncStarted.IsZero() && time.Since(w.syncStarted) > walStuckAfter
}

// nextSync returns a channel that is closed at the end of the next sync.
func (w *walSyncer) nextSync() <-chan struct{} {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.done
}

// run syncs the log until close is called.
func (w *walSyncer) run() {
	defer close(w.ended)
	for closing := false; !closing; {
		select {
		case <-w.wake:
		case <-w.urgent:
			w.sync()
			continue
		case <-w.stop:
			closing = true
		}
		if !closing {
			timer := time.NewTimer(w.delay)
			select {
			case <-timer.C:
			case <-w.urgent:
			case <-w.stop:
				closing = true
			}
			timer.Stop()
		}
		w.sync()
	}
}

// sync syncs all written groups. In a failed file system it does not return.
func (w *walSyncer) sync() {
	w.mu.Lock()
	seq := w.written
	if seq == w.synced {
		w.mu.Unlock()
		return
	}
	w.syncStarted = time.Now() //nolint:forbidigo // measures the disk
	w.mu.Unlock()
	if err := w.flush(); err != nil {
		w.fail(err)
		return
	}
	w.mu.Lock()
	w.syncStarted = time.Time{}
	w.syncs++
	w.mu.Unlock()
	w.setSynced(seq)
}

// flush syncs the log.
func (w *walSyncer) flush() (err error) {
	defer recoverTo(&err, "sync log")
	if err := w.db.LogData(nil, pebble.Sync); err != nil {
		return fmt.Errorf("sync log: %w", err)
	}
	return nil
}

// setSynced records that the log has synced the groups up to seq.
func (w *walSyncer) setSynced(seq uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.written, w.synced = max(w.written, seq), max(w.synced, seq)
	close(w.done)
	w.done = make(chan struct{})
	if w.written > w.synced {
		signal(w.wake)
	}
}

// close syncs the written groups and ends run. It does not wait for a failed file system.
func (w *walSyncer) close() {
	close(w.stop)
	select {
	case <-w.ended:
	case <-w.failed:
	}
}
