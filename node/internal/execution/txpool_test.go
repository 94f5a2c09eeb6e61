package execution

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/internal/consensus/replication"
	"github.com/baton-ha/baton/raftify/core"
)

// TestRejectionListsRemovedAttempts verifies that a rejection lists the latest attempt from each origin, and
// that those attempts leave the pool together with the transaction (internals/transactions.md T3).
func TestRejectionListsRemovedAttempts(t *testing.T) {
	w := newChainFixture(t)
	p := newTxPool(settings.Default().Limits, nil)
	p.resetForTerm(3)
	tx, other := w.tx(0, 0), w.tx(1, 0)
	for _, c := range []Attempt{{Node: "a", Number: 1}, {Node: "b", Number: 9}, {Node: "a", Number: 2}} {
		if err := p.add(tx, c, 0); err != nil {
			t.Fatal(err)
		}
	}
	if err := p.add(other, Attempt{Node: "b", Number: 9}, 0); err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		node string
		term core.Term
		want bool
	}{{"a", 3, true}, {"b", 3, true}, {"c", 3, false}, {"a", 2, false}} {
		if got := p.holds(tt.node, tt.term, tx.Hash()); got != tt.want {
			t.Errorf("a copy of %s for term %d is held: %v", tt.node, tt.term, got)
		}
	}
	no := []statemachine.TxResult{
		{Outcome: statemachine.OutcomeRejected, Err: &statemachine.TxError{Kind: statemachine.Rejected, Message: "no"}},
	}
	at := replication.Ref{Height: 7}
	taken := p.txs.Take(1, 1<<20)
	if out := p.resolve(2, taken, no, at); len(out) > 0 || !p.holds("a", 3, taken[0].Hash()) &&
		!p.holds("b", 3, taken[0].Hash()) {
		t.Errorf("a result of an earlier leadership counts: %+v", out)
	}
	rejected := map[block.Hash]Rejection{}
	for range 2 {
		for _, r := range p.resolve(3, p.txs.Take(1, 1<<20), no, at) {
			rejected[r.Tx] = r
		}
	}
	if r := rejected[tx.Hash()]; !slices.Equal(r.Copies, []Attempt{{Node: "b", Number: 9}, {Node: "a", Number: 2}}) ||
		r.DecidedOn != at ||
		r.Err.Message != "no" {
		t.Errorf("%+v", r)
	}
	if r := rejected[other.Hash()]; !slices.Equal(r.Copies, []Attempt{{Node: "b", Number: 9}}) {
		t.Errorf("%+v", r)
	}
	if p.holds("a", 3, tx.Hash()) || p.txs.Len() != 0 || len(p.copies) != 0 {
		t.Errorf("%d transactions and the copies of %d are left", p.txs.Len(), len(p.copies))
	}
}

// TestLeadershipBeginsWithAnEmptyPool verifies that the pool is cleared when the node becomes the leader again, because
// another leader may have rejected the old transactions in the meantime.
func TestLeadershipBeginsWithAnEmptyPool(t *testing.T) {
	w := newChainFixture(t)
	p := newTxPool(settings.Default().Limits, nil)
	p.resetForTerm(1)
	tx := w.tx(0, 0)
	if err := p.add(tx, Attempt{Node: "a", Number: 1}, 0); err != nil {
		t.Fatal(err)
	}
	p.resetForTerm(2)
	if p.txs.Len() != 0 || p.holds("a", 1, tx.Hash()) || p.holds("a", 2, tx.Hash()) {
		t.Error("a transaction of the earlier leadership is left")
	}
}

// TestExpiredTransactionsLeaveWithTheirAttempts verifies that a transaction that has waited too long for an earlier
// nonce leaves the pool together with its attempts.
func TestExpiredTransactionsLeaveWithTheirAttempts(t *testing.T) {
	w := newChainFixture(t)
	limits := settings.Default().Limits
	p := newTxPool(limits, nil)
	p.resetForTerm(1)
	tx := w.tx(0, 5)
	if err := p.add(tx, Attempt{Node: "a", Number: 1}, 0); err != nil {
		t.Fatal(err)
	}
	ahead := []statemachine.TxResult{
		{Outcome: statemachine.OutcomeNonceTooHigh, Err: &statemachine.TxError{Kind: statemachine.BadNonce}},
	}
	if out := p.resolve(1, p.txs.Take(1, 1<<20), ahead, replication.Ref{}); len(out) > 0 || !p.holds("a", 1,
		tx.Hash()) {
		t.Errorf("a transaction with a nonce that is too high does not wait: %+v", out)
	}
	if out := p.takeRemoved(limits.AheadWait - 1); len(out) > 0 {
		t.Errorf("%d transactions expired too early", len(out))
	}
	out := p.takeRemoved(limits.AheadWait)
	if len(out) != 1 || out[0].tx != tx || out[0].term != 1 ||
		!slices.Equal(out[0].copies, []Attempt{{Node: "a", Number: 1}}) ||
		p.holds("a", 1, tx.Hash()) {
		t.Errorf("%+v", out)
	}
}

