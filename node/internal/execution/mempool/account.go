package mempool

import (
	"cmp"
	"container/heap"
	"slices"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/statemachine"
)

// account holds one sender's ready and waiting transactions. Both lists are sorted by nonce, then by arrival. No nonce
// in ready is higher than a nonce in waiting.
type account struct {
	sender    chain.PublicKey
	ready     []*entry
	waiting   []*entry
	client    *client // client of the first ready transaction, or nil if none is ready
	heapIndex int     // index in client.accounts
}

// before orders the accounts of one client by the arrival of their next transactions.
func (a *account) before(other *account) bool { return a.ready[0].arrival < other.ready[0].arrival }

func (a *account) setHeapIndex(i int) { a.heapIndex = i }

// mustWait reports whether a transaction with this nonce would be queued behind a waiting transaction.
func (a *account) mustWait(nonce uint64) bool {
	return len(a.waiting) > 0 && nonce >= a.waiting[0].tx.Nonce()
}

func compareEntries(a, b *entry) int {
	return cmp.Or(cmp.Compare(a.tx.Nonce(), b.tx.Nonce()), cmp.Compare(a.arrival, b.arrival))
}

func insertEntry(list []*entry, e *entry) []*entry {
	if n := len(list); n == 0 || compareEntries(list[n-1], e) < 0 {
		return append(list, e)
	}
	i, _ := slices.BinarySearchFunc(list, e, compareEntries)
	return slices.Insert(list, i, e)
}

func removeEntry(list []*entry, e *entry) []*entry {
	i, ok := slices.BinarySearchFunc(list, e, compareEntries)
	invariant(ok && list[i] == e, "a transaction is missing from its account's ready or waiting list")
	if i == 0 { // fast path for the common case: no elements need to be shifted
		list[0] = nil
		return list[1:]
	}
	return slices.Delete(list, i, i+1)
}

// ensureAccount returns the sender's account and creates it if necessary.
func (p *Pool) ensureAccount(sender chain.PublicKey) *account {
	a, ok := p.accounts[sender]
	if !ok {
		a = &account{sender: sender}
		p.accounts[sender] = a
	}
	return a
}

// enqueue adds an entry to its account's ready or waiting list.
func (p *Pool) enqueue(e *entry) {
	a := p.ensureAccount(e.tx.Sender())
	if a.mustWait(e.tx.Nonce()) {
		p.putWaiting(a, e)
		return
	}
	p.putReady(a, e)
	p.promote(a, e.tx.Nonce()+1)
}

// requeue makes taken entries ready again.
func (p *Pool) requeue(entries []*entry) {
	for _, e := range entries {
		p.clearTaken(e)
		p.enqueue(e)
	}
}

// moveToWaiting moves an entry whose nonce is too high to the waiting list, along with the account's ready entries
// that follow it. If the preceding nonce has arrived in the meantime, the entry becomes ready instead.
func (p *Pool) moveToWaiting(e *entry) {
	a := p.ensureAccount(e.tx.Sender())
	for n := len(a.ready); n > 0 && a.ready[n-1].tx.Nonce() >= e.tx.Nonce(); n = len(a.ready) {
		above := a.ready[n-1]
		p.removeReady(a, above)
		p.putWaiting(a, above)
	}
	if n := len(a.ready); n > 0 && a.ready[n-1].tx.Nonce()+1 == e.tx.Nonce() {
		p.putReady(a, e)
		p.promote(a, e.tx.Nonce()+1)
		return
	}
	p.putWaiting(a, e)
}

// dropExcess enforces AheadTxs for one account. It deletes and returns the excess waiting transactions, highest nonces
// first.
func (p *Pool) dropExcess(sender chain.PublicKey) []*statemachine.Tx {
	var over []*statemachine.Tx
	a := p.accounts[sender]
	for a != nil && len(a.waiting) > p.limits.AheadTxs {
		e := a.waiting[len(a.waiting)-1]
		p.remove(e)
		p.deleteEntry(e)
		over = append(over, e.tx)
	}
	return over
}

// advance marks the sender's waiting transactions as ready if their nonce is at most next, or follows next without a
// gap.
func (p *Pool) advance(sender chain.PublicKey, next uint64) {
	if a := p.accounts[sender]; a != nil {
		p.promote(a, next)
	}
}

func (p *Pool) promote(a *account, next uint64) {
	for len(a.waiting) > 0 && a.waiting[0].tx.Nonce() <= next {
		e := a.waiting[0]
		p.removeWaiting(a, e)
		p.putReady(a, e)
		if e.tx.Nonce() == next && (len(a.waiting) == 0 || a.waiting[0].tx.Nonce() > next) {
			next++
		}
	}
}

func (p *Pool) putReady(a *account, e *entry) {
	e.status = statusReady
	p.readyBytes += e.tx.Size()
	a.ready = insertEntry(a.ready, e)
	p.schedule(a)
}

func (p *Pool) removeReady(a *account, e *entry) {
	a.ready = removeEntry(a.ready, e)
	p.readyBytes -= e.tx.Size()
	e.status = 0
	p.schedule(a)
}

func (p *Pool) putWaiting(a *account, e *entry) {
	e.status = statusWaiting
	a.waiting = insertEntry(a.waiting, e)
	heap.Push(&p.waiting, e)
}

func (p *Pool) removeWaiting(a *account, e *entry) {
	a.waiting = removeEntry(a.waiting, e)
	e.status = 0
	heap.Remove(&p.waiting, e.heapIndex)
}

// remove removes a ready or waiting entry from its account.
func (p *Pool) remove(e *entry) {
	a := p.accounts[e.tx.Sender()]
	invariant(a != nil, "a transaction has no account")
	if e.status == statusReady {
		p.removeReady(a, e)
	} else {
		p.removeWaiting(a, e)
	}
	if len(a.ready) == 0 && len(a.waiting) == 0 {
		delete(p.accounts, a.sender)
	}
}
