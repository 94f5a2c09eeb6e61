package blockstore

import (
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"
)

const (
	// slowSyncThreshold is how long a write must wait for the disk before it is reported. A healthy disk needs
	// milliseconds.
	slowSyncThreshold = 250 * time.Millisecond
	// slowSyncLogInterval is the minimum interval between warnings about similarly slow writes.
	slowSyncLogInterval = 10 * time.Second
)

// syncMonitor times the writer's durable writes, and logs the slow ones.
type syncMonitor struct {
	started atomic.Pointer[time.Time] // nil unless the writer is waiting for the disk
	slow    atomic.Pointer[slowWrite] // the last slow write that has completed

	// Only the writer uses these fields. They describe the last warning.
	loggedAt   time.Time
	loggedWait time.Duration
	suppressed int // slow writes since then
}

type slowWrite struct {
	ended time.Time
	took  time.Duration
}

func (m *syncMonitor) begin(now time.Time) { m.started.Store(&now) }

// end returns how long the write took, and logs a warning if it was slow. A write that took twice as long as the last
// logged write bypasses the rate limit, so that a brief delay cannot hide a long stall that follows it.
func (m *syncMonitor) end(now time.Time, log *zerolog.Logger) time.Duration {
	defer m.started.Store(nil)
	wait := now.Sub(*m.started.Load())
	if wait < slowSyncThreshold {
		return wait
	}
	m.slow.Store(&slowWrite{now, wait})
	if now.Sub(m.loggedAt) < slowSyncLogInterval && wait < 2*m.loggedWait {
		m.suppressed++
		return wait
	}
	log.Warn().Stringer("took", wait.Round(time.Millisecond)).Int("suppressed", m.suppressed).
		Msg("slow fsync: the disk of this node's data directory is delaying writes")
	m.loggedAt, m.loggedWait, m.suppressed = now, wait, 0
	return wait
}

// RecentStall returns the duration of a slow write that is in progress, or that completed less than d ago. It returns
// the longer of the two, or 0 if there is neither. It never blocks.
func (s *Store) RecentStall(d time.Duration) (stall time.Duration) {
	if started := s.syncMonitor.started.Load(); started != nil && time.Since(*started) >= slowSyncThreshold {
		stall = time.Since(*started)
	}
	if last := s.syncMonitor.slow.Load(); last != nil && time.Since(last.ended) < d {
		stall = max(stall, last.took)
	}
	return stall
}
