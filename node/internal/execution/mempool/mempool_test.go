package mempool

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/chain/statemachine"
)

func TestTakeIsInNonceOrder(t *testing.T) {
	b := newBlockMaker(t, 3)
	p := New(settings.Default().Limits, nil)
	a0, a1, a2, b0, b1, c0 := b.pay(0, 0), b.pay(0, 1), b.pay(0, 2), b.pay(1, 0), b.pay(1, 1), b.pay(2, 0)
	add(t, p, 0, a2, a0, a1, b1, b0, c0)
	if p.Len() != 6 || p.Bytes() != a0.Size()+a1.Size()+a2.Size()+b0.Size()+b1.Size()+c0.Size() {
		t.Errorf("%d transactions, %d bytes", p.Len(), p.Bytes())
	}
	wantTxs(t, "first", p.Take(4, 1<<20), a0, a1, a2, b0)
	wantTxs(t, "rest", p.Take(4, 1<<20), b1, c0)
	wantTxs(t, "nothing left", p.Take(4, 1<<20))
	if p.Len() != 0 || p.Bytes() != 0 {
		t.Errorf("%d transactions, %d bytes", p.Len(), p.Bytes())
	}
	check(t, p)
}

func TestTakeRespectsByteLimit(t *testing.T) {
	b := newBlockMaker(t, 3)
	p := New(settings.Default().Limits, nil)
	small, large, other := b.pay(0, 0), b.tx(1, 0, 1, 5000), b.pay(2, 0)
	add(t, p, 0, small, large, other)
	wantTxs(t, "up to the large one", p.Take(10, small.Size()+large.Size()-1), small)
	wantTxs(t, "the first whatever its size", p.Take(10, 10), large)
	wantTxs(t, "rest", p.Take(10, other.Size()), other)
}

func TestAddErrors(t *testing.T) {
	b := newBlockMaker(t, 2)
	limits := settings.Default().Limits
	limits.MempoolTxs = 3
	p := New(limits, nil)
	txs := []*statemachine.Tx{b.pay(0, 0), b.pay(0, 1), b.pay(0, 2), b.pay(1, 0)}
	add(t, p, 0, txs[:3]...)
	if _, err := p.Add(txs[1], "", 0); !errors.Is(err, ErrDuplicate) {
		t.Errorf("again: %v", err)
	}
	if _, err := p.Add(txs[3], "", 0); !errors.Is(err, ErrFull) {
		t.Errorf("one more: %v", err)
	}
	taken := p.Take(2, 1<<20)
	if _, err := p.Add(taken[0], "", 0); !errors.Is(err, ErrDuplicate) {
		t.Errorf("what is taken: %v", err)
	}
	if _, err := p.Add(txs[3], "", 0); !errors.Is(err, ErrFull) {
		t.Errorf("what is taken must count: %v", err)
	}
	if !p.Drop(taken[0].Hash()) || p.Drop(taken[0].Hash()) {
		t.Error("drop of what is taken")
	}
	add(t, p, 0, txs[3])

	limits = settings.Default().Limits
	limits.MempoolBytes = txs[0].Size() + txs[1].Size()
	p = New(limits, nil)
	add(t, p, 0, txs[0], txs[1])
	if _, err := p.Add(txs[2], "", 0); !errors.Is(err, ErrFull) {
		t.Errorf("too many bytes: %v", err)
	}
}

