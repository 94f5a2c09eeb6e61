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
	newestFirst bool // of a Backlog

	mu      sync.Mutex
	used    int64
	serial  uint64 // serial number of the newest place
	clients map[Client]*client
	order   holderHeap
}

// client is a holder of places.
type client struct {
	id         Client
	held       int64
	index      int       // in Pool.order
	idle, busy list.List // of *Place, oldest first
}

// Place is the share of one connection or request.
type Place struct {
	pool    *Pool
	owner   *client
	size    int64
	serial  uint64
	giveWay func() bool
	list    *list.List    // the owner's list with this place
	element *list.Element // nil after the place was released or has given way
}

// NewPool returns a pool with this number of units.
func NewPool(units int64) *Pool {
	return &Pool{max: units, clients: map[Client]*client{}}
}

// Take returns a place of size units (at least 1), or nil if there is no room and no other client holds more. The
// caller must release the place.
//
// The pool calls giveWay when it needs the units for a client that holds less: at most once and never after Release.
// The units count as free from then on. The pool is locked during the call, so giveWay must not block or call the pool.
func (p *Pool) Take(id Client, size int64, giveWay func()) *Place {
	return p.take(id, size, func() bool { giveWay(); return true })
}

// take is Take with a giveWay that may refuse.
func (p *Pool) take(id Client, size int64, giveWay func() bool) *Place {
	invariant(size > 0, "a place of %d units", size)
	p.mu.Lock()
	defer p.mu.Unlock()
	c := p.clients[id]
	if c == nil {
		c = &client{id: id}
		p.clients[id] = c
		heap.Push(&p.order, c)
	}
	if !p.reserve(c, size) {
		p.forget(c)
		return nil
	}
	p.serial++
	place := &Place{pool: p, owner: c, size: size, serial: p.serial, giveWay: giveWay, list: &c.busy}
	place.element = c.busy.PushBack(place)
	heap.Fix(&p.order, c.index)
	return place
}

// Used returns the number of taken units.
func (p *Pool) Used() int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.used
}

// reserve adds n units to the client c. If necessary, it takes places of other clients.
func (p *Pool) reserve(c *client, n int64) bool {
	p.add(c, n)
	for p.used > p.max {
		place := p.displace(p.order[0], c)
		if place == nil {
			p.add(c, -n)
			return false
		}
		place.remove()
	}
	return true
}

// displace returns the place of the client most that has given way to the client c, nil if none has.
func (p *Pool) displace(most, c *client) *Place {
	if most.idle.Len() == 0 && most.held <= c.held {
		return nil
	}
	if !p.newestFirst {
		if place := most.first(); place != nil && place.giveWay() {
			return place
		}
		return nil
	}
	for element := most.busy.Back(); element != nil; element = element.Prev() {
		if place := element.Value.(*Place); place.giveWay() {
			return place
		}
	}
	return nil
}

func (p *Pool) add(c *client, n int64) {
	c.held += n
	p.used += n
	heap.Fix(&p.order, c.index)
}

// forget removes a client that holds nothing.
func (p *Pool) forget(c *client) {
	if c.held == 0 {
		heap.Remove(&p.order, c.index)
		delete(p.clients, c.id)
	}
}

// Resize changes the size of a busy place. It returns false, and changes nothing, if there is no room or if the place
// has given way.
func (pl *Place) Resize(size int64) bool {
	invariant(size > 0, "a place of %d units", size)
	p := pl.pool
	p.mu.Lock()
	defer p.mu.Unlock()
	if pl.element == nil || pl.list != &pl.owner.busy {
		return false
	}
	if grow := size - pl.size; grow <= 0 {
		p.add(pl.owner, grow)
	} else if !p.reserve(pl.owner, grow) {
		return false
	}
	pl.size = size
	return true
}

// SetIdle marks a place as idle, which means that it can give way without a loss. Among the places of one client, and
// among clients with equal shares, the place that has been idle for the longest time gives way first.
func (pl *Place) SetIdle(idle bool) {
	p := pl.pool
	p.mu.Lock()
	defer p.mu.Unlock()
	to := &pl.owner.busy
	if idle {
		to = &pl.owner.idle
	}
	if pl.element == nil || pl.list == to {
		return
	}
	pl.list.Remove(pl.element)
	p.serial++
	pl.serial = p.serial
	pl.list, pl.element = to, to.PushBack(pl)
	heap.Fix(&p.order, pl.owner.index)
}

// Release returns the units to the pool. It returns false, and does nothing, if the place was released before or has
// given way.
func (pl *Place) Release() bool {
	pl.pool.mu.Lock()
	defer pl.pool.mu.Unlock()
	if pl.element == nil {
		return false
	}
	pl.remove()
	return true
}

func (pl *Place) remove() {
	pl.list.Remove(pl.element)
	pl.element = nil
	pl.pool.add(pl.owner, -pl.size)
	pl.pool.forget(pl.owner)
}

// Backlog is a [Pool] for work that waits in an order, such as transactions. It bounds the number of items and their
// bytes. The newest item of a client gives way first, because the later ones of a sequence are useless without the
// earlier ones. It is safe for concurrent use.
type Backlog struct {
	pool         *Pool
	items, bytes int64
}

// NewBacklog returns a Backlog for so many items and bytes. An item counts as at least bytes/items bytes.
func NewBacklog(items, bytes int) *Backlog {
	b := &Backlog{pool: NewPool(int64(items) * int64(bytes)), items: int64(items), bytes: int64(bytes)}
	b.pool.newestFirst = true
	return b
}

// Add is [Pool.Take] for an item of size bytes. giveWay may return false: then the item stays, and is asked again when
// the next one needs room.
func (b *Backlog) Add(id Client, size int, giveWay func() bool) *Place {
	return b.pool.take(id, max(int64(size)*b.items, b.bytes), giveWay)
}

// holderHeap is a heap of clients. The client that gives way first is on top.
type holderHeap []*client

func (hh holderHeap) Len() int { return len(hh) }

func (hh holderHeap) Less(i, j int) bool {
	if hh[i].held != hh[j].held {
		return hh[i].held > hh[j].held
	}
	a, b := hh[i].first(), hh[j].first()
	if a == nil || b == nil {
		return a != nil
	}
	if idle := a.list == &a.owner.idle; idle != (b.list == &b.owner.idle) {
		return idle
	}
	return a.serial < b.serial
}

func (hh holderHeap) Swap(i, j int) {
	hh[i], hh[j] = hh[j], hh[i]
	hh[i].index, hh[j].index = i, j
}

// Push implements [heap.Interface].
func (hh *holderHeap) Push(x any) {
	c := x.(*client)
	c.index = len(*hh)
	*hh = append(*hh, c)
}

// Pop implements [heap.Interface].
func (hh *holderHeap) Pop() any {
	last := len(*hh) - 1
	c := (*hh)[last]
	(*hh)[last] = nil
	*hh = (*hh)[:last]
	return c
}

// first returns the client's place that gives way first: the one that has been idle for the longest time, otherwise the
// oldest. It returns nil for a client without a place.
func (c *client) first() *Place {
	for _, places := range []*list.List{&c.idle, &c.busy} {
		if element := places.Front(); element != nil {
			return element.Value.(*Place)
		}
	}
	return nil
}

// invariant panics when this program violates a rule of this package. It never judges input.
func invariant(ok bool, format string, args ...any) {
	if !ok {
		panic(fmt.Sprintf("fairshare: invariant broken: "+format, args...))
	}
}
