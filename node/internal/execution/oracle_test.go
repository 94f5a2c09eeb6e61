package execution

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/internal/consensus/replication"
	"github.com/baton-ha/baton/node/internal/execution/mempool"
	"github.com/baton-ha/baton/node/internal/transport/fairshare"
)

// beginLoad adds transactions from one account to the pool in term 1, and sets them aside to wait for an oracle
// response. Those with the first transaction's nonce need the response, and the rest are queued behind them.
func beginLoad(t *testing.T, p *txPool, txs ...*statemachine.Tx) {
	t.Helper()
	for _, tx := range txs {
		if err := p.add(tx, Attempt{Node: "a", Number: 1}, 0); err != nil {
			t.Fatal(err)
		}
	}
	built := proposal{on: buildTarget{term: 1}, txs: p.txs.Take(len(txs), 1<<20)}
	for _, tx := range built.txs {
		r := statemachine.TxResult{Outcome: statemachine.OutcomeNonceTooHigh}
		if tx.Nonce() == txs[0].Nonce() {
			r = statemachine.TxResult{Outcome: statemachine.OutcomeLoading, Request: "r"}
		}
		built.results = append(built.results, r)
	}
	if begin := p.park(&built); len(begin) != 1 || len(built.txs) > 0 {
		t.Fatalf("%d loads begin, and %d transactions are not set aside", len(begin), len(built.txs))
	}
}

// TestLoadsDoNotFillThePool verifies that transactions that are waiting for oracle responses leave room in the pool for
// other clients.
func TestLoadsDoNotFillThePool(t *testing.T) {
	w := newChainFixture(t)
	limits := settings.Default().Limits
	limits.MempoolTxs = 14
	limits.BlockTxs = 4
	p := newTxPool(limits, nil)
	p.resetForTerm(1)
	for range 2 { // the second round shows that the responses freed all slots
		var first []*statemachine.Tx
		for user, want := range []int{1 + limits.BlockTxs, limits.MempoolTxs/2 - (1 + limits.BlockTxs)} {
			var txs []*statemachine.Tx
			for nonce := range uint64(7) {
				txs = append(txs, w.tx(user, nonce))
			}
			beginLoad(t, p, txs...)
			first = append(first, txs[0])
			held := slices.IndexFunc(txs, func(tx *statemachine.Tx) bool { return !p.holds("a", 1, tx.Hash()) })
			if held != want {
				t.Fatalf("account %d: the first transaction that was dropped is %d, want %d", user, held, want)
			}
		}
		for _, tx := range first {
			if err := p.onOracleResponse(1, tx, statemachine.OracleResponse{Request: "r"}); err != nil {
				t.Fatal(err)
			}
		}
		includeAll(p)
	}
}

// includeAll empties the pool as if a block had included every transaction.
func includeAll(p *txPool) {
	txs := p.txs.Take(p.txs.Len(), 1<<20)
	p.resolve(1, txs, slices.Repeat([]statemachine.TxResult{{Outcome: statemachine.OutcomeIncluded}}, len(txs)),
		replication.Ref{})
}

// TestLoadKeepsNoRival verifies that the pool drops a transaction with the same nonce as a transaction that is waiting
// for an oracle response. Otherwise, all such rivals would be executed again after every failed fetch.
func TestLoadKeepsNoRival(t *testing.T) {
	w := newChainFixture(t)
	p := newTxPool(settings.Default().Limits, nil)
	p.resetForTerm(1)
	first := w.tx(0, 0)
	rival, err := w.ex.Parse(block.SignTx(w.users[0], append(slices.Clone(first.Raw().Payload), ' ')))
	if err != nil {
		t.Fatal(err)
	}
	beginLoad(t, p, first, rival)
	if !p.holds("a", 1, first.Hash()) || p.holds("a", 1, rival.Hash()) {
		t.Error("the pool does not hold exactly the first transaction")
	}
}

// TestOracleResponsesAreBounded verifies that a small transaction cannot use a large oracle response to bypass the
// pool's size limit or the chain's growth limit.
func TestOracleResponsesAreBounded(t *testing.T) {
	w := newChainFixture(t)
	large := statemachine.OracleResponse{Request: "r", Data: make([]byte, chain.MaxResponseBytes)}
	room := responsesSize(large) * 3 / 2
	for _, want := range []error{mempool.ErrFull, mempool.ErrGrowthLimit} {
		limits := settings.Default().Limits
		var limiter mempool.Limiter
		if errors.Is(want, mempool.ErrFull) {
			limits.MempoolBytes = room
		} else {
			limiter.Set(time.Now(), 1, room)
		}
		p := newTxPool(limits, growthAdapter{&limiter})
		p.resetForTerm(1)
		for user, want := range []error{nil, want} {
			tx := w.tx(user, 0)
			beginLoad(t, p, tx)
			err := p.onOracleResponse(1, tx, large)
			if got := p.responses[tx.Hash()][0]; !errors.Is(err, want) || got.Failed != (want != nil) {
				t.Errorf("answer %d: %v, want %v; failed: %t", user, err, want, got.Failed)
			}
			p.txs.Take(1, 1<<20) // a block is being built
		}
		for user := range 2 {
			p.forget(w.tx(user, 0).Hash())
		}
		if p.responseBytes != 0 {
			t.Errorf("%d bytes of answers are left", p.responseBytes)
		}
	}
}

// TestLoadsOfOneClientLeaveRoom verifies that one client cannot fill the pool with oracle requests by using many
// accounts. Other clients must still be able to submit transactions that need an oracle response.
func TestLoadsOfOneClientLeaveRoom(t *testing.T) {
	w := newChainFixture(t)
	limits := settings.Default().Limits
	limits.MempoolTxs = 4
	p := newTxPool(limits, nil)
	p.resetForTerm(1)
	started := 0
	for user, client := range []fairshare.Client{"heavy", "heavy", "heavy", "light"} {
		tx := w.tx(user, 0)
		if err := p.add(tx, Attempt{Node: "a", Client: client}, 0); err != nil {
			t.Fatal(err)
		}
		started += len(p.park(&proposal{
			on: buildTarget{term: 1}, txs: p.txs.Take(1, 1<<20), results: []statemachine.TxResult{{Outcome: statemachine.OutcomeLoading}},
		}))
		if p.holds("a", 1, tx.Hash()) != (user != 2) {
			t.Errorf("the load of user %d: %v", user, p.parked)
		}
	}
	if started != 3 {
		t.Errorf("%d loads", started)
	}
}