func TestFutureNonceWaitsForGap(t *testing.T) {
	b := newBlockMaker(t, 2)
	p := New(settings.Default().Limits, nil)
	n := make([]*statemachine.Tx, 8)
	for i := range n {
		n[i] = b.pay(0, uint64(i))
	}
	add(t, p, 0, n[2], n[3], n[6])
	taken, results, over := b.build(p, 0)
	if len(taken) != 3 || len(over) != 0 || p.Len() != 3 {
		t.Fatalf("taken %s, over %s", describe(taken), describe(over))
	}
	for _, v := range results {
		if v.Outcome != statemachine.OutcomeNonceTooHigh {
			t.Fatalf("%+v", results)
		}
	}
	wantTxs(t, "nothing that can help has happened", p.Take(10, 1<<20))
	add(t, p, 0, n[7]) // queued behind a waiting transaction, so it is not tried
	wantTxs(t, "one behind a gap", p.Take(10, 1<<20))

	add(t, p, 0, n[0]) // included, but the gap is still open
	taken, _, _ = b.build(p, 0)
	wantTxs(t, "the first", taken, n[0])
	wantTxs(t, "2 waits for 1", p.Take(10, 1<<20))

	add(t, p, 0, n[1])
	taken, results, _ = b.build(p, 0)
	wantTxs(t, "the run behind the gap goes along", taken, n[1], n[2], n[3])
	for i, v := range results {
		if v.Outcome != statemachine.OutcomeIncluded || v.Index != i {
			t.Errorf("%+v", results)
		}
	}
	if p.Len() != 2 {
		t.Errorf("%d left", p.Len())
	}
	p.advance(b.pub(0), 6) // 4 and 5 arrived in another block
	wantTxs(t, "advanced", p.Take(10, 1<<20), n[6], n[7])
}

func TestIncludedNonceReleasesWaiting(t *testing.T) {
	b := newBlockMaker(t, 1)
	p := New(settings.Default().Limits, nil)
	n0, n1, n2 := b.pay(0, 0), b.pay(0, 1), b.pay(0, 2)
	add(t, p, 0, n1)
	b.build(p, 0)
	add(t, p, 0, n0)
	first := p.Take(1, 1<<20)
	wantTxs(t, "first", first, n0)
	p.Return(first)
	wantTxs(t, "both", p.Take(9, 1<<20), n0, n1)
	p.Return([]*statemachine.Tx{n0, n1})

	// Nonce 1 is found to be too high, and then nonce 0 is taken on its own.
	p = New(settings.Default().Limits, nil)
	add(t, p, 0, n1)
	early := p.Take(9, 1<<20)
	add(t, p, 0, n2)
	p.Resolve(early, []statemachine.TxResult{{Outcome: statemachine.OutcomeNonceTooHigh}})
	check(t, p)
	wantTxs(t, "2 waits behind 1", p.Take(9, 1<<20))
	add(t, p, 0, n0)
	wantTxs(t, "only the first", p.Take(1, 1<<20), n0)
	p.Resolve([]*statemachine.Tx{n0}, []statemachine.TxResult{{Outcome: statemachine.OutcomeIncluded}})
	check(t, p)
	wantTxs(t, "the rest", p.Take(9, 1<<20), n1, n2)
}

// TestGapFilledBetweenTakeAndResolve verifies that a transaction whose nonce was too high is retried if the preceding
// nonce arrived between Take and Resolve.
func TestGapFilledBetweenTakeAndResolve(t *testing.T) {
	b := newBlockMaker(t, 1)
	p := New(settings.Default().Limits, nil)
	n0, n1, n2 := b.pay(0, 0), b.pay(0, 1), b.pay(0, 2)
	add(t, p, 0, n1, n2)
	taken := p.Take(9, 1<<20)
	_, _, results, err := b.exec.Build(b.state, statemachine.BuildSpec{}, taken)
	if err != nil {
		t.Fatal(err)
	}
	add(t, p, 0, n0)
	p.Resolve(taken, results)
	check(t, p)
	again, results, _ := b.build(p, 0)
	wantTxs(t, "all", again, n0, n1, n2)
	for _, v := range results {
		if v.Outcome != statemachine.OutcomeIncluded {
			t.Errorf("%+v", v)
		}
	}
}

