package execution

import (
	"fmt"
	"slices"
	"time"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/mempool"
	"github.com/baton-ha/baton/node/replication"
)

// buildOn builds one block on t and proposes it. It returns false if there was nothing to do.
func (e *Engine) buildOn(t target, nowMs int64) (bool, error) {
	limits := &e.cfg.Limits
	txs := e.pool.take(limits.MaxBlockTxs, limits.MaxBlockBytes)
	if len(txs) == 0 {
		return false, nil
	}
	generation := e.states.currentGeneration()
	parent := e.states.get(t.tip.Hash)
	if parent == nil {
		// This node cannot reproduce the tip, see Restore. Either the other voters refuse it too, or it becomes
		// committed and the finalizer stops this node.
		e.pool.giveBack(txs)
		e.clearTarget(t)
		e.cfg.Logger.Error().Stringer("tip", t.tip).Msg("no state of the tip to build on")
		return false, nil
	}
	b, next, results, err := e.cfg.Executor.Build(parent, chain.BuildSpec{
		Proposer: e.cfg.ID, Term: uint64(t.term), NowMs: nowMs,
		MaxBytes: limits.MaxBlockBytes, MaxTxs: limits.MaxBlockTxs, Refuse: e.suspects.refuse(),
		Executing: e.cfg.Executing,
	}, txs)
	if e.cfg.Executing != nil {
		e.cfg.Executing(block.Hash{})
	}
	if err != nil {
		e.pool.giveBack(txs)
		if e.final.Outdated(parent, err) { // other nodes have led since
			e.clearTarget(t)
			return true, nil
		}
		return false, fmt.Errorf("build on %v: %w", t.tip, err)
	}
	p := proposal{on: t, block: b, txs: txs, results: results}
	if b == nil {
		e.resolve(p)
		return true, nil
	}
	e.states.put(next, generation)
	e.clearTarget(t)
	if !e.cfg.Loop.Propose(b, func(err error) { e.proposed(p, err) }) {
		e.pool.giveBack(txs)
	}
	return true, nil
}

// proposed records what the replication core did with a block. Owner loop.
func (e *Engine) proposed(p proposal, err error) {
	p.err = err
	e.mu.Lock()
	if err == nil {
		e.inflight.add(p.block, time.Now())
	}
	e.built = append(e.built, p)
	e.mu.Unlock()
	// Without rejections and waiting transactions nobody needs the results now: the commit wakes the engine.
	if err != nil || e.pool.len() > 0 || !allIncluded(p.results) {
		e.signal()
	}
}

func allIncluded(results []chain.TxResult) bool {
	return !slices.ContainsFunc(results, func(r chain.TxResult) bool { return r.Outcome != chain.OutcomeIncluded })
}

// logPanicEvery is how often a panic of the application is logged: any client may be able to cause one.
const logPanicEvery = 10 * time.Second

// resolve removes from the pool what a proposal has decided, and reports the rejections. They were decided on the state
// after the block that was built, or after the tip if there was none.
func (e *Engine) resolve(p proposal) {
	if p.err != nil {
		e.cfg.Logger.Debug().Err(p.err).Msg("a block that was built here was not proposed")
		e.pool.giveBack(p.txs)
		return
	}
	decidedOn := p.on.tip
	if b := p.block; b != nil {
		decidedOn = replication.Ref{Height: b.Header.Height, Hash: b.Hash()}
		e.cfg.Growth.Grown(time.Now(), time.UnixMilli(b.Header.TimeMs), b.Size())
		e.resolved.Store(&target{tip: decidedOn, term: p.on.term})
	}
	for _, r := range p.results {
		if r.Err == nil || r.Err.Stack == nil {
			continue
		}
		if time.Since(e.panicLogged) > logPanicEvery {
			e.panicLogged = time.Now()
			e.cfg.Logger.Error().Str("panic", r.Err.Message).Bytes("stack", r.Err.Stack).
				Msg("the application panicked: the transaction is rejected")
		}
		r.Err.Stack = nil // many rejections may wait for the takeover or for their block
	}
	if rejections := e.pool.resolve(p.on.term, p.txs, p.results, decidedOn); len(rejections) > 0 {
		e.cfg.Observer.Rejected(p.on.term, rejections)
	}
}

// rejectNonce rejects a transaction whose nonce is not its account's next one.
func (e *Engine) rejectNonce(x removedTx) {
	next, tip, ok := e.nonceAtTip(x)
	if !ok || next == x.tx.Nonce() {
		// this node cannot decide, or the missing transaction has just arrived: the origins ask, and send another copy
		return
	}
	e.reject(x, nonceError(x.tx, next), tip)
}

// rejectSize rejects a transaction by which the chain may not grow now. An earlier leader may have taken another copy
// of it. So this is decided on a state, as every rejection is (PROTOCOL T3).
func (e *Engine) rejectSize(x removedTx) {
	next, tip, ok := e.nonceAtTip(x)
	switch {
	case !ok: // the origins ask, and send another copy
	case next > x.tx.Nonce(): // this transaction is in the chain, or another one with its nonce
		e.reject(x, nonceError(x.tx, next), tip)
	default:
		e.reject(x, chain.TxError{Kind: chain.ChainLimit, Message: mempool.ErrChainLimit.Error()}, tip)
	}
}

func (e *Engine) reject(x removedTx, reason chain.TxError, decidedOn replication.Ref) {
	e.cfg.Observer.Rejected(x.term, []Rejection{{Tx: x.tx.Hash(), Err: reason, DecidedOn: decidedOn, Copies: x.copies}})
}

func nonceError(tx *chain.Tx, next uint64) chain.TxError {
	return chain.TxError{
		Kind: chain.BadNonce, ExpectedNonce: next, Message: fmt.Sprintf("nonce is %d, expected %d", tx.Nonce(), next),
	}
}

// nonceAtTip returns the next nonce of a transaction's sender in the state of this leader's tip, and the tip. It
// returns false if this node does not lead in the transaction's term, or has no such state. An older state is not
// enough to decide on: a block above it, of an earlier leader or of this one, may hold the transaction.
func (e *Engine) nonceAtTip(x removedTx) (next uint64, tip replication.Ref, ok bool) {
	v := e.cfg.Leadership()
	if !v.Leading || v.Term != x.term {
		return 0, tip, false
	}
	if r := e.resolved.Load(); r != nil && r.term == v.Term && r.tip.Height > v.Tip.Height {
		return 0, tip, false // the owner loop is about to publish a newer tip
	}
	st := e.states.get(v.Tip.Hash)
	if st == nil {
		return 0, tip, false
	}
	acc, err := st.Account(x.tx.Sender())
	switch {
	case err == nil:
		return acc.Nonce, replication.Ref{Height: st.Height(), Hash: st.BlockHash()}, true
	case e.final.Outdated(st, err):
	case blockstore.IsStateUnusable(err):
		e.cfg.Repairer.StateDamaged(err)
	default:
		e.cfg.Fail(fmt.Errorf("read nonce: %w", err))
	}
	return 0, tip, false
}
