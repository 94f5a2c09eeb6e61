package raftifytest

import (
	"cmp"
	"slices"
	"time"
)

// maxEventsPerInstant is the maximum number of events at a single instant. Beyond that, we fail the run as a livelock,
// because simulated time is not advancing.
const maxEventsPerInstant = 1_000_000

// task is what an event executes: an action, a timer or a *Packet.
type task interface{ run() }

// action is a task scheduled with Cluster.After. Settle cancels all pending actions.
type action func()

func (a action) run() { a() }

// timer is a task scheduled by a node or its disk. Unlike an action, it is not cancelled by Settle.
type timer func()

func (t timer) run() { t() }

// event is a task that is scheduled for a specific point in simulated time.
type event struct {
	at   time.Duration
	seq  uint64 // breaks ties between events at the same instant
	task task
}

func (e event) compare(o event) int {
	if e.at != o.at {
		return cmp.Compare(e.at, o.at)
	}
	return cmp.Compare(e.seq, o.seq)
}

// eventQueue is a binary min-heap of events. We avoid container/heap because it would allocate for each event.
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

// remove removes all tasks for which match returns true. It calls match in chronological order.
func (e *eventQueue) remove(match func(task) bool) {
	slices.SortFunc(e.heap, event.compare) // a sorted slice is a heap
	e.heap = slices.DeleteFunc(e.heap, func(x event) bool { return match(x.task) })
}

// Now returns the true time, which is the simulator's global clock.
func (c *Cluster) Now() time.Duration { return c.now }

// After schedules fn to be called once, d from now. Settle cancels the call if it has not happened yet.
func (c *Cluster) After(d time.Duration, fn func()) { c.events.push(c.now+d, action(fn)) }

func (c *Cluster) setTimer(d time.Duration, t timer) { c.events.push(c.now+d, t) }

func (c *Cluster) cancelActions() {
	c.events.remove(func(t task) bool {
		_, ok := t.(action)
		return ok
	})
}

// Run advances the simulation by d and returns Err. It stops early if an invariant is violated.
func (c *Cluster) Run(d time.Duration) error {
	end := c.now + d
	c.RunUntil(d, func() bool { return false })
	if c.Err() == nil {
		c.advance(end)
	}
	return c.Err()
}

// RunUntil advances the simulation until cond returns true, for at most limit, and reports whether it did. cond is
// checked after every event.
func (c *Cluster) RunUntil(limit time.Duration, cond func() bool) bool {
	end := c.now + limit
	for !cond() {
		if len(c.events.heap) == 0 || c.events.heap[0].at > end || c.Err() != nil {
			return false
		}
		e := c.events.pop()
		c.advance(e.at)
		c.Steps++
		if c.Steps-c.advancedAt > maxEventsPerInstant {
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