// TestOverlappingTakes covers two blocks that are in progress at once, where the later nonce is resolved first.
func TestOverlappingTakes(t *testing.T) {
	b := newBlockMaker(t, 1)
	p := New(settings.Default().Limits, nil)
	n0, n1, n2 := b.pay(0, 0), b.pay(0, 1), b.pay(0, 2)
	add(t, p, 0, n0, n1)
	first, second := p.Take(1, 1<<20), p.Take(1, 1<<20)
	p.Resolve(second, []statemachine.TxResult{{Outcome: statemachine.OutcomeNonceTooHigh}})
	add(t, p, 0, n2)
	wantTxs(t, "1 waits for 0, and 2 behind it", p.Take(9, 1<<20))
	p.Resolve(first, []statemachine.TxResult{{Outcome: statemachine.OutcomeIncluded}})
	check(t, p)
	wantTxs(t, "0 is included", p.Take(9, 1<<20), n1, n2)
}

func TestBlockFullComesFirstNextTime(t *testing.T) {
	b := newBlockMaker(t, 4)
	p := New(settings.Default().Limits, nil)
	a0, a1, b0, c0, d0 := b.pay(0, 0), b.pay(0, 1), b.pay(1, 0), b.pay(2, 0), b.pay(3, 0)
	add(t, p, 0, a0, b0, c0, a1)
	taken := p.Take(9, 1<<20)
	wantTxs(t, "taken", taken, a0, b0, c0, a1)
	add(t, p, 0, d0)
	_, _, results, err := b.exec.Build(b.state, statemachine.BuildSpec{MaxTxs: 1}, taken)
	if err != nil {
		t.Fatal(err)
	}
	if over := p.Resolve(taken, results); len(over) != 0 {
		t.Errorf("over %s", describe(over))
	}
	check(t, p)
	select {
	case <-p.Ready():
	default:
		t.Error("no signal for transactions that did not fit")
	}
	wantTxs(t, "again", p.Take(9, 1<<20), b0, c0, a1, d0)
}

func TestReturnKeepsOrder(t *testing.T) {
	b := newBlockMaker(t, 3)
	p := New(settings.Default().Limits, nil)
	a0, a1, b0, c0 := b.pay(0, 0), b.pay(0, 1), b.pay(1, 0), b.pay(2, 0)
	add(t, p, 0, a0, b0, a1)
	taken := p.Take(2, 1<<20)
	add(t, p, 0, c0)
	p.Return(taken)
	p.Return(taken) // a second time has no effect
	check(t, p)
	wantTxs(t, "all", p.Take(9, 1<<20), a0, b0, a1, c0)
}

func TestTooManyAhead(t *testing.T) {
	b := newBlockMaker(t, 1)
	limits := settings.Default().Limits
	limits.AheadTxs = 3
	p := New(limits, nil)
	n := make([]*statemachine.Tx, 12)
	for i := range n {
		n[i] = b.pay(0, uint64(i))
	}
	add(t, p, 0, n[1], n[2], n[3], n[5], n[6]) // the pool does not know yet that their nonces are too high
	_, _, over := b.build(p, 0)
	if len(over) != 2 || !slices.Contains(over, n[5]) || !slices.Contains(over, n[6]) {
		t.Fatalf("over %s", describe(over))
	}
	if _, err := p.Add(n[7], "", 0); !errors.Is(err, ErrTooManyAhead) {
		t.Errorf("a fourth: %v", err)
	}
	add(t, p, 0, n[0])
	taken, _, _ := b.build(p, 0)
	wantTxs(t, "the gap is filled", taken, n[0], n[1], n[2], n[3])
	add(t, p, 0, n[4:]...) // no limit without a gap
	if taken, _, _ := b.build(p, 0); len(taken) != 8 {
		t.Errorf("taken %s", describe(taken))
	}
	if p.Len() != 0 {
		t.Errorf("%d left", p.Len())
	}
}

