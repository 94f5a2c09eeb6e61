// Package wait has the pauses of loops that end with a context, and their wake-up.
package wait

import (
	"context"
	"iter"
	"time"
)

// Sleep waits for d, which may be negative. It returns false if ctx ends first.
func Sleep(ctx context.Context, d time.Duration) bool {
	if d <= 0 { // timers of 0 crash the race detector in testing/synctest (Go 1.26)
		return ctx.Err() == nil
	}
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}

// Ticks yields the present time at once, and then once in each period, until ctx ends. An element in wake, which may be
// nil, causes one more turn.
func Ticks(ctx context.Context, period time.Duration, wake <-chan struct{}) iter.Seq[time.Time] {
	return func(yield func(time.Time) bool) {
		tick := time.NewTicker(period)
		defer tick.Stop()
		for ctx.Err() == nil && yield(time.Now()) {
			select {
			case <-tick.C:
			case <-wake:
			case <-ctx.Done():
			}
		}
	}
}

// Wake wakes the goroutine that receives from signal, a channel with a buffer of one. It never blocks: several calls
// before the next receive count as one.
func Wake(signal chan<- struct{}) {
	select {
	case signal <- struct{}{}:
	default:
	}
}
