package execution

import (
	"time"

	"github.com/baton-ha/baton/node/chain/statemachine"
)

// maxTimerWait is the longest that the leader sleeps while waiting for a scheduled message. It then rechecks the
// time, in case the clock has jumped.
const maxTimerWait = time.Second

// timerDelay returns how long the leader should wait before it builds a block just for scheduled messages
// (internals/execution.md W1), or 0 to build the block now. Such a block is built only when no other block is in
// flight, so that a long queue of scheduled messages does not delay client transactions.
func (e *Engine) timerDelay(t buildTarget, nowMs int64) time.Duration {
	parent := e.states.get(t.tip.Hash)
	if parent == nil {
		return untilSignal
	}
	dueMs, waits := parent.NextDue()
	if !waits {
		return untilSignal
	}
	if dueMs > max(nowMs, parent.TimeMs()) {
		return time.Duration(min(dueMs-nowMs, maxTimerWait.Milliseconds())) * time.Millisecond
	}
	if e.cfg.Disk != nil && e.cfg.Disk.ReadOnly() { // do not spend the reserved disk space on new blocks
		return maxTimerWait
	}
	if e.cfg.Growth.IsLow(time.Now()) { // recurring messages could fill the disks and crowd out clients
		return maxTimerWait
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if len(e.inflight.blocks) > 0 {
		return untilSignal
	}
	return 0
}

// minDelay returns the shorter of two delays. untilSignal counts as infinitely long.
func minDelay(a, b time.Duration) time.Duration {
	if a == untilSignal || b == untilSignal {
		return max(a, b)
	}
	return min(a, b)
}

// hasScheduledMessage reports whether st contains a pending scheduled message. st may be nil.
func hasScheduledMessage(st *statemachine.State) bool {
	if st == nil {
		return false
	}
	_, waits := st.NextDue()
	return waits
}
