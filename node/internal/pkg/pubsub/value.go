package pubsub

import (
	"context"
	"sync"
	"sync/atomic"
)

// Value holds the latest value stored by a single publisher. Readers can load it, or wait until it satisfies a
// condition. Stored values must not be modified. The methods are safe for concurrent use, and the zero value holds
// nil.
type Value[T any] struct {
	latest atomic.Pointer[T]

	mu      sync.Mutex
	changed chan struct{} // closed by the next Store; nil while nobody waits
}

// Load returns the most recently stored value.
func (v *Value[T]) Load() *T { return v.latest.Load() }

// Store publishes x and wakes all goroutines that are blocked in Wait.
func (v *Value[T]) Store(x *T) {
	v.latest.Store(x)
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.changed != nil {
		close(v.changed)
		v.changed = nil
	}
}

// Wait blocks until the latest value satisfies condition, and returns true. It returns false if ctx is canceled first.
// Wait may not observe values that are replaced quickly.
func (v *Value[T]) Wait(ctx context.Context, condition func(*T) bool) bool {
	for {
		v.mu.Lock()
		if v.changed == nil {
			v.changed = make(chan struct{})
		}
		changed := v.changed
		v.mu.Unlock()
		if condition(v.Load()) { // checked after reading changed, so that no later Store is missed
			return true
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return false
		}
	}
}
