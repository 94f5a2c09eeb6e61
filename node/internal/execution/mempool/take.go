package mempool

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/statemachine"
)

// Take returns the candidates for a block: up to maxTxs ready transactions, with a total size of at most maxBytes.
// During a backlog, their estimated execution time is also limited to BlockBuildTime. The package documentation
// describes their order. The first transaction is returned regardless of its size, so that the caller can reject it.
//
// The caller must pass each taken transaction to [Pool.Resolve], [Pool.Return], [Pool.Postpone] or [Pool.Drop]. Until
// then, it counts towards the pool's limits.
func (p *Pool) Take(maxTxs, maxBytes int) []*statemachine.Tx {
	p.mu.Lock()
	defer p.mu.Unlock()
	// Without a backlog, the block builder's clock decides what fits. An estimate that is too high would leave
	// transactions behind, and thereby give up the arrival order needlessly.
	s := selection{maxTxs: maxTxs, bytes: maxBytes, work: math.MaxInt64}
	if p.backlogged {
		s.work = p.limits.BlockBuildTime.Std()
	}
	var stalled []*account
	for len(p.queue) > 0 {
		if a := p.queue[0].accounts[0]; p.isBehindStalled(a.ready[0]) {
			p.scheduleFor(a, nil)
			stalled = append(stalled, a)
		} else if !p.takeNext(&s) {
			break
		}
	}
	complete := len(p.queue) == 0
	for _, a := range stalled {
		p.schedule(a)
	}
	for room := complete; room && len(p.queue) > 0; {
		room = p.takeNext(&s)
	}
	for _, c := range s.clients {
		c.planned = 0
		p.reorder(c)
	}
	if complete && !p.backlogged {
		sortByArrival(s.entries)
	}
	p.backlogged, p.inBlock = !complete, s.clients
	giveTurn(s.entries)
	txs := make([]*statemachine.Tx, len(s.entries))
	for i, e := range s.entries {
		txs[i] = e.tx
	}
	p.notify()
	return txs
}

// selection holds the transactions that a running [Pool.Take] has selected, and the room that is left.
type selection struct {
	entries []*entry
	clients []*client // the clients with planned work
	maxTxs  int
	bytes   int
	work    time.Duration
}

// takeNext adds the next transaction in the fair order to s. It returns false if that transaction does not fit.
func (p *Pool) takeNext(s *selection) bool {
	c := p.queue[0]
	e := c.accounts[0].ready[0]
	size := e.tx.Size()
	if len(s.entries) >= s.maxTxs || (size > s.bytes || c.estimate > s.work) && len(s.entries) > 0 {
		return false
	}
	s.bytes -= size
	s.work -= c.estimate
	s.entries = append(s.entries, e)
	p.remove(e)
	e.status, e.skipped = statusTaken, false
	p.taken++
	p.takenBytes += size
	if c.planned == 0 {
		s.clients = append(s.clients, c)
	}
	c.planned += c.estimate + costFromSize(e.tx)
	p.reorder(c)
	return true
}

// sortByArrival sorts entries by their arrival, as far as their nonces allow: a transaction that arrived before one of
// its account's lower nonces directly follows that nonce. Each account's entries must be in nonce order.
func sortByArrival(entries []*entry) {
	if slices.IsSortedFunc(entries, func(a, b *entry) int { return cmp.Compare(a.arrival, b.arrival) }) {
		return
	}
	latest := make(map[chain.PublicKey]uint64, len(entries))
	for i, e := range entries {
		e.rank = rank{arrival: max(e.arrival, latest[e.tx.Sender()]), index: i}
		latest[e.tx.Sender()] = e.rank.arrival
	}
	slices.SortFunc(entries, func(a, b *entry) int {
		return cmp.Or(cmp.Compare(a.rank.arrival, b.rank.arrival), cmp.Compare(a.rank.index, b.rank.index))
	})
}

// rank is the sort key of [sortByArrival].
type rank struct {
	arrival uint64 // the latest arrival among the transaction and its account's lower nonces
	index   int    // the position before sorting, which keeps the nonces in order
}

// Park records that a taken transaction is waiting for an oracle response. It stays taken.
func (p *Pool) Park(tx *statemachine.Tx) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if e := p.takenEntry(tx); e != nil {
		p.stalled[tx.Sender()] = e
	}
}

// isBehindStalled reports whether e follows a deferred or parked transaction of its account. It then probably cannot
// execute in the next block, so it only gets the room that other accounts leave.
func (p *Pool) isBehindStalled(e *entry) bool {
	first := p.stalled[e.tx.Sender()]
	return first != nil && first.tx.Nonce() < e.tx.Nonce()
}

// maxTurns limits the number of transactions that giveTurn moves, because each move takes linear time.
const maxTurns = 16

// giveTurn reorders the taken transactions so that clients take turns to schedule messages (internals/execution.md W6).
// Each client with a deferred transaction moves one transaction to the front, starting with the client whose last turn
// is the oldest. The fair queue alone would always prefer a client that only schedules messages to a client that also
// sends other transactions.
func giveTurn(entries []*entry) {
	var turns []*entry
	waiting := map[*client]bool{}
	for _, e := range entries {
		if e.tx.WasDeferred() && !waiting[e.client] {
			waiting[e.client] = true
			turns = append(turns, e)
		}
	}
	slices.SortStableFunc(turns, func(a, b *entry) int { return cmp.Compare(a.client.lastTurn, b.client.lastTurn) })
	for _, turn := range turns[:min(len(turns), maxTurns)] {
		// Move the account's first transaction, so that its nonces stay in order.
		i := slices.IndexFunc(entries, func(e *entry) bool { return e.tx.Sender() == turn.tx.Sender() })
		first := entries[i]
		copy(entries[1:], entries[:i])
		entries[0], entries = first, entries[1:]
	}
}
