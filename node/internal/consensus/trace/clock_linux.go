package trace

import (
	"golang.org/x/sys/unix"

	"github.com/baton-ha/baton/raftify/core"
)

// sharedClockNanos reads CLOCK_MONOTONIC, which all processes on a machine share.
func sharedClockNanos() int64 {
	var ts unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &ts); err != nil {
		return 0
	}
	return ts.Nano()
}

// nanosBetween returns the nanoseconds that elapsed between now and the later reading at. Both must come from the
// monotonic clock.
func nanosBetween(now core.Instant, at int64) int64 { return max(at-now.Mono, 0) }
