package execution

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/internal/consensus/replication"
	"github.com/baton-ha/baton/node/internal/execution/mempool"
	"github.com/baton-ha/baton/node/internal/transport/fairshare"
	"github.com/baton-ha/baton/raftify/core"
)

// Attempt identifies one attempt to forward a transaction to the leader, by the sending node and the number of the
// peer message that carried it (internals/transactions.md T1).
type Attempt struct {
	Node   string
	Number uint64
	// Client is the client that submitted the transaction to Node.
	Client fairshare.Client
}

// Rejection records that the leader rejected a transaction. It applies to the forwarding attempts listed in Copies.
type Rejection struct {
	Tx        block.Hash
	Err       statemachine.TxError
	DecidedOn replication.Ref // the block whose resulting state the decision is based on
	Copies    []Attempt
}

// Uptime returns the time since the engine was created. The mempool uses it as its monotonic clock.
func (e *Engine) Uptime() time.Duration { return time.Since(e.start) }

// Lead empties the pool and starts accepting transactions that are forwarded to this node as the leader of term. Term
// 0 means that this node is not the leader.
func (e *Engine) Lead(term core.Term) { e.pool.resetForTerm(term) }

// Add adds a forwarded transaction to the pool, from which [Engine.buildOn] takes it. now is the engine's Uptime. A new
// attempt replaces an earlier attempt from the same node for the same transaction.
//
// The only error is [mempool.ErrFull]. Add may also refuse the transaction for another reason, or evict other
// transactions, so call [Engine.RejectRemoved] afterwards to send those rejections.
func (e *Engine) Add(tx *statemachine.Tx, c Attempt, now time.Duration) error {
	return e.pool.add(tx, c, now)
}

// Holds reports whether the pool contains transaction tx, forwarded by node to the leader of term.
func (e *Engine) Holds(node string, term core.Term, tx block.Hash) bool {
	return e.pool.holds(node, term, tx)
}

// RejectRemoved reports rejections to the Observer for transactions that were dropped without being executed: those
// that Add refused or evicted, those queued behind a rejected transaction of the same account, and those that timed
// out waiting for an earlier nonce.
func (e *Engine) RejectRemoved() {
	for _, x := range e.pool.takeRemoved(e.Uptime()) {
		// Leaving the pool does not prove that the transaction failed, because a previous leader may have put another
		// attempt of it in a block. So look up the account's nonce at the tip before rejecting it
		// (internals/transactions.md T3).
		sender, ok := e.senderAtTip(x)
		if !ok {
			continue // this node cannot decide; the forwarding nodes will ask about the transaction and resend it
		}
		reason := statemachine.TxError{Kind: x.reason, Message: x.reason.String()}
		switch {
		case sender.next > x.tx.Nonce(): // either this transaction or a conflicting one is in the chain
			reason = nonceError(x.tx, sender.next)
		case sender.keyUsed != nil:
			// The transaction can never execute, whatever its nonce. Saying so lets a client that repeats a batch of
			// used keys learn all their outcomes in one round (internals/transactions.md T8).
			reason = *sender.keyUsed
		case x.reason == statemachine.BadNonce && sender.next == x.tx.Nonce():
			continue // the missing nonce has just been used, so let the forwarding nodes resend the transaction
		case x.reason == statemachine.BadNonce:
			reason = nonceError(x.tx, sender.next)
			reason.Message += fmt.Sprintf(" (at most %d transactions per account wait for an earlier nonce, for %v)",
				e.cfg.Limits.AheadTxs, e.cfg.Limits.AheadWait)
		}
		rejection := Rejection{Tx: x.tx.Hash(), Err: reason, DecidedOn: sender.tip, Copies: x.copies}
		e.reportRejections(x.term, []Rejection{rejection})
	}
}

