package nemesis

import (
	"context"
	"runtime"
	"sync"
	"time"

	"github.com/baton-ha/baton/node/localnet/checker"
)

// stallDetector notices when this process is kept from running, in which case we assume that the nodes were too. A
// stall also interrupts the nodes' network, because this process forwards their packets.
type stallDetector struct {
	threshold time.Duration // the longest pause that is not a stall

	mu        sync.Mutex
	lastTick  time.Time
	lastStall time.Time // when the latest stall ended
}

// detectStalls returns a detector that runs until ctx is done.
func detectStalls(ctx context.Context, threshold time.Duration) *stallDetector {
	d := &stallDetector{threshold: threshold, lastTick: time.Now()}
	go func() {
		for ; ctx.Err() == nil; wait(ctx, threshold/10) {
			runtime.Gosched() // a timer lets us jump the queue of runnable goroutines, but a packet has to wait in it
			d.tick()
		}
	}()
	return d
}

// tick records that this process is running.
func (d *stallDetector) tick() {
	d.mu.Lock()
	defer d.mu.Unlock()
	now := time.Now()
	if now.Sub(d.lastTick) > d.threshold {
		d.lastStall = now
	}
	d.lastTick = now
}

// stalledSince reports whether a stall has ended since t, including a stall that the next tick has yet to record.
func (d *stallDetector) stalledSince(t time.Time) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.lastStall.After(t) || time.Since(d.lastTick) > d.threshold
}

// streak counts the consecutive trials of one kind that raised a suspicion. A busy machine causes a needless election
// or a late step-down now and then, but a broken rule causes it every time.
type streak struct {
	trials     int
	calmTrials int // trials during which the machine did not stall
}

const (
	// maxTrials is how often a suspicious fault is injected before it is judged.
	maxTrials = 5
	// minCalmTrials is how many of those trials must be free of stalls for the run to fail.
	minCalmTrials = 2
)

// Repeated is the result of a suspicious fault that was injected again. The repetition's result counts instead.
const Repeated checker.Result = "repeated"

// add counts a suspicious trial, and returns its result.
func (s *streak) add(stalled bool) checker.Result {
	s.trials++
	if !stalled {
		s.calmTrials++
	}
	switch {
	case s.trials < maxTrials:
		return Repeated
	case s.calmTrials < minCalmTrials:
		return checker.Inconclusive
	default:
		return checker.Fail
	}
}
