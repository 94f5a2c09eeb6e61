package blockstore

import (
	"fmt"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2"
)

const (
	// walSyncDelay is how long we wait after writing a group before we sync Pebble's WAL in the background.
	walSyncDelay = 200 * time.Millisecond
	// walStallTimeout is how long a sync of Pebble's WAL may take before the store holds back acknowledgements until
	// the sync completes.
	walStallTimeout = time.Second
)

// walSyncer syncs Pebble's WAL in the background. Acknowledged writes are already durable in the journal, and syncing
// the WAL allows their journal space to be reused. It is safe for concurrent use.
type walSyncer struct {
	db     *pebble.DB
	delay  time.Duration
	fail   func(error)
	failed <-chan struct{}

	wake   chan struct{} // signals that there is something to sync; capacity 1
	urgent chan struct{} // requests an immediate sync; capacity 1
	stop   chan struct{}
	ended  chan struct{}

	mu          sync.Mutex
	written     uint64        // latest group written to the WAL
	synced      uint64        // latest group synced in the WAL
	syncs       uint64        // number of syncs
	syncStarted time.Time     // when the sync in progress started; zero if there is none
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

// onWritten records that all groups up to seq have been written to the WAL, and schedules a sync.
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

// syncedGroup returns the sequence number of the latest write group that is synced in the WAL.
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

// isStalled reports whether the sync in progress has been running for longer than [walStallTimeout].
func (w *walSyncer) isStalled() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return !w.syncStarted.IsZero() && time.Since(w.syncStarted) > walStallTimeout
}

// nextSync returns a channel that is closed at the end of the next sync.
func (w *walSyncer) nextSync() <-chan struct{} {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.done
}

// run syncs the WAL in the background until close is called.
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

// sync syncs all groups written to the WAL so far. It blocks forever if the file system has failed (see [failStopFS]).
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

// flush syncs the WAL, converting a Pebble panic into an error.
func (w *walSyncer) flush() (err error) {
	defer recoverAsError(&err, "sync log")
	if err := w.db.LogData(nil, pebble.Sync); err != nil {
		return fmt.Errorf("sync log: %w", err)
	}
	return nil
}

// setSynced records that the WAL has synced all groups up to seq, and wakes the callers waiting on
// [walSyncer.nextSync].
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

// close syncs any remaining groups and stops the run goroutine. It returns without waiting if the store has failed.
func (w *walSyncer) close() {
	close(w.stop)
	select {
	case <-w.ended:
	case <-w.failed:
	}
}
