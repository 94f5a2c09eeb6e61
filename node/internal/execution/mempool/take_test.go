package mempool

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/internal/transport/fairshare"
)

// includeFirst resolves taken transactions as if the block had been closed after the first n.
func includeFirst(t *testing.T, p *Pool, taken []*statemachine.Tx, n int) {
	t.Helper()
	results := slices.Repeat([]statemachine.TxResult{{Outcome: statemachine.OutcomeBlockFull}}, len(taken))
	for i := range n {
		results[i].Outcome = statemachine.OutcomeIncluded
	}
	p.Resolve(taken, results)
	check(t, p)
}

// arrivalOrder is the reference for the order of a block: it repeatedly picks the earliest arrival that has no lower
// nonce of its account left.
func arrivalOrder(arrived []*statemachine.Tx) (ordered []*statemachine.Tx) {
	for rest := slices.Clone(arrived); len(rest) > 0; {
		i := slices.IndexFunc(rest, func(tx *statemachine.Tx) bool {
			return !slices.ContainsFunc(rest, func(other *statemachine.Tx) bool {
				return other.Sender() == tx.Sender() && other.Nonce() < tx.Nonce()
			})
		})
		ordered = append(ordered, rest[i])
		rest = slices.Delete(rest, i, i+1)
	}
	return ordered
}

func TestArrivalOrder(t *testing.T) {
	const accounts, nonces, clients = 6, 8, 3
	b := newBlockMaker(t, accounts)
	var txs []*statemachine.Tx
	for i := range accounts * nonces {
		txs = append(txs, b.pay(i%accounts, uint64(i/accounts)))
	}
	for seed := range uint64(20) {
		r := rand.New(rand.NewPCG(seed, 0))
		r.Shuffle(len(txs), func(i, j int) { txs[i], txs[j] = txs[j], txs[i] })

		p := New(settings.Default().Limits, nil)
		for _, tx := range txs {
			addFrom(t, p, fairshare.Client(fmt.Sprint(r.IntN(clients))), tx)
		}
		wantTxs(t, fmt.Sprintf("seed %d, without a backlog", seed), p.Take(len(txs), 1<<20), arrivalOrder(txs)...)

		p = New(settings.Default().Limits, nil)
		addFrom(t, p, "only", txs...)
		var included []*statemachine.Tx
		for p.Len() > 0 {
			taken := p.Take(1+r.IntN(9), 1<<20)
			n := 1 + r.IntN(len(taken))
			includeFirst(t, p, taken, n)
			included = append(included, taken[:n]...)
		}
		wantTxs(t, fmt.Sprintf("seed %d, one client with a backlog", seed), included, arrivalOrder(txs)...)
	}
}

func TestBacklogSelectsFairOrder(t *testing.T) {
	b := newBlockMaker(t, 2)
	for name, firstBlock := range map[string]func(t *testing.T, p *Pool){
		"too many":     func(t *testing.T, p *Pool) { t.Helper(); includeFirst(t, p, p.Take(1, 1<<20), 1) },
		"too large":    func(t *testing.T, p *Pool) { t.Helper(); includeFirst(t, p, p.Take(9, 1), 1) },
		"closed early": func(t *testing.T, p *Pool) { t.Helper(); includeFirst(t, p, p.Take(9, 1<<20), 1) },
		"postponed": func(t *testing.T, p *Pool) {
			t.Helper()
			taken := p.Take(9, 1<<20)
			p.Postpone(taken[1:])
			includeFirst(t, p, taken[:1], 1)
		},
	} {
		t.Run(name, func(t *testing.T) {
			p := New(settings.Default().Limits, nil)
			a1, a2, b0 := b.pay(0, 1), b.pay(0, 2), b.pay(1, 0)
			addFrom(t, p, "maker", b.pay(0, 0), a1, a2)
			firstBlock(t, p)
			addFrom(t, p, "taker", b0)
			taken := p.Take(9, 1<<20)
			wantTxs(t, "the block after the backlog", taken, a1, b0, a2)
			includeFirst(t, p, taken, len(taken))

			a3, a4, b1 := b.pay(0, 3), b.pay(0, 4), b.pay(1, 1)
			addFrom(t, p, "maker", a3, a4)
			addFrom(t, p, "taker", b1)
			wantTxs(t, "once the backlog is gone", p.Take(9, 1<<20), a3, a4, b1)
		})
	}
}

// A client whose quick transaction follows slow transactions of many new clients goes first in the fair order, also if
// a block has skipped it.
func TestQuickClientOvertakesSlowNewClients(t *testing.T) {
	const strangers, slow, quick = 20, 10 * time.Millisecond, 50 * time.Microsecond
	b := newBlockMaker(t, 1+strangers)
	p := New(settings.Default().Limits, nil)
	build := func(work time.Duration) *statemachine.Tx {
		taken := p.Take(99, 1<<20)
		p.Charge(taken, []time.Duration{work})
		includeFirst(t, p, taken, 1)
		return taken[0]
	}
	addFrom(t, p, "known", b.pay(0, 0))
	build(quick)
	for i := range strangers {
		addFrom(t, p, fairshare.Client(fmt.Sprint(i)), b.pay(1+i, 0))
	}
	late := b.pay(0, 1)
	addFrom(t, p, "known", late)
	build(slow)
	if got := build(quick); got != late {
		t.Errorf("the second block starts with %s, want the known client", describe([]*statemachine.Tx{got}))
	}
}

func TestTransactionsBehindParkedOneTakeNoPlace(t *testing.T) {
	b := newBlockMaker(t, 3)
	p := New(settings.Default().Limits, nil)
	a0, a1, a2, b0, b1, c0 := b.pay(0, 0), b.pay(0, 1), b.pay(0, 2), b.pay(1, 0), b.pay(1, 1), b.pay(2, 0)
	addFrom(t, p, "maker", a0)
	p.Park(p.Take(1, 1<<20)[0])
	addFrom(t, p, "maker", a1, a2, b0, b1)
	taken := p.Take(2, 1<<20)
	wantTxs(t, "while it is parked", taken, b0, b1)

	p.Return(append(taken, a0))
	addFrom(t, p, "taker", c0)
	wantTxs(t, "after the response, without a backlog", p.Take(5, 1<<20), a0, a1, b0, b1, c0)
	check(t, p)
}

func TestSkippedTransactionBehindParkedOneIsNoBacklog(t *testing.T) {
	b := newBlockMaker(t, 3)
	p := New(settings.Default().Limits, nil)
	a0, a1, b0, b1, c0 := b.pay(0, 0), b.pay(0, 1), b.pay(1, 0), b.pay(1, 1), b.pay(2, 0)
	addFrom(t, p, "maker", a0, a1)
	p.Park(p.Take(1, 1<<20)[0])
	includeFirst(t, p, p.Take(9, 1<<20), 0)
	addFrom(t, p, "maker", b0, b1)
	addFrom(t, p, "taker", c0)
	taken := p.Take(9, 1<<20)
	wantTxs(t, "the next block", taken, a1, b0, b1, c0)

	includeFirst(t, p, append(taken, a0), len(taken)+1)
	if len(p.stalled) > 0 {
		t.Error("the account is still stalled after its parked transaction was included")
	}
}
