package mempool

import (
	"container/heap"
	"container/list"
	"maps"
	"time"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/internal/transport/fairshare"
)

// client is the share of one client in the leader's work. The clients form a queue by start-time fair queueing (Goyal,
// Vin and Cheng, 1996): the one that has caused the least work comes next, and a pause saves nothing up.
type client struct {
	entries  int       // in the pool
	bytes    int       // of these
	accounts list.List // of *account, those whose next ready transaction is of this client

	work     time.Duration // so far; it begins at Pool.served
	estimate time.Duration // of its next transaction: the mean of those in the last block that had any
	planned  time.Duration // during Take, the estimates of what was taken

	arrival   uint64 // order in which the clients have entered Pool.queue
	heapIndex int    // in Pool.queue while accounts is not empty
}

// byteWork is the work that a byte of a transaction counts as. So a block is about as full by its default size as by
// its default work.
const byteWork = 5 * time.Nanosecond

func sizeWork(tx *chain.Tx) time.Duration { return time.Duration(tx.Size()) * byteWork }

// spareClients is how many clients without a transaction are remembered at least.
const spareClients = 1024

// clientOf returns a client, and creates it if necessary.
func (p *Pool) clientOf(id fairshare.Client) *client {
	c := p.clients[id]
	if c == nil {
		if len(p.clients) > 2*len(p.entries)+spareClients {
			maps.DeleteFunc(p.clients, func(_ fairshare.Client, c *client) bool { return c.entries == 0 })
		}
		c = &client{}
		p.clients[id] = c
	}
	return c
}

// BytesOf returns the size of a client's transactions, taken ones included.
func (p *Pool) BytesOf(id fairshare.Client) int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.bytesOf(id)
}

func (p *Pool) bytesOf(id fairshare.Client) int {
	if c := p.clients[id]; c != nil {
		return c.bytes
	}
	return 0
}

// schedule puts an account among those of the client of its next ready transaction, after its ready list has changed.
func (p *Pool) schedule(a *account) {
	var next *client
	if len(a.ready) > 0 {
		next = a.ready[0].client
	}
	if next == a.client {
		return
	}
	if c := a.client; c != nil {
		if c.accounts.Remove(a.element); c.accounts.Len() == 0 {
			heap.Remove(&p.queue, c.heapIndex)
		}
	}
	if a.client = next; next == nil {
		return
	}
	if a.element = next.accounts.PushBack(a); next.accounts.Len() == 1 {
		p.arrivals++
		next.arrival = p.arrivals
		next.work = max(next.work, p.served)
		heap.Push(&p.queue, next)
	}
}

// reorder restores the order of the queue after the work of a client has changed.
func (p *Pool) reorder(c *client) {
	if c.accounts.Len() > 0 {
		heap.Fix(&p.queue, c.heapIndex)
	}
}

// Charge counts the work of a block for the clients of its candidates, which are taken. work has the time of each
// candidate that the block has tried, whether it was included or not.
func (p *Pool) Charge(txs []*chain.Tx, work []time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	type total struct{ txs, work time.Duration }
	totals := map[*client]total{}
	for i, took := range work {
		e := p.takenEntry(txs[i])
		if e == nil {
			continue
		}
		c := e.client
		t := total{totals[c].txs + 1, totals[c].work + took}
		totals[c] = t
		p.served = max(p.served, c.work)
		c.work += took + sizeWork(e.tx)
		c.estimate = t.work / t.txs
		p.reorder(c)
	}
}

// clientHeap is a heap of clients. The one that comes next is on top.
type clientHeap []*client

func (h clientHeap) Len() int { return len(h) }

func (h clientHeap) Less(i, j int) bool {
	if a, b := h[i].work+h[i].planned, h[j].work+h[j].planned; a != b {
		return a < b
	}
	return h[i].arrival < h[j].arrival
}

func (h clientHeap) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].heapIndex, h[j].heapIndex = i, j
}

// Push implements [heap.Interface].
func (h *clientHeap) Push(x any) {
	c := x.(*client)
	c.heapIndex = len(*h)
	*h = append(*h, c)
}

// Pop implements [heap.Interface].
func (h *clientHeap) Pop() any {
	last := len(*h) - 1
	c := (*h)[last]
	(*h)[last] = nil
	*h = (*h)[:last]
	return c
}