// TestRejectionOfANonceNeedsTheTakeover verifies that a new leader rejects nothing until it has the state that results
// from its takeover. With an older state, a later block might contain the transaction.
func TestRejectionOfANonceNeedsTheTakeover(t *testing.T) {
	w, r := newChainFixture(t), newRecorder()
	states, blocks := w.chained(0)
	e := w.engine(r, states[0], states[0])
	tip := replication.Ref{Hash: blocks[0].Hash()}
	for _, step := range []struct {
		v    replication.View
		want int
	}{
		{replication.View{Term: 1, Leading: true, Tip: tip}, 0},
		{replication.View{Term: 2, Tip: tip}, 0},
		// This node has no state for the tip.
		{replication.View{Term: 2, Leading: true, Tip: replication.Ref{Height: 1, Hash: block.Hash{1}}}, 0},
		{replication.View{Term: 2, Leading: true, Tip: tip}, 1},
	} {
		r.view.Store(&step.v)
		rejectUnpooled(e, w.tx(0, 7), 2, statemachine.BadNonce)
		if got := len(r.rejected); got != step.want {
			t.Errorf("%+v: %d rejections, want %d", step.v, got, step.want)
		}
	}
	if x := r.rejected[0]; x.Err.Kind != statemachine.BadNonce || x.DecidedOn != tip ||
		!strings.Contains(x.Err.Message, "at most 64 transactions") ||
		!slices.Equal(x.Copies, []Attempt{{Node: "a", Number: 1}}) {
		t.Errorf("%+v", x)
	}
}

// TestRejectionOfASizeNeedsTheTip verifies that a rejection for the chain's growth limit is decided only on the state
// of the latest block. The transaction may already be in a block from an earlier leader, or in one of this leader's
// blocks above the published tip.
func TestRejectionOfASizeNeedsTheTip(t *testing.T) {
	w, r := newChainFixture(t), newRecorder()
	states, blocks := w.chained(1)
	e := w.engine(r, states[0], states...)
	tip := replication.Ref{Hash: blocks[0].Hash()}
	r.view.Store(&replication.View{Term: 2, Leading: true, Tip: tip})
	unpublished := replication.Ref{Height: 1, Hash: blocks[1].Hash()}
	e.resolved.Store(&buildTarget{unpublished, 2})
	rejectUnpooled(e, w.tx(0, 0), 2, statemachine.GrowthLimit)
	if len(r.rejected) != 1 || r.rejected[0].Err.Kind != statemachine.BadNonce ||
		r.rejected[0].DecidedOn != unpublished {
		t.Fatalf("not decided on this leader's latest block, which contains the transaction: %+v", r.rejected)
	}
	r.rejected = nil
	e.resolved.Store(&buildTarget{replication.Ref{Height: 1}, 1})
	rejectUnpooled(e, w.tx(0, 0), 2, statemachine.GrowthLimit)
	if len(r.rejected) != 1 || r.rejected[0].Err.Kind != statemachine.GrowthLimit || r.rejected[0].DecidedOn != tip {
		t.Fatalf("%d rejections: %+v", len(r.rejected), r.rejected)
	}
	r.view.Store(&replication.View{Term: 2, Leading: true, Tip: replication.Ref{Height: 1, Hash: blocks[1].Hash()}})
	rejectUnpooled(e, w.tx(0, 0), 2, statemachine.GrowthLimit)
	if len(r.rejected) != 2 || r.rejected[1].Err.Kind != statemachine.BadNonce || r.rejected[1].Err.ExpectedNonce != 1 {
		t.Errorf("a transaction that is in the chain: %+v", r.rejected)
	}
}

