// Package wait provides context-aware helpers for background loops: sleeping, ticking and waking up early.
//
// The names in this package are not part of baton's stable API, and may change in any release.
package wait

import (
	"context"
	"iter"
	"time"
)

// Sleep waits for d, and returns false if ctx is done first. If d is zero or negative, it returns immediately.
func Sleep(ctx context.Context, d time.Duration) bool {
	if d <= 0 {
		return ctx.Err() == nil
	}
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}

// UntilTick returns the time until the next multiple of period after start. A loop that sleeps for this long does not
// drift, so loops that start together keep sharing one wake-up of the process. period must be positive.
func UntilTick(start time.Time, period time.Duration) time.Duration {
	return period - time.Since(start)%period
}

// Ticks yields the current time immediately, and then once per period until ctx is done. A value received on wake,
// which may be nil, triggers an extra iteration.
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

// Wake wakes the goroutine that receives from signal, which must have a buffer of one. It never blocks: several calls
// before the next receive are coalesced into one.
func Wake(signal chan<- struct{}) {
	select {
	case signal <- struct{}{}:
	default:
	}
}
