package fastsync

import (
	"sync"
	"time"
)

// pruneLock prevents stored states from being pruned while clients are downloading them. The lock is released when no
// request has arrived for the idle duration, or at the latest after it has been held for the max duration.
type pruneLock struct {
	chain     Chain
	idle, max time.Duration

	mu      sync.Mutex
	release func() // nil while the lock is not held
	since   time.Time
	last    time.Time
	pause   time.Time // the lock is not reacquired before this time
	timer   *time.Timer
	closed  bool
}

// renew acquires or extends the lock. It is called for every request that reads a stored state.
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

// expire releases the lock if it has been idle or held for too long, and otherwise resets the timer.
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
