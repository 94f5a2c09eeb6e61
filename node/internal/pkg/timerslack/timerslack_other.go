//go:build !linux

package timerslack

import "time"

// Raise does nothing, because only Linux has a timer slack.
func Raise() bool { return false }

// Current returns 0.
func Current() time.Duration { return 0 }