// TestDroppedTransactionWithUsedKey verifies that a dropped transaction gets the record of its key, unless its nonce is
// used or its signer may not act for the account.
func TestDroppedTransactionWithUsedKey(t *testing.T) {
	w, r := newChainFixture(t), newRecorder()
	states, _ := w.chained(0)
	original := w.keyedTx(0, "original", w.paymentJSON())
	b, st := w.build(states[0], original)
	e := w.engine(r, states[0], states[0], st)
	tip := replication.Ref{Height: 1, Hash: b.Hash()}
	r.view.Store(&replication.View{Term: 2, Leading: true, Tip: tip})
	retry := func(signer int, nonce uint64) *statemachine.Tx {
		tx, err := w.ex.Parse(block.SignTx(w.users[signer], fmt.Appendf(nil,
			`{"chain_id":"test","public_key":"%s","account":"%s","nonce":%d,"idempotency_key":"order","messages":[%s]}`,
			public(w.users[signer]), public(w.users[0]), nonce, w.paymentJSON())))
		if err != nil {
			t.Fatal(err)
		}
		return tx
	}
	for name, c := range map[string]struct {
		tx           *statemachine.Tx
		reason, want statemachine.ErrorKind
	}{
		"behind a gap":     {retry(0, 5), statemachine.BadNonce, statemachine.KeyUsed},
		"displaced":        {retry(0, 1), statemachine.Displaced, statemachine.KeyUsed},
		"the original":     {original, statemachine.Displaced, statemachine.BadNonce},
		"a foreign signer": {retry(1, 5), statemachine.BadNonce, statemachine.BadNonce},
	} {
		r.rejected = nil
		rejectUnpooled(e, c.tx, 2, c.reason)
		if len(r.rejected) != 1 || r.rejected[0].Err.Kind != c.want || r.rejected[0].DecidedOn != tip {
			t.Errorf("%s: got %+v, want %s", name, r.rejected, c.want)
		}
	}
}

// TestRejectionsHaveNoStacks verifies that rejections drop the stack trace of an application panic, because many of
// them may be held in memory until the takeover completes.
func TestRejectionsHaveNoStacks(t *testing.T) {
	w, r := newChainFixture(t), newRecorder()
	states, _ := w.chained(0)
	e := w.engine(r, states[0], states[0])
	e.Lead(1)
	e.resolveProposal(proposal{
		on: buildTarget{term: 1}, txs: []*statemachine.Tx{w.tx(0, 0)},
		results: []statemachine.TxResult{
			{
				Outcome: statemachine.OutcomeRejected,
				Err:     &statemachine.TxError{Kind: statemachine.Rejected, Message: "no", Stack: make([]byte, 1<<20)},
			},
		},
	})
	if len(r.rejected) != 1 || r.rejected[0].Err.Message != "no" || r.rejected[0].Err.Stack != nil {
		t.Errorf("%d rejections: %+v", len(r.rejected), r.rejected)
	}
}

// rejectUnpooled makes the engine reject a transaction that is not in the pool, as attempt 1 from node "a".
func rejectUnpooled(e *Engine, tx *statemachine.Tx, term core.Term, reason statemachine.ErrorKind) {
	e.pool.removed = append(e.pool.removed, removedTx{tx, term, []Attempt{{Node: "a", Number: 1}}, reason})
	e.RejectRemoved()
}

// TestDisplacedTransactionIsRejected verifies that a transaction that is evicted from a full pool is rejected with all
// its attempts, and that the leader no longer holds any of them (S2, T3).
func TestDisplacedTransactionIsRejected(t *testing.T) {
	w, r := newChainFixture(t), newRecorder()
	states, blocks := w.chained(0)
	cfg := w.config(r)
	cfg.Limits.MempoolTxs = 2
	e := w.engineWith(cfg, states[0], states[0])
	tip := replication.Ref{Hash: blocks[0].Hash()}
	r.view.Store(&replication.View{Term: 2, Leading: true, Tip: tip})
	e.Lead(2)
	latest := w.tx(0, 1)
	attempts := []Attempt{{Node: "a", Number: 1, Client: "heavy"}, {Node: "b", Number: 7, Client: "heavy"}}
	if err := errors.Join(e.Add(w.tx(0, 0), attempts[0], 0), e.Add(latest, attempts[0], 0),
		e.Add(latest, attempts[1], 0), e.Add(w.tx(1, 0), Attempt{Node: "a", Client: "light"}, 0)); err != nil {
		t.Fatal(err)
	}
	e.RejectRemoved()
	if len(r.rejected) != 1 {
		t.Fatalf("rejected: %+v", r.rejected)
	}
	if x := r.rejected[0]; x.Tx != latest.Hash() || x.Err.Kind != statemachine.Displaced || x.DecidedOn != tip ||
		!slices.Equal(x.Copies, attempts) || e.Holds("a", 2, x.Tx) || e.Holds("b", 2, x.Tx) {
		t.Errorf("%+v", x)
	}
}