func TestExpire(t *testing.T) {
	b := newBlockMaker(t, 3)
	p := New(settings.Default().Limits, nil)
	const s = time.Second
	if _, ok := p.NextExpiry(); ok {
		t.Error("an empty pool expires")
	}
	a5, a6, b5, c0 := b.pay(0, 5), b.pay(0, 6), b.pay(1, 5), b.pay(2, 0)
	add(t, p, 1*s, a5)
	add(t, p, 2*s, b5)
	b.build(p, 0)
	add(t, p, 3*s, a6)
	add(t, p, 0, c0) // ready transactions never expire
	if at, ok := p.NextExpiry(); !ok || at != 3*s {
		t.Errorf("next expiry %v", at)
	}
	wantTxs(t, "too early", p.Expire(3*s-1))
	wantTxs(t, "first", p.Expire(3*s), a5)
	check(t, p)
	wantTxs(t, "rest", p.Expire(60*s), b5, a6)
	check(t, p)
	if p.Len() != 1 {
		t.Errorf("%d left", p.Len())
	}
	add(t, p, 60*s, a5) // can be added again
}

// TestRetryKeepsFirstArrival verifies that a transaction's expiry is measured from its arrival, however often it is
// retried.
func TestRetryKeepsFirstArrival(t *testing.T) {
	b := newBlockMaker(t, 1)
	p := New(settings.Default().Limits, nil)
	n2, n3 := b.pay(0, 2), b.pay(0, 3)
	add(t, p, time.Second, n3)
	b.build(p, 0)
	add(t, p, 2*time.Second, n2) // makes 3 ready, and its nonce is too high again
	if taken, _, _ := b.build(p, 0); len(taken) != 2 {
		t.Fatalf("taken %s", describe(taken))
	}
	wantTxs(t, "3 came first", p.Expire(3*time.Second), n3)
	wantTxs(t, "then 2", p.Expire(4*time.Second), n2)
}

func TestConflictingNonces(t *testing.T) {
	b := newBlockMaker(t, 1)
	p := New(settings.Default().Limits, nil)
	first, second, next := b.tx(0, 1, 1, 0), b.tx(0, 1, 2, 0), b.pay(0, 2)
	add(t, p, 0, first, second, next)
	b.build(p, 0)
	add(t, p, 0, b.pay(0, 0))
	taken, results, _ := b.build(p, 0)
	if len(taken) != 4 || taken[1] != first || taken[2] != second {
		t.Fatalf("taken %s", describe(taken))
	}
	var kinds []statemachine.TxOutcome
	for _, v := range results {
		kinds = append(kinds, v.Outcome)
	}
	in := statemachine.OutcomeIncluded
	if !slices.Equal(kinds, []statemachine.TxOutcome{in, in, statemachine.OutcomeNonceTooLow, in}) || p.Len() != 0 {
		t.Errorf("results %v, %d left", kinds, p.Len())
	}
}

func TestClear(t *testing.T) {
	b := newBlockMaker(t, 3)
	p := New(settings.Default().Limits, nil)
	ahead, a0, b0, c0 := b.pay(1, 7), b.pay(0, 0), b.pay(1, 0), b.pay(2, 0)
	add(t, p, 0, ahead)
	b.build(p, 0)
	add(t, p, 0, a0, b0, c0)
	taken := p.Take(1, 1<<20)
	p.Clear()
	check(t, p)
	if p.Len() != 0 || p.Bytes() != 0 {
		t.Errorf("%d, %d bytes left", p.Len(), p.Bytes())
	}
	if _, ok := p.NextExpiry(); ok {
		t.Error("something still waits")
	}
	p.Return(taken)
	wantTxs(t, "not kept", p.Resolve(taken, []statemachine.TxResult{{Outcome: statemachine.OutcomeBlockFull}}),
		taken...)
	check(t, p)
	add(t, p, 0, a0, ahead) // as when the node becomes the leader again
	wantTxs(t, "after", p.Take(9, 1<<20), a0, ahead)
}

