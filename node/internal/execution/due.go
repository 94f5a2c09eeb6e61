package execution

import (
	"time"

	"github.com/baton-ha/baton/node/chain"
)

// longestDueWait is the time after which a leader looks at its clock again, which may have jumped.
const longestDueWait = time.Second

// dueDelay returns how long the leader waits before it builds a block for scheduled messages alone (PROTOCOL W1). 0:
// build it now. Such a block waits for the commit of those in flight, so a long queue of messages does not delay the
// blocks of clients.
func (e *Engine) dueDelay(t target, nowMs int64) time.Duration {
	parent := e.states.get(t.tip.Hash)
	if parent == nil {
		return untilSignal
	}
	dueMs, waits := parent.NextDue()
	if !waits {
		return untilSignal
	}
	if dueMs > max(nowMs, parent.TimeMs()) {
		return time.Duration(min(dueMs-nowMs, longestDueWait.Milliseconds())) * time.Millisecond
	}
	if e.cfg.Disk != nil && e.cfg.Disk.NoSpace() { // the reserve is not for blocks
		return longestDueWait
	}
	if e.cfg.Growth.Low(time.Now()) { // a series could fill the disks, and leave clients no room
		return longestDueWait
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if len(e.inflight.blocks) > 0 {
		return untilSignal
	}
	return 0
}

// sooner returns the shorter of two delays, each of which may be untilSignal.
func sooner(a, b time.Duration) time.Duration {
	if a == untilSignal || b == untilSignal {
		return max(a, b)
	}
	return min(a, b)
}

// hasScheduled reports whether a message waits for its time in a state, which may be nil.
func hasScheduled(st *chain.State) bool {
	if st == nil {
		return false
	}
	_, waits := st.NextDue()
	return waits
}
