package driver

import (
	"sync"
	"time"

	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/wait"
)

const (
	// maxPosts is how many posted functions may wait before Post slows its callers down.
	maxPosts = 1 << 16
	// maxPostWait is the longest time that Post waits for room. After that it queues anyway: a lost completion would
	// stop the cluster, and an endless wait could form a cycle with the store's own queue.
	maxPostWait = 20 * time.Millisecond
	// maxInbound is how many messages may wait. The oldest one is dropped, since newer heartbeats replace older ones.
	maxInbound = 4096
)

// input is a function for the owner loop. after is called when the effects of fn are published and sent.
type input struct {
	fn    func(now core.Instant, c *core.Core)
	after func()
}

// inbox holds the work for the owner loop. Any goroutine may add to it. Only the loop takes from it.
type inbox struct {
	mu     sync.Mutex
	posts  queue[input]
	msgs   queue[core.Message]
	closed bool
	wake   chan struct{} // has a token while there may be work
	room   chan struct{} // closed and replaced when a full queue of posts has room again
}

func newInbox() *inbox {
	return &inbox{wake: make(chan struct{}, 1), room: make(chan struct{})}
}

func (b *inbox) signal() {
	wait.Wake(b.wake)
}

// post queues in and wakes the loop. It waits for at most maxPostWait, and returns false if the inbox is closed.
func (b *inbox) post(in input) bool {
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

// take removes up to cap(msgs) messages and cap(posts) functions. It overwrites both slices.
func (b *inbox) take(msgs []core.Message, posts []input) ([]core.Message, []input) {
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

// empty reports whether nothing waits.
func (b *inbox) empty() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.msgs.len()+b.posts.len() == 0
}

// close refuses further work and drops the queues.
func (b *inbox) close() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.closed {
		b.closed = true
		close(b.room)
		b.posts, b.msgs = queue[input]{}, queue[core.Message]{}
	}
}

// queue is a first-in, first-out queue on a slice. pop compacts the slice.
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