// reportRejections passes rejections to the observer. It sets the message of those that the growth limit has caused,
// because neither the executor nor the pool knows the limit's value.
func (e *Engine) reportRejections(term core.Term, rejections []Rejection) {
	for i := range rejections {
		if err := &rejections[i].Err; err.Kind == statemachine.GrowthLimit {
			err.Message = e.cfg.Growth.RefusalMessage()
		}
	}
	e.cfg.Observer.Rejected(term, rejections)
}

// PoolSize returns the number and the total size of the transactions that are waiting for a block.
func (e *Engine) PoolSize() (txs, bytes int) { return e.pool.txs.Len(), e.pool.txs.Bytes() }

// txPool holds the transactions that are waiting for a block while this node is the leader, together with the
// forwarding attempts that delivered them. A transaction and its attempts are added and removed under one lock, so a
// rejection lists exactly the attempts that can no longer be executed (internals/transactions.md T3). It is safe for
// concurrent use.
type txPool struct {
	txs    *mempool.Pool // calling Take or Return on it does not affect copies
	limits settings.Limits
	growth statemachine.GrowthLimiter // nil means no growth limit

	mu     sync.Mutex
	term   core.Term // the term in which this node is the leader, or 0
	copies map[block.Hash][]Attempt
	// removed holds the dropped transactions whose rejections have not been sent yet.
	removed []removedTx
	// responses holds the oracle responses fetched for pooled transactions. loading holds each account's running fetch.
	responses map[block.Hash][]statemachine.OracleResponse
	loading   map[chain.PublicKey]*oracleFetch
	// responseBytes is the total size of the oracle responses. parked is the weight, per client, of the transactions
	// that are waiting for a fetch in loading, and totalParked is the sum over all clients.
	responseBytes int
	parked        map[fairshare.Client]int
	totalParked   int
}

// removedTx is a transaction that was dropped from the pool or refused entry, together with the attempts to forward it
// in the given term.
type removedTx struct {
	tx     *statemachine.Tx
	term   core.Term
	copies []Attempt
	reason statemachine.ErrorKind
}

func newTxPool(limits settings.Limits, growth statemachine.GrowthLimiter) *txPool {
	return &txPool{
		txs: mempool.New(limits, growth), limits: limits, growth: growth, copies: map[block.Hash][]Attempt{},
		responses: map[block.Hash][]statemachine.OracleResponse{}, loading: map[chain.PublicKey]*oracleFetch{},
		parked: map[fairshare.Client]int{},
	}
}

// forget deletes the forwarding attempts and oracle responses of a transaction that has left the pool. The caller
// holds the lock.
func (p *txPool) forget(tx block.Hash) {
	delete(p.copies, tx)
	p.responseBytes -= responsesSize(p.responses[tx]...)
	delete(p.responses, tx)
}

// resetForTerm empties the pool. That includes the oracle responses, so a response is never used after the leadership
// in which it was fetched (internals/execution.md L3).
func (p *txPool) resetForTerm(term core.Term) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.txs.Clear()
	clear(p.copies)
	clear(p.responses)
	clear(p.loading)
	p.responseBytes = 0
	clear(p.parked)
	p.totalParked = 0
	p.term = term
}

func (p *txPool) add(tx *statemachine.Tx, c Attempt, now time.Duration) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	displaced, err := p.txs.Add(tx, c.Client, now)
	p.queueRejections(displaced, statemachine.Displaced)
	switch h := tx.Hash(); {
	case errors.Is(err, mempool.ErrTooManyAhead):
		p.removed = append(p.removed, removedTx{tx, p.term, []Attempt{c}, statemachine.BadNonce})
	case errors.Is(err, mempool.ErrGrowthLimit):
		p.removed = append(p.removed, removedTx{tx, p.term, []Attempt{c}, statemachine.GrowthLimit})
	case err == nil, errors.Is(err, mempool.ErrDuplicate):
		p.copies[h] = append(slices.DeleteFunc(p.copies[h], func(o Attempt) bool { return o.Node == c.Node }), c)
	default:
		return err
	}
	return nil
}

