package pace

import (
	"runtime"
	"time"

	"golang.org/x/sys/unix"
)

// CPU is the processor and the scheduler of a machine. Tests replace it, because in virtual time work takes no time and
// timers are never late. Its methods must be safe for concurrent use.
type CPU interface {
	// Cores returns the number of cores that the process may use.
	Cores() int
	// AfterFunc calls f on another goroutine as soon as possible after d.
	AfterFunc(d time.Duration, f func())
	// Measure starts to measure the CPU time of the calling goroutine, which must call stop to get the result.
	Measure() (stop func() time.Duration)
}

// systemCPU is the real CPU.
type systemCPU struct{}

func (systemCPU) Cores() int { return runtime.GOMAXPROCS(0) }

func (systemCPU) AfterFunc(d time.Duration, f func()) { time.AfterFunc(d, f) }

// Measure reads the thread's CPU clock. The elapsed time would not do, because on a starved machine most of it is spent
// waiting for a core, and charging the work for that would bring it to a standstill.
func (systemCPU) Measure() (stop func() time.Duration) {
	runtime.LockOSThread()
	start := threadTime()
	return func() time.Duration {
		defer runtime.UnlockOSThread()
		return threadTime() - start
	}
}

// threadTime returns the CPU time that the calling thread has used.
func threadTime() time.Duration {
	var t unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &t) // every supported system has this clock
	return time.Duration(t.Nano())
}
