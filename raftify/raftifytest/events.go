package raftifytest

import (
	"cmp"
	"slices"
	"time"
)

// maxAtOnce is the number of events at one instant that ends a run, because its time does not advance.
const maxAtOnce = 1_000_000

// task is the content of an event: an action, a timer or a *Packet.
type task interface{ run() }

// action is a task that was scheduled with Cluster.After. Settle cancels it.
type action func()

func (a action) run() { a() }

// timer is a task of a node or its disk.
type timer func()

func (t timer) run() { t() }

// event is a task at an instant of true time.
type event struct {
	at   time.Duration
	seq  uint64 // orders the events of one instant
	task task
}

func (e event) compare(o event) int {
	if e.at != o.at {
		return cmp.Compare(e.at, o.at)
	}
	return cmp.Compare(e.seq, o.seq)
}

// eventQueue is a binary heap of events. Package container/heap would allocate each event.
type eventQueue struct {
	heap []event
	seq  uint64
}

func (e *eventQueue) less(i, j int) bool {
	a := &e.heap[i]
	b := &e.heap[j]
	return a.at < b.at || a.at == b.at && a.seq < b.seq
}

func (e *eventQueue) push(at time.Duration, t task) {
	e.seq++
	e.heap = append(e.heap, event{at, e.seq, t})
	for i := len(e.heap) - 1; i > 0; {
		parent := (i - 1) / 2
		if !e.less(i, parent) {
			return
		}
		e.heap[i], e.heap[parent] = e.heap[parent], e.heap[i]
		i = parent
	}
}

func (e *eventQueue) pop() event {
	top := e.heap[0]
	last := len(e.heap) - 1
	e.heap[0] = e.heap[last]
	e.heap[last] = event{}
	e.heap = e.heap[:last]
	for i := 0; ; {
		child := 2*i + 1
		if child+1 < last && e.less(child+1, child) {
			child++
		}
		if child >= last || !e.less(child, i) {
			return top
		}
		e.heap[i], e.heap[child] = e.heap[child], e.heap[i]
		i = child
	}
}

// remove removes the tasks that match. It calls match in the order of the events.
func (e *eventQueue) remove(match func(task) bool) {
	slices.SortFunc(e.heap, event.compare) // a sorted slice is a heap
	e.heap = slices.DeleteFunc(e.heap, func(x event) bool { return match(x.task) })
}

// Now returns the true time.
func (c *Cluster) Now() time.Duration { return c.now }

// After calls fn once, d from now, unless Settle is called before.
func (c *Cluster) After(d time.Duration, fn func()) { c.events.push(c.now+d, action(fn)) }

func (c *Cluster) setTimer(d time.Duration, t timer) { c.events.push(c.now+d, t) }

func (c *Cluster) cancelActions() {
	c.events.remove(func(t task) bool {
		_, ok := t.(action)
		return ok
	})
}

// Run lets d of true time pass, or less if an invariant is broken, and returns Err.
func (c *Cluster) Run(d time.Duration) error {
	end := c.now + d
	c.RunUntil(d, func() bool { return false })
	if c.Err() == nil {
		c.advance(end)
	}
	return c.Err()
}

// RunUntil runs until cond holds after an event, for at most limit. It reports whether cond held.
func (c *Cluster) RunUntil(limit time.Duration, cond func() bool) bool {
	end := c.now + limit
	for !cond() {
		if len(c.events.heap) == 0 || c.events.heap[0].at > end || c.Err() != nil {
			return false
		}
		e := c.events.pop()
		c.advance(e.at)
		c.Steps++
		if c.Steps-c.advancedAt > maxAtOnce {
			c.Checker.Fail("driver", "time does not advance")
		}
		e.task.run()
	}
	return true
}

func (c *Cluster) advance(to time.Duration) {
	if to > c.now {
		c.now = to
		c.Checker.Now = to
		c.advancedAt = c.Steps
	}
}
