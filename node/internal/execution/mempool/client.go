package mempool

import (
	"cmp"
	"container/heap"
	"maps"
	"time"

	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/internal/transport/fairshare"
)

// client tracks one client's share of the leader's execution time. Clients are scheduled by weighted fair queueing with
// equal weights: a client that becomes active starts at the virtual time, so it accumulates no credit while it is idle.
type client struct {
	entries  int                   // number of this client's transactions in the pool
	bytes    int                   // total size of those transactions
	accounts indexedHeap[*account] // the accounts whose next ready transaction is from this client

	work     time.Duration // work charged so far, starting from Pool.served
	estimate time.Duration // expected work per transaction: the mean in the client's most recent block
	charged  bool          // if false, estimate is Pool.newEstimate
	planned  time.Duration // estimated work of the transactions selected by the running Take

	lastTurn  uint64 // Pool.arrivals when a deferred transaction last left the pool, or when the client was added
	arrival   uint64 // order of entry into Pool.queue, used to break ties
	heapIndex int    // index in Pool.queue; valid while accounts is not empty
}

// before orders clients by the work that they will have caused after their next transaction. By past work alone, a
// quick transaction would wait for one slow transaction from every other client.
func (c *client) before(other *client) bool {
	return cmp.Or(cmp.Compare(c.work+c.planned+c.estimate, other.work+other.planned+other.estimate),
		cmp.Compare(c.arrival, other.arrival)) < 0
}

func (c *client) setHeapIndex(i int) { c.heapIndex = i }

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
	p.scheduleFor(a, next)
}

// scheduleFor queues an account under the client next, or under no client if next is nil.
func (p *Pool) scheduleFor(a *account, next *client) {
	switch c := a.client; c {
	case nil:
	case next:
		heap.Fix(&c.accounts, a.heapIndex)
		return
	default:
		if heap.Remove(&c.accounts, a.heapIndex); len(c.accounts) == 0 {
			heap.Remove(&p.queue, c.heapIndex)
		}
	}
	if a.client = next; next == nil {
		return
	}
	if heap.Push(&next.accounts, a); len(next.accounts) > 1 {
		return
	}
	p.arrivals++
	next.arrival = p.arrivals
	if !a.ready[0].skipped { // otherwise the client was not idle, and keeps its place
		next.work = max(next.work, p.served)
	}
	if !next.charged {
		next.estimate = p.newEstimate
	}
	heap.Push(&p.queue, next)
}

// reorder restores the heap order of the client queue after c's work has changed.
func (p *Pool) reorder(c *client) {
	if len(c.accounts) > 0 {
		heap.Fix(&p.queue, c.heapIndex)
	}
}

// Charge bills clients for the time spent executing their transactions, which must still be taken. work[i] is the
// execution time of txs[i]. It covers every transaction that the block builder tried, whether or not it was included.
func (p *Pool) Charge(txs []*statemachine.Tx, work []time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	type total struct{ txs, work time.Duration }
	// The limit keeps one stall of the machine from putting a client far behind all others.
	mean := func(t total) time.Duration { return min(t.work/t.txs, p.limits.BlockBuildTime.Std()) }
	totals := map[*client]total{}
	var newClients total
	competing := p.countCompeting()
	for i, took := range work {
		e := p.takenEntry(txs[i])
		if e == nil {
			continue
		}
		c := e.client
		if !c.charged {
			c.charged, newClients = true, total{newClients.txs + 1, newClients.work + took}
		}
		t := total{totals[c].txs + 1, totals[c].work + took}
		totals[c] = t
		p.charge(c, took+costFromSize(e.tx), competing)
		c.estimate = mean(t)
		p.reorder(c)
	}
	if newClients.txs == 0 {
		return
	}
	// Addresses can be cheap too, so expect new clients to be as slow as the latest ones.
	p.newEstimate = mean(newClients)
	for _, c := range p.queue {
		if !c.charged {
			c.estimate = p.newEstimate
		}
	}
	heap.Init(&p.queue)
}

// countCompeting returns the number of clients that are in the latest block, or that are waiting for the next block.
func (p *Pool) countCompeting() int {
	n := len(p.queue)
	for _, c := range p.inBlock {
		if len(c.accounts) == 0 {
			n++
		}
	}
	return max(n, 1)
}

// charge adds cost to a client's work, and advances the virtual time as if all competing clients had shared the cost.
// Competitors that use less than their share would hold the virtual time back, and idle clients would gain credit. It
// therefore stays within one block of the clients that are served.
func (p *Pool) charge(c *client, cost time.Duration, competing int) {
	shared := p.served + cost/time.Duration(competing)
	p.served = max(p.served, min(shared, c.work+cost), c.work-p.limits.BlockBuildTime.Std())
	c.work += cost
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
