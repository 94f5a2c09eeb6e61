// Package pubsub passes values from one publisher to any number of subscribers. The publisher never waits for a slow
// one.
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

// Subscribe returns a channel with a buffer of size values, at least one. The channel is closed when ctx ends or when
// the topic is closed.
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

// Publish sends v to all subscribers, for values that each subscriber must see. The channel of a subscriber whose
// buffer is full is closed, so that the subscriber notices the gap.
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

// Offer sends v to the subscribers whose buffer is less than three quarters full. It is for values that anybody can
// cause in any number: these must not end the subscriptions of others.
func (t *Topic[T]) Offer(v T) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for ch := range t.subs {
		if 4*len(ch) < 3*cap(ch) {
			ch <- v // the buffer has room: only the holder of the lock sends
		}
	}
}

// PublishLatest sends v to all subscribers, for values of which only the newest counts. If the buffer of a subscriber
// is full, v replaces the oldest value in it.
func (t *Topic[T]) PublishLatest(v T) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for ch := range t.subs {
		if len(ch) == cap(ch) {
			select {
			case <-ch:
			default: // the subscriber received it in the meantime
			}
		}
		ch <- v // the buffer has room: only the holder of the lock sends
	}
}

// Active reports whether there are subscribers.
func (t *Topic[T]) Active() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.subs) > 0
}

// Close closes the channels of all subscribers, and those of later subscribers immediately.
func (t *Topic[T]) Close() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.closed = true
	for ch := range t.subs {
		t.removeLocked(ch)
	}
}