// TestResolveDeletesReturned verifies that Resolve deletes a transaction that has been returned to the pool. That
// happens when a block from an earlier term is refused while a newer block includes the same transactions.
func TestResolveDeletesReturned(t *testing.T) {
	b := newBlockMaker(t, 1)
	for _, kind := range []statemachine.TxOutcome{
		statemachine.OutcomeIncluded, statemachine.OutcomeRejected, statemachine.OutcomeNonceTooLow,
	} {
		p := New(settings.Default().Limits, nil)
		add(t, p, 0, b.pay(0, 0))
		taken := p.Take(1, 1<<20)
		p.Return(taken)
		p.Resolve(taken, []statemachine.TxResult{{Outcome: kind}})
		check(t, p)
		if again := p.Take(1, 1<<20); len(again) > 0 {
			t.Errorf("result %d: the transaction is tried again", kind)
		}
	}
}

func TestDrop(t *testing.T) {
	b := newBlockMaker(t, 1)
	p := New(settings.Default().Limits, nil)
	n0, n1, n5 := b.pay(0, 0), b.pay(0, 1), b.pay(0, 5)
	add(t, p, 0, n5)
	b.build(p, 0)
	add(t, p, 0, n0, n1)
	if !p.Drop(n5.Hash()) || !p.Drop(n0.Hash()) || p.Drop(b.pay(0, 9).Hash()) {
		t.Error("drop")
	}
	check(t, p)
	wantTxs(t, "left", p.Take(9, 1<<20), n1)
}

func TestReadyLen(t *testing.T) {
	b := newBlockMaker(t, 2)
	p := New(settings.Default().Limits, nil)
	want := func(n int) {
		t.Helper()
		if got := p.ReadyLen(); got != n {
			t.Errorf("%d can be taken, want %d", got, n)
		}
	}
	want(0)
	for _, tx := range []*statemachine.Tx{b.pay(0, 0), b.pay(0, 1), b.pay(1, 5)} {
		if _, err := p.Add(tx, "", 0); err != nil {
			t.Fatal(err)
		}
	}
	want(3) // the pool does not know yet that the last nonce is too high
	b.build(p, 0)
	want(0)
	if p.Len() != 1 {
		t.Errorf("%d are held, want the one that waits", p.Len())
	}
	if _, err := p.Add(b.pay(0, 2), "", 0); err != nil {
		t.Fatal(err)
	}
	want(1)
	taken := p.Take(1, 1<<20)
	want(0)
	p.Return(taken)
	want(1)
}

func TestDropDependents(t *testing.T) {
	b := newBlockMaker(t, 2)
	p := New(settings.Default().Limits, nil)
	rejected, rival := b.pay(0, 1), b.tx(0, 1, 2, 0)
	lower, ready, waiting, otherAccount := b.pay(0, 0), b.pay(0, 2), b.pay(0, 5), b.pay(1, 2)
	add(t, p, 0, waiting)
	b.build(p, 0)
	add(t, p, 0, lower, rival, ready, otherAccount)
	wantTxs(t, "dropped although a rival can use the nonce", p.DropDependents(rejected))
	p.Drop(rival.Hash())
	wantTxs(t, "dropped", p.DropDependents(rejected), ready, waiting)
	check(t, p)
	wantTxs(t, "left", p.Take(10, 1<<20), lower, otherAccount)
}

// TestFirstArrival verifies that only the transactions in the block count, and not an older one that was left out.
func TestFirstArrival(t *testing.T) {
	b, p := newBlockMaker(t, 3), New(settings.Default().Limits, nil)
	add(t, p, 1*time.Second, b.pay(0, 5)) // its nonce is too high
	add(t, p, 2*time.Second, b.pay(1, 0))
	add(t, p, 3*time.Second, b.pay(2, 0))
	txs := p.Take(1<<20, 1<<30)
	_, _, results, err := b.exec.Build(b.state, statemachine.BuildSpec{}, txs)
	if err != nil {
		t.Fatal(err)
	}
	if got := p.FirstArrival(txs, results, time.Minute); got != 2*time.Second {
		t.Errorf("the first arrival is %v, want 2s", got)
	}
	p.Clear()
	if got := p.FirstArrival(txs, results, time.Minute); got != time.Minute {
		t.Errorf("the first arrival in an empty pool is %v, want the limit", got)
	}
}
