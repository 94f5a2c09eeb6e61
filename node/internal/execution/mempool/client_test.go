package mempool

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/internal/transport/fairshare"
)

func addFrom(t *testing.T, p *Pool, from fairshare.Client, txs ...*statemachine.Tx) (displaced []*statemachine.Tx) {
	t.Helper()
	for _, tx := range txs {
		more, err := p.Add(tx, from, 0)
		if err != nil {
			t.Fatalf("%s: %v", from, err)
		}
		displaced = append(displaced, more...)
	}
	check(t, p)
	return displaced
}

func TestHeaviestClientIsEvicted(t *testing.T) {
	b := newBlockMaker(t, 6)
	limits := settings.Default().Limits
	limits.MempoolTxs = 4
	p := New(limits, nil)
	a0, a1, a2, other := b.pay(0, 0), b.pay(0, 1), b.pay(0, 2), b.pay(1, 0)
	addFrom(t, p, "heavy", a0, other, a1, a2)
	if _, err := p.Add(b.pay(2, 0), "heavy", 0); !errors.Is(err, ErrFull) {
		t.Errorf("another account of the heaviest client: %v", err)
	}
	wantTxs(t, "taken", p.Take(2, 1<<20), a0, other)
	wantTxs(t, "the newest that is not taken", addFrom(t, p, "light", b.pay(3, 0)), a2)
	if _, err := p.Add(b.pay(3, 1), "light", 0); err != nil {
		t.Errorf("up to an equal share: %v", err)
	}
	if _, err := p.Add(b.pay(3, 2), "light", 0); !errors.Is(err, ErrFull) {
		t.Errorf("above an equal share: %v", err)
	}
}

// TestClientsShareTheWork covers a client whose transactions take 100 times as long to execute as another client's, and
// each use a separate account. Both clients must get the same execution time, and no block may exceed the
// BlockBuildTime limit.
func TestClientsShareTheWork(t *testing.T) {
	const heavyTxs, slow, quick = 100, 4 * time.Millisecond, 40 * time.Microsecond
	b := newBlockMaker(t, heavyTxs+1)
	limits := settings.Default().Limits
	p := New(limits, nil)
	for i := range heavyTxs {
		addFrom(t, p, "heavy", b.pay(1+i, 0))
	}
	var heavy, light time.Duration
	block := func() (total time.Duration) {
		taken := p.Take(1<<20, 1<<30)
		var work []time.Duration
		for _, tx := range taken {
			took, sum := slow, &heavy
			if tx.Sender() == b.pub(0) {
				took, sum = quick, &light
			}
			*sum += took
			work = append(work, took)
			if total += took; total >= limits.BlockBuildTime.Std() {
				break
			}
		}
		p.Charge(taken, work)
		for _, tx := range taken[:len(work)] {
			p.Drop(tx.Hash())
		}
		includeFirst(t, p, taken[len(work):], 0)
		check(t, p)
		return total
	}
	for range 5 { // the light client must not build up credit while it is idle
		block()
	}
	heavy = 0
	for nonce := range uint64(1500) {
		if _, err := p.Add(b.pay(0, nonce), "light", 0); err != nil {
			t.Fatal(err)
		}
	}
	if block(); light == 0 {
		t.Error("the light client is not in the next block")
	}
	for range 10 {
		if took := block(); took > limits.BlockBuildTime.Std() {
			t.Errorf("a block took %v", took)
		}
	}
	if (heavy - light).Abs() > limits.BlockBuildTime.Std() {
		t.Errorf("the heavy client got %v, the light one %v", heavy, light)
	}
}

func TestClientsAreForgotten(t *testing.T) {
	tx := newBlockMaker(t, 1).pay(0, 0)
	p := New(settings.Default().Limits, nil)
	for i := range 3 * minIdleClients {
		addFrom(t, p, fairshare.Client(fmt.Sprint(i)), tx)
		p.Drop(tx.Hash())
	}
	if len(p.clients) > minIdleClients+1 {
		t.Errorf("%d clients are remembered", len(p.clients))
	}
}

// budget is a fake growth limit that admits transactions up to the given number of bytes.
type budget int

func (b budget) Admits(bytes, held int) bool { return bytes+held <= int(b) }

func TestOthersDoNotUseUpTheGrowthInAdvance(t *testing.T) {
	b := newBlockMaker(t, 2)
	p := New(settings.Default().Limits, budget(b.pay(0, 9).Size()))
	addFrom(t, p, "heavy", b.pay(0, 9))
	if _, err := p.Add(b.pay(0, 8), "heavy", 0); !errors.Is(err, ErrGrowthLimit) {
		t.Errorf("beyond the budget: %v", err)
	}
	addFrom(t, p, "light", b.pay(1, 0))
}
