package fairshare

import (
	"container/heap"
	"container/list"
	"fmt"
	"sync"
)

// Pool divides a number of units among clients. It is safe for concurrent use.
type Pool struct {
	max         int64
	newestFirst bool // evict a client's newest slot first; set for a Backlog

	mu      sync.Mutex
	used    int64
	serial  uint64 // serial number of the most recent slot
	clients map[Client]*client
	order   clientHeap
}

// client tracks the slots that one Client holds in a pool.
type client struct {
	id         Client
	held       int64
	index      int       // index in the Pool.order heap
	idle, busy list.List // lists of *Slot, oldest first
}

// Slot is the share of a [Pool] that one connection or request holds.
type Slot struct {
	pool    *Pool
	owner   *client
	size    int64
	serial  uint64
	evict   func() bool
	list    *list.List    // the owner's idle or busy list, whichever contains this slot
	element *list.Element // nil once the slot has been released or evicted
}

// NewPool returns a Pool with a capacity of the given number of units.
func NewPool(units int64) *Pool {
	return &Pool{max: units, clients: map[Client]*client{}}
}

// Acquire acquires a slot of size units, where size must be at least 1. It returns nil if the pool is full and no slot
// can be evicted to make room. The caller must release the slot.
//
// The pool calls evict if it evicts the slot to make room for another request. It does so at most once and never
// after Release, and considers the units free from then on. evict runs with the pool locked, so it must not block or
// call into the pool.
func (p *Pool) Acquire(id Client, size int64, evict func()) *Slot {
	return p.acquire(id, size, func() bool { evict(); return true })
}

// acquire is like Acquire, but evict can refuse the eviction by returning false.
func (p *Pool) acquire(id Client, size int64, evict func() bool) *Slot {
	invariant(size > 0, "slot size %d is not positive", size)
	p.mu.Lock()
	defer p.mu.Unlock()
	c := p.clients[id]
	if c == nil {
		c = &client{id: id}
		p.clients[id] = c
		heap.Push(&p.order, c)
	}
	if !p.reserve(c, size) {
		p.removeIfEmpty(c)
		return nil
	}
	p.serial++
	slot := &Slot{pool: p, owner: c, size: size, serial: p.serial, evict: evict, list: &c.busy}
	slot.element = c.busy.PushBack(slot)
	heap.Fix(&p.order, c.index)
	return slot
}

// Used returns the number of units currently in use.
func (p *Pool) Used() int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.used
}

// reserve allocates n more units to client c, evicting slots if necessary. It returns false if it cannot make enough
// room.
func (p *Pool) reserve(c *client, n int64) bool {
	p.add(c, n)
	for p.used > p.max {
		slot := p.evictFor(p.order[0], c)
		if slot == nil {
			p.add(c, -n)
			return false
		}
		slot.remove()
	}
	return true
}

// evictFor asks the largest holder, most, to give up a slot in favour of client c. It returns the evicted slot, or nil
// if none can be evicted.
func (p *Pool) evictFor(most, c *client) *Slot {
	if most.idle.Len() == 0 && most.held <= c.held {
		return nil
	}
	if !p.newestFirst {
		if slot := most.nextVictim(); slot != nil && slot.evict() {
			return slot
		}
		return nil
	}
	for element := most.busy.Back(); element != nil; element = element.Prev() {
		if slot := element.Value.(*Slot); slot.evict() {
			return slot
		}
	}
	return nil
}

func (p *Pool) add(c *client, n int64) {
	c.held += n
	p.used += n
	heap.Fix(&p.order, c.index)
}

// removeIfEmpty removes the client from the pool if it no longer holds any units.
func (p *Pool) removeIfEmpty(c *client) {
	if c.held == 0 {
		heap.Remove(&p.order, c.index)
		delete(p.clients, c.id)
	}
}

// Resize changes the size of a busy slot. It returns false and leaves the size unchanged if there is no room or the
// slot has been evicted.
func (s *Slot) Resize(size int64) bool {
	invariant(size > 0, "slot size %d is not positive", size)
	p := s.pool
	p.mu.Lock()
	defer p.mu.Unlock()
	if s.element == nil || s.list != &s.owner.busy {
		return false
	}
	if grow := size - s.size; grow <= 0 {
		p.add(s.owner, grow)
	} else if !p.reserve(s.owner, grow) {
		return false
	}
	s.size = size
	return true
}

