package driver

import (
	"sync"
	"time"

	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

const (
	// maxPosts is the number of queued functions at which [Node.Post] starts to apply backpressure.
	maxPosts = 1 << 16
	// maxPostWait is the longest that [Node.Post] waits for room in the queue. After that it queues the function
	// anyway: dropping a write completion would stall the cluster, and waiting indefinitely could deadlock with the
	// store's own queue.
	maxPostWait = 20 * time.Millisecond
	// maxInbound is the capacity of the inbound message queue. When it is full we drop the oldest message, because
	// newer heartbeats supersede older ones.
	maxInbound = 4096
)

// loopTask is a function queued for the owner loop. after, if set, is called once the status changes caused by fn have
// been published and its messages have been sent.
type loopTask struct {
	fn    func(now core.Instant, c *core.Core)
	after func()
}

// inbox queues messages and functions for the owner loop. Any goroutine may add to it, but only the loop takes from
// it.
type inbox struct {
	mu     sync.Mutex
	posts  queue[loopTask]
	msgs   queue[core.Message]
	closed bool
	wake   chan struct{} // signals the loop that there may be work
	room   chan struct{} // closed and replaced when a full queue of posts has room again
}

func newInbox() *inbox {
	return &inbox{wake: make(chan struct{}, 1), room: make(chan struct{})}
}

func (b *inbox) signal() {
	wait.Wake(b.wake)
}

// post queues in and wakes the loop. If the queue is full, it first waits up to [maxPostWait] for room. It returns
// false if the inbox is closed.
func (b *inbox) post(in loopTask) bool {
	b.mu.Lock()
	if !b.closed && b.posts.len() >= maxPosts {
		room := b.room
		b.mu.Unlock()
		select {
		case <-room:
		case <-time.After(maxPostWait):
		}
		b.mu.Lock()
	}
	defer b.mu.Unlock()
	if b.closed {
		return false
	}
	b.posts.push(in)
	b.signal()
	return true
}

// deliver queues a message without waking the loop. It reports whether an older message was dropped.
func (b *inbox) deliver(m core.Message) (overflow bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.closed {
		return false
	}
	if b.msgs.len() >= maxInbound {
		b.msgs.pop()
		overflow = true
	}
	b.msgs.push(m)
	return overflow
}

// take dequeues up to cap(msgs) messages and cap(posts) functions, reusing the two slices as buffers.
func (b *inbox) take(msgs []core.Message, posts []loopTask) ([]core.Message, []loopTask) {
	b.mu.Lock()
	defer b.mu.Unlock()
	msgs, posts = msgs[:0], posts[:0]
	for len(msgs) < cap(msgs) && b.msgs.len() > 0 {
		msgs = append(msgs, b.msgs.pop())
	}
	full := b.posts.len() >= maxPosts
	for len(posts) < cap(posts) && b.posts.len() > 0 {
		posts = append(posts, b.posts.pop())
	}
	if full && b.posts.len() < maxPosts {
		close(b.room)
		b.room = make(chan struct{})
	}
	return msgs, posts
}

// empty reports whether both queues are empty.
func (b *inbox) empty() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.msgs.len()+b.posts.len() == 0
}

// close discards all queued work and rejects any further work.
func (b *inbox) close() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.closed {
		b.closed = true
		close(b.room)
		b.posts, b.msgs = queue[loopTask]{}, queue[core.Message]{}
	}
}

// queue is a FIFO queue backed by a slice. pop compacts the slice once half of it has been consumed.
type queue[T any] struct {
	items []T
	head  int
}

func (q *queue[T]) len() int { return len(q.items) - q.head }
func (q *queue[T]) push(v T) { q.items = append(q.items, v) }

func (q *queue[T]) pop() T {
	var zero T
	v := q.items[q.head]
	q.items[q.head] = zero
	q.head++
	if 2*q.head >= len(q.items) {
		n := copy(q.items, q.items[q.head:])
		clear(q.items[n:])
		q.items, q.head = q.items[:n], 0
	}
	return v
}
