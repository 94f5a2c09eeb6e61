package driver

import (
	"time"

	"golang.org/x/sys/unix"

	"github.com/baton-ha/baton/raftify/core"
)

// processStart and monoAtStart are the same instant. time.Now reads the monotonic clock without a system call, but its
// results have no common origin with those of other processes, which traces compare (node/consensus/trace).
var (
	processStart = time.Now()
	monoAtStart  = gettime(unix.CLOCK_MONOTONIC, 0)
)

type systemClock struct{}

// Now reads CLOCK_MONOTONIC, CLOCK_BOOTTIME and CLOCK_REALTIME.
func (systemClock) Now() core.Instant {
	now := time.Now()
	mono := monoAtStart + int64(now.Sub(processStart))
	return core.Instant{Mono: mono, Boot: gettime(unix.CLOCK_BOOTTIME, mono), Real: now.UnixNano()}
}

// gettime returns the nanoseconds of a clock, or otherwise if the kernel does not have it. A kernel has it always or
// never, so the origin stays fixed.
func gettime(id int32, otherwise int64) int64 {
	var ts unix.Timespec
	if err := unix.ClockGettime(id, &ts); err != nil {
		return otherwise
	}
	return ts.Nano()
}
