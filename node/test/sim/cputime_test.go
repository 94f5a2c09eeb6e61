package sim

import (
	"time"

	"golang.org/x/sys/unix"
)

// cpuTime returns the CPU time used by this process.
func cpuTime() time.Duration {
	var u unix.Rusage
	_ = unix.Getrusage(unix.RUSAGE_SELF, &u) // cannot fail
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}
