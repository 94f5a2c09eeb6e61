package driver

import (
	"time"

	"github.com/baton-ha/baton/raftify/core"
)

// Clock reads the clocks of the machine. Any goroutine may call Now at any time, and it must not block.
type Clock interface {
	// Now returns the monotonic clock, the boot clock, which runs on while the machine sleeps, and the wall clock.
	Now() core.Instant
}

// SystemClock returns the clocks of this machine. All values of it share one origin for the life of the process.
func SystemClock() Clock { return systemClock{} }

// TimingOf returns the timings of a performance level, 1 being the fastest: an election timeout of 300 ms and a
// heartbeat of 50 ms for each level. Use a higher level on machines that are overloaded or far apart. COMPARISON.md
// has the measurements behind these values.
func TimingOf(performance int) core.Timing {
	t := core.DefaultTiming(performance)
	p := time.Duration(max(performance, 1))
	t.MinElection, t.Heartbeat = 300*time.Millisecond*p, 50*time.Millisecond*p
	t.Lease = t.MinElection
	return t
}

// ShortLease returns the same timings with a lease of half an election timeout, but at least three heartbeats. Use it
// if the nodes call Node.Suspect: a leader whose host refuses connections is then replaced as soon as every lease has
// ended. The price is that a leader with late heartbeats loses its lease sooner. TimingOf has the longest possible
// leases, because a Leadership ends for good with its lease.
func ShortLease(t core.Timing) core.Timing {
	t.Lease = min(max(t.MinElection/2, 3*t.Heartbeat), t.MinElection)
	return t
}
