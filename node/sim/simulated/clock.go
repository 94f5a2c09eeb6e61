package simulated

import (
	"sync"
	"time"

	"github.com/baton-ha/baton/raftify/core"
)

// Clock is the clocks of one machine. They drift, and jump when a fault says so. Virtual time is the true time.
type Clock struct {
	ppm int64 // how much faster than true time they run, in millionths

	mu     sync.Mutex
	from   time.Time     // when read was right
	read   core.Instant  // at that time
	frozen chan struct{} // closed when the process continues; nil while it runs
}

// NewClock returns clocks that run faster than true time by ppm millionths.
func NewClock(ppm int64) *Clock {
	now := time.Now()
	return &Clock{
		from: now, read: core.Instant{Mono: int64(time.Hour), Boot: int64(time.Hour), Real: now.UnixNano()},
		ppm: ppm,
	}
}

// Now implements driver.Clock.
func (c *Clock) Now() core.Instant {
	c.mu.Lock()
	frozen := c.frozen
	c.mu.Unlock()
	if frozen != nil {
		<-frozen
	}
	return c.Peek()
}

// Freeze stops the process that reads the clocks as SIGSTOP does: a call of Now does not return before Freeze(false).
func (c *Clock) Freeze(on bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case on && c.frozen == nil:
		c.frozen = make(chan struct{})
	case !on && c.frozen != nil:
		close(c.frozen)
		c.frozen = nil
	}
}

// Peek returns what the clocks show, also while the process is frozen.
func (c *Clock) Peek() core.Instant {
	c.mu.Lock()
	defer c.mu.Unlock()
	d := int64(time.Since(c.from))
	d += d / 1e6 * c.ppm
	return core.Instant{Mono: c.read.Mono + d, Boot: c.read.Boot + d, Real: c.read.Real + d}
}

// Jump moves the wall clock, as an operator or a time server does.
func (c *Clock) Jump(d time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.read.Real += int64(d)
}

// Rebooted returns the clocks after the machine was switched off and on. The monotonic clocks begin again.
func (c *Clock) Rebooted() *Clock {
	return &Clock{from: time.Now(), read: core.Instant{Real: c.Peek().Real}, ppm: c.ppm}
}