// queueRejections queues rejections for transactions that have been dropped from the pool. The caller holds the lock.
func (p *txPool) queueRejections(txs []*statemachine.Tx, reason statemachine.ErrorKind) {
	for _, tx := range txs {
		p.removed = append(p.removed, removedTx{tx, p.term, p.copies[tx.Hash()], reason})
		p.forget(tx.Hash())
	}
}

func (p *txPool) holds(node string, term core.Term, tx block.Hash) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return term == p.term && slices.ContainsFunc(p.copies[tx], func(c Attempt) bool { return c.Node == node })
}

// resolve applies the results of building a block to the pool: it removes the included and rejected transactions, and
// returns the rejections. Results from an earlier term are ignored.
func (p *txPool) resolve(term core.Term, txs []*statemachine.Tx, results []statemachine.TxResult,
	decidedOn replication.Ref,
) []Rejection {
	p.mu.Lock()
	defer p.mu.Unlock()
	if term != p.term {
		p.txs.Return(txs)
		return nil
	}
	dropped := p.txs.Resolve(txs, results)
	var out []Rejection
	for i, r := range results {
		h := txs[i].Hash()
		switch r.Outcome {
		case statemachine.OutcomeRejected, statemachine.OutcomeNonceTooLow:
			out = append(out, Rejection{Tx: h, Err: *r.Err, DecidedOn: decidedOn, Copies: p.copies[h]})
			p.forget(h)
		case statemachine.OutcomeIncluded:
			p.forget(h) // the forwarding nodes learn the result from the block
		case statemachine.OutcomeNonceTooHigh, statemachine.OutcomeBlockFull, statemachine.OutcomeLoading:
		}
	}
	if len(dropped) == 0 {
		return out
	}
	gaps := nonceGaps(txs, results)
	for _, tx := range dropped {
		if gaps[tx.Sender()] != nil {
			p.queueRejections([]*statemachine.Tx{tx}, statemachine.BadNonce)
		} else {
			p.forget(tx.Hash()) // the forwarding nodes will ask about it and resend it
		}
	}
	return out
}

// nonceGaps returns, for each account, the first rejected transaction whose nonce is still unused after the block.
func nonceGaps(txs []*statemachine.Tx, results []statemachine.TxResult) map[chain.PublicKey]*statemachine.Tx {
	gaps := map[chain.PublicKey]*statemachine.Tx{}
	for i, tx := range txs {
		switch outcome, gap := results[i].Outcome, gaps[tx.Sender()]; {
		case gap == nil && outcome == statemachine.OutcomeRejected:
			gaps[tx.Sender()] = tx
		case gap != nil && outcome == statemachine.OutcomeIncluded && tx.Nonce() >= gap.Nonce():
			delete(gaps, tx.Sender())
		}
	}
	return gaps
}

// rejectAfterNonceGap queues rejections for the transactions that follow a rejected transaction's unused nonce.
// Otherwise they would wait for Limits.AheadWait in vain: the sender cannot fill the gap, because it gets no response
// to a batch until every transaction in the batch is decided.
func (p *txPool) rejectAfterNonceGap(term core.Term, txs []*statemachine.Tx, results []statemachine.TxResult) {
	gaps := nonceGaps(txs, results)
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, tx := range txs { // iterate in block order, because map order is random
		if term == p.term && gaps[tx.Sender()] == tx {
			p.queueRejections(p.txs.DropDependents(tx), statemachine.BadNonce)
		}
	}
}

// takeRemoved returns and clears the list of dropped transactions that still need a rejection. It first expires the
// transactions that have waited too long for an earlier nonce.
func (p *txPool) takeRemoved(now time.Duration) []removedTx {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.queueRejections(p.txs.Expire(now), statemachine.BadNonce)
	removed := p.removed
	p.removed = nil
	return removed
}

// growthAdapter adapts the growth limiter to the pool, which has no clock, by supplying the current time.
type growthAdapter struct{ limiter *mempool.Limiter }

func (g growthAdapter) Admits(bytes, held int) bool { return g.limiter.Admits(time.Now(), bytes, held) }
