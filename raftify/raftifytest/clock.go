package raftifytest

import (
	"time"

	"github.com/baton-ha/baton/raftify/core"
)

// Clock simulates a node's clocks: a monotonic clock and a boot clock that share one oscillator, and a separate wall
// clock. They drift from true time within the allowed bound, unless a test overrides their rates.
type Clock struct {
	base       time.Duration // true time of the last change
	at         core.Instant  // the clock reading at base
	oscillator float64       // clock rates, where 1 means no drift
	wall       float64
	suspended  bool
}

// newClock returns a Clock whose rates are chosen at random between 1-drift and 1+drift.
func newClock(r *Rand, drift float64) *Clock {
	rate := func() float64 { return 1 + drift*(2*r.Float64()-1) }
	if r.Chance(0.3) { // the extremes are the hardest case for leases
		rate = func() float64 {
			if r.Chance(0.5) {
				return 1 + drift
			}
			return 1 - drift
		}
	}
	start := r.Int64N(int64(1000 * time.Hour))
	return &Clock{
		at: core.Instant{
			Mono: start, Boot: start + r.Int64N(int64(time.Hour)),
			Real: r.Int64N(int64(100000 * time.Hour)),
		},
		oscillator: rate(), wall: rate(),
	}
}

// Now returns what the clocks read at true time t.
func (c *Clock) Now(t time.Duration) core.Instant {
	d := float64(t - c.base)
	out := c.at
	if !c.suspended {
		out.Mono += int64(d * c.oscillator)
	}
	out.Boot += int64(d * c.oscillator)
	out.Real += int64(d * c.wall)
	return out
}

func (c *Clock) rebase(t time.Duration) {
	c.at = c.Now(t)
	c.base = t
}

// SetRates changes the clock rates from true time t onwards. oscillator applies to the monotonic and boot clocks, and
// wall to the wall clock.
func (c *Clock) SetRates(t time.Duration, oscillator, wall float64) {
	c.rebase(t)
	c.oscillator = oscillator
	c.wall = wall
}

// Suspend stops or restarts the monotonic clock, as when a machine is suspended. The other clocks keep running.
func (c *Clock) Suspend(t time.Duration, on bool) {
	c.rebase(t)
	c.suspended = on
}

// stepReal moves the wall clock by the given amount, which may be negative, at true time t.
func (c *Clock) stepReal(t, by time.Duration) {
	c.rebase(t)
	c.at.Real += int64(by)
}
