package driver

import "github.com/baton-ha/baton/raftify/core"

// Clock reads the clocks of the machine. Any goroutine may call Now at any time, and it must not block.
type Clock interface {
	// Now returns the monotonic clock, the boot clock, which runs on while the machine sleeps, and the wall clock.
	Now() core.Instant
}

// SystemClock returns the clocks of this machine. All values of it share one origin for the life of the process.
func SystemClock() Clock { return systemClock{} }
