package timerslack

import (
	"time"

	"golang.org/x/sys/unix"
)

// Raise raises the timer slack of the calling thread to [Slack], and reports whether it changed. It leaves a larger
// slack alone.
//
// A Go program that uses cgo cannot change the slack of all its threads, but every thread of a new program inherits
// the slack of the thread that started that program. The caller therefore locks its goroutine to the thread, calls
// Raise, and then starts the program that is to benefit.
func Raise() bool {
	if Current() >= Slack {
		return false
	}
	// The kernel ignores the request of a real-time thread, without an error.
	return unix.Prctl(unix.PR_SET_TIMERSLACK, uintptr(Slack), 0, 0, 0) == nil && Current() == Slack
}

// Current returns the timer slack of the calling thread, or 0 if it is unknown.
func Current() time.Duration {
	nanoseconds, _ := unix.PrctlRetInt(unix.PR_GET_TIMERSLACK, 0, 0, 0, 0)
	return time.Duration(nanoseconds)
}
