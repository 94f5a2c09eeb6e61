package simulated

import (
	"sync"
	"time"

	"github.com/baton-ha/baton/raftify/core"
)

// Clock simulates the monotonic, boot and wall clocks of one machine. They drift relative to true time, which is
// synctest's virtual time, and a fault can make the wall clock jump.
type Clock struct {
	ppm int64 // drift relative to true time, in parts per million

	mu     sync.Mutex
	from   time.Time     // true time at which read was taken
	read   core.Instant  // clock readings at time from
	frozen chan struct{} // closed when the process resumes; nil unless frozen
}

// NewClock returns a Clock that runs faster than true time by ppm parts per million, or slower if ppm is negative.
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

// Freeze simulates SIGSTOP for the process that reads the clock: after Freeze(true), Now blocks until Freeze(false).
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

// Peek returns the current clock readings. Unlike Now, it does not block while the process is frozen.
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

// Rebooted returns the machine's Clock after a reboot. The monotonic clocks restart from zero.
func (c *Clock) Rebooted() *Clock {
	return &Clock{from: time.Now(), read: core.Instant{Real: c.Peek().Real}, ppm: c.ppm}
}
