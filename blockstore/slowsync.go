package blockstore

import (
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"
)

const (
	// slowSync is how long a write must wait for the disk before it is reported. A healthy disk needs milliseconds.
	slowSync = 250 * time.Millisecond
	// slowSyncLogEvery is the minimum interval between warnings about similarly slow writes.
	slowSyncLogEvery = 10 * time.Second
)

// syncWatch times the writer's durable writes, and logs the slow ones.
type syncWatch struct {
	started atomic.Pointer[time.Time] // nil unless the writer is waiting for the disk
	slowEnd atomic.Pointer[time.Time] // when the last slow write completed

	// Only the writer uses these fields. They describe the last warning.
	loggedAt   time.Time
	loggedWait time.Duration
	suppressed int // slow writes since then
}

func (w *syncWatch) begin(now time.Time) { w.started.Store(&now) }

// end returns how long the write took, and logs a warning if it was slow. A write that took twice as long as the last
// logged write bypasses the rate limit, so that a brief delay cannot hide a long stall that follows it.
func (w *syncWatch) end(now time.Time, log *zerolog.Logger) time.Duration {
	defer w.started.Store(nil)
	wait := now.Sub(*w.started.Load())
	if wait < slowSync {
		return wait
	}
	w.slowEnd.Store(new(now))
	if now.Sub(w.loggedAt) < slowSyncLogEvery && wait < 2*w.loggedWait {
		w.suppressed++
		return wait
	}
	log.Warn().Stringer("took", wait.Round(time.Millisecond)).Int("suppressed", w.suppressed).
		Msg("slow fsync: the disk of this node's data directory is delaying writes")
	w.loggedAt, w.loggedWait, w.suppressed = now, wait, 0
	return wait
}

// StalledWithin reports whether a slow write is in progress, or completed less than d ago. It never blocks.
func (s *Store) StalledWithin(d time.Duration) bool {
	if started := s.syncWatch.started.Load(); started != nil && time.Since(*started) >= slowSync {
		return true
	}
	ended := s.syncWatch.slowEnd.Load()
	return ended != nil && time.Since(*ended) < d
}