// SetIdle marks a slot as idle or busy. An idle slot can be evicted without losing any work. Among one client's slots,
// and among clients with equal shares, the slot that has been idle the longest is evicted first.
func (s *Slot) SetIdle(idle bool) {
	p := s.pool
	p.mu.Lock()
	defer p.mu.Unlock()
	to := &s.owner.busy
	if idle {
		to = &s.owner.idle
	}
	if s.element == nil || s.list == to {
		return
	}
	s.list.Remove(s.element)
	p.serial++
	s.serial = p.serial
	s.list, s.element = to, to.PushBack(s)
	heap.Fix(&p.order, s.owner.index)
}

// Release returns the slot's units to the pool. It does nothing if the slot has already been released or evicted.
func (s *Slot) Release() {
	s.pool.mu.Lock()
	defer s.pool.mu.Unlock()
	if s.element != nil {
		s.remove()
	}
}

func (s *Slot) remove() {
	s.list.Remove(s.element)
	s.element = nil
	s.pool.add(s.owner, -s.size)
	s.pool.removeIfEmpty(s.owner)
}

// Backlog is a [Pool] for ordered, queued work such as transactions. It limits both the number of items and their
// total size. A client's newest item is evicted first, because later items in a sequence are useless without the
// earlier ones. Backlog is safe for concurrent use.
type Backlog struct {
	pool         *Pool
	items, bytes int64
}

// NewBacklog returns a Backlog that holds at most the given number of items and bytes. It enforces both limits by
// charging each item at least bytes/items bytes.
func NewBacklog(items, bytes int) *Backlog {
	b := &Backlog{pool: NewPool(int64(items) * int64(bytes)), items: int64(items), bytes: int64(bytes)}
	b.pool.newestFirst = true
	return b
}

// Add is like [Pool.Acquire] for an item of size bytes. evict may return false to refuse eviction, in which case the
// item stays and may be asked again the next time that room is needed.
func (b *Backlog) Add(id Client, size int, evict func() bool) *Slot {
	return b.pool.acquire(id, max(int64(size)*b.items, b.bytes), evict)
}

// clientHeap is a heap of clients, with the next client to be evicted on top.
type clientHeap []*client

func (hh clientHeap) Len() int { return len(hh) }

func (hh clientHeap) Less(i, j int) bool {
	if hh[i].held != hh[j].held {
		return hh[i].held > hh[j].held
	}
	a, b := hh[i].nextVictim(), hh[j].nextVictim()
	if a == nil || b == nil {
		return a != nil
	}
	if idle := a.list == &a.owner.idle; idle != (b.list == &b.owner.idle) {
		return idle
	}
	return a.serial < b.serial
}

func (hh clientHeap) Swap(i, j int) {
	hh[i], hh[j] = hh[j], hh[i]
	hh[i].index, hh[j].index = i, j
}

// Push implements [heap.Interface].
func (hh *clientHeap) Push(x any) {
	c := x.(*client)
	c.index = len(*hh)
	*hh = append(*hh, c)
}

// Pop implements [heap.Interface].
func (hh *clientHeap) Pop() any {
	last := len(*hh) - 1
	c := (*hh)[last]
	(*hh)[last] = nil
	*hh = (*hh)[:last]
	return c
}

// nextVictim returns the client's next slot to be evicted: the slot that has been idle the longest or, if none is idle,
// the oldest busy slot. It returns nil if the client has no slots.
func (c *client) nextVictim() *Slot {
	for _, slots := range []*list.List{&c.idle, &c.busy} {
		if element := slots.Front(); element != nil {
			return element.Value.(*Slot)
		}
	}
	return nil
}

// invariant panics if ok is false. It is used to detect bugs in our own code, never to validate input.
func invariant(ok bool, format string, args ...any) {
	if !ok {
		panic(fmt.Sprintf("fairshare: invariant broken: "+format, args...))
	}
}
