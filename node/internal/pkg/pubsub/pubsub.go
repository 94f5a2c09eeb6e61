// Package pubsub delivers values from one publisher to any number of subscribers. The publisher never blocks on a slow
// subscriber.
package pubsub

import (
	"context"
	"sync"
)

// Topic is a set of subscribers. It owns their channels. The zero value has no subscribers and is ready for use. Its
// methods are safe for concurrent use.
type Topic[T any] struct {
	mu     sync.Mutex
	subs   map[chan T]struct{}
	closed bool
}

// Subscribe returns a new subscription channel with a buffer of max(size, 1) values. The channel is closed when ctx is
// canceled or the topic is closed.
func (t *Topic[T]) Subscribe(ctx context.Context, size int) <-chan T {
	ch := make(chan T, max(size, 1))
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed {
		close(ch)
		return ch
	}
	if t.subs == nil {
		t.subs = map[chan T]struct{}{}
	}
	t.subs[ch] = struct{}{}
	context.AfterFunc(ctx, func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.removeLocked(ch)
	})
	return ch
}

func (t *Topic[T]) removeLocked(ch chan T) {
	if _, ok := t.subs[ch]; ok {
		delete(t.subs, ch)
		close(ch)
	}
}

// Publish sends v to all subscribers. Use it for values that every subscriber must see. If a subscriber's buffer is
// full, its channel is closed, so that it notices the gap.
func (t *Topic[T]) Publish(v T) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for ch := range t.subs {
		select {
		case ch <- v:
		default:
			t.removeLocked(ch)
		}
	}
}

// Offer sends v only to the subscribers whose buffer is less than three quarters full. Use it for values that any
// client can trigger in unlimited numbers, so that a flood of them cannot disconnect other subscribers.
func (t *Topic[T]) Offer(v T) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for ch := range t.subs {
		if 4*len(ch) < 3*cap(ch) {
			ch <- v // cannot block: the buffer has room, and only the lock holder sends
		}
	}
}

// PublishLatest sends v to all subscribers. Use it when only the latest value matters. If a subscriber's buffer is
// full, its oldest value is dropped to make room for v.
func (t *Topic[T]) PublishLatest(v T) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for ch := range t.subs {
		if len(ch) == cap(ch) {
			select {
			case <-ch:
			default: // the subscriber has drained the buffer in the meantime
			}
		}
		ch <- v // cannot block: the buffer has room, and only the lock holder sends
	}
}

// Active reports whether there are subscribers.
func (t *Topic[T]) Active() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.subs) > 0
}

// Close closes all subscribers' channels. Later calls to Subscribe return a closed channel.
func (t *Topic[T]) Close() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.closed = true
	for ch := range t.subs {
		t.removeLocked(ch)
	}
}
