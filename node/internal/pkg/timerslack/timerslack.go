// Package timerslack lets the kernel fire timers slightly later, so that the Go runtime wakes up less often.
//
// For a millisecond after a process has been idle or has waited for an fsync, the runtime's monitor thread wakes up
// every 20 µs plus the timer slack. A node does both for every block, so with Linux's default slack of 50 µs the
// monitor causes half of its context switches. A larger slack never makes a timer fire early, and does not affect
// clocks or the wake-ups for I/O.
package timerslack

import "time"

// Slack is how late the kernel may fire a timer after [Raise]. A larger value would also delay idle threads, which
// sleep briefly before they take over a goroutine that has just become ready.
const Slack = 200 * time.Microsecond
