package mempool

import (
	"cmp"
	"container/heap"
	"container/list"
	"maps"
	"slices"
	"time"

	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/internal/transport/fairshare"
)

// client tracks one client's share of the leader's execution time. Clients are scheduled by start-time fair queueing
// (Goyal, Vin and Cheng, 1996): the client that has caused the least work goes next, and an idle client does not
// accumulate credit.
type client struct {
	entries  int       // number of this client's transactions in the pool
	bytes    int       // total size of those transactions
	accounts list.List // the accounts (*account) whose next ready transaction is from this client

	work     time.Duration // work charged so far, starting from Pool.served
	estimate time.Duration // expected work per transaction: the mean in the client's most recent block
	planned  time.Duration // estimated work of the transactions selected by the running Take

	lastTurn  uint64 // Pool.arrivals when a deferred transaction last left the pool, or when the client was added
	arrival   uint64 // order of entry into Pool.queue, used to break ties
	heapIndex int    // index in Pool.queue; valid while accounts is not empty
}

// byteWork is the work charged per byte of a transaction. With this value, the default block size limit corresponds
// roughly to the default block work limit.
const byteWork = 5 * time.Nanosecond

func costFromSize(tx *statemachine.Tx) time.Duration { return time.Duration(tx.Size()) * byteWork }

// minIdleClients is the minimum number of idle clients whose accounting is retained.
const minIdleClients = 1024

// ensureClient returns the record for the client id, creating it if necessary.
func (p *Pool) ensureClient(id fairshare.Client) *client {
	c := p.clients[id]
	if c == nil {
		if len(p.clients) > 2*len(p.entries)+minIdleClients {
			maps.DeleteFunc(p.clients, func(_ fairshare.Client, c *client) bool { return c.entries == 0 })
		}
		c = &client{lastTurn: p.arrivals}
		p.clients[id] = c
	}
	return c
}

// BytesOf returns the total size of a client's transactions, including taken transactions.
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

// schedule queues an account under the client that submitted its next ready transaction. Call it whenever the
// account's ready list changes.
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

// reorder restores the heap order of the client queue after c's work has changed.
func (p *Pool) reorder(c *client) {
	if c.accounts.Len() > 0 {
		heap.Fix(&p.queue, c.heapIndex)
	}
}

// giveTurn reorders the taken transactions so that clients take turns to schedule messages (PROTOCOL W6). Each client
// with a deferred transaction moves one transaction to the front, starting with the client whose last turn is the
// oldest. The fair queue alone would always prefer a client that only schedules messages to a client that also sends
// other transactions.
func (p *Pool) giveTurn(txs []*statemachine.Tx) {
	var turns []*entry
	waiting := map[*client]bool{}
	for _, tx := range txs {
		if !tx.WasDeferred() {
			continue
		}
		if e := p.entries[tx.Hash()]; !waiting[e.client] {
			waiting[e.client] = true
			turns = append(turns, e)
		}
	}
	slices.SortStableFunc(turns, func(a, b *entry) int { return cmp.Compare(a.client.lastTurn, b.client.lastTurn) })
	for _, e := range turns[:min(len(turns), maxTurns)] {
		// Move the account's first transaction, so that its nonces stay in order.
		i := slices.IndexFunc(txs, func(tx *statemachine.Tx) bool { return tx.Sender() == e.tx.Sender() })
		first := txs[i]
		copy(txs[1:], txs[:i])
		txs[0], txs = first, txs[1:]
	}
}

// maxTurns limits the number of transactions that giveTurn moves, because each move takes linear time.
const maxTurns = 16

// Charge bills clients for the time spent executing their transactions, which must still be taken. work[i] is the
// execution time of txs[i]. It covers every transaction that the block builder tried, whether or not it was included.
func (p *Pool) Charge(txs []*statemachine.Tx, work []time.Duration) {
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
		c.work += took + costFromSize(e.tx)
		c.estimate = t.work / t.txs
		p.reorder(c)
	}
}

// ChargePreload bills clients for the time spent preloading the accounts of their taken transactions that the block
// builder then did not try; work[i] belongs to txs[i]. Unlike [Pool.Charge], it leaves the clients' estimates alone,
// because that time says nothing about how long the transactions take to execute.
func (p *Pool) ChargePreload(txs []*statemachine.Tx, work []time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for i, took := range work {
		if e := p.takenEntry(txs[i]); e != nil {
			e.client.work += took
			p.reorder(e.client)
		}
	}
}

// clientHeap is a min-heap of clients ordered by work, so the client to serve next is on top.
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
