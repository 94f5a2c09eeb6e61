package statesync

import (
	"sync"
	"time"
)

// pruneLock prevents the pruning of stored states while clients fetch them. It ends after the time idle without a
// request, and after the time max in any case.
type pruneLock struct {
	chain     Chain
	idle, max time.Duration

	mu      sync.Mutex
	release func() // nil while not locked
	since   time.Time
	last    time.Time
	pause   time.Time // not locked again before
	timer   *time.Timer
	closed  bool
}

// renew is called for each request that reads a stored state.
func (p *pruneLock) renew(now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return
	}
	p.last = now
	if p.release != nil || now.Before(p.pause) {
		return
	}
	p.release, p.since = p.chain.HoldStates(), now
	p.timer = time.AfterFunc(min(p.idle, p.max), p.expire)
}

// expire ends the lock if it is no longer needed or has lasted too long.
func (p *pruneLock) expire() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.release == nil {
		return
	}
	now := time.Now()
	left := min(p.idle-now.Sub(p.last), p.max-now.Sub(p.since))
	if left > 0 {
		p.timer.Reset(left)
		return
	}
	if now.Sub(p.since) >= p.max {
		p.pause = now.Add(p.idle)
	}
	p.releaseLocked()
}

func (p *pruneLock) releaseLocked() {
	if p.release != nil {
		p.timer.Stop()
		p.release()
		p.release = nil
	}
}

func (p *pruneLock) close() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed = true
	p.releaseLocked()
}
