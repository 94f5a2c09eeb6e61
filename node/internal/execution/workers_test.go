package execution

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-ha/baton/blockstore/parallel"
	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/internal/execution/mempool"
	"github.com/baton-ha/baton/node/internal/statemachine"
	"github.com/baton-ha/baton/node/internal/transport/fairshare"
)

// Preloading counts towards the block's time, stops when it has used half of that time, and is added to the work of the
// candidates that caused it.
func TestMeterCountsPreloading(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const ms = time.Millisecond
		m := newWorkMeter(10*ms, 4)
		m.Begin()
		for _, candidate := range []int{0, 1, 1, 2} {
			m.Preload(candidate, func() { <-time.After(2 * ms) })
		}
		m.EndPreload()
		var full []bool
		for candidate := range 2 {
			m.Begin()
			<-time.After(3 * ms)
			full = append(full, m.End(candidate))
		}
		if !slices.Equal(full, []bool{false, true}) || !slices.Equal(m.work, []time.Duration{5 * ms, 7 * ms}) {
			t.Errorf("the block is full: %v; work: %v", full, m.work)
		}
		if took := m.preload[2].Load(); took != 0 {
			t.Errorf("preloaded for another %d ns after half of the block's time", took)
		}
	})
}

// A client pays for preloading even if the block is closed before its transaction is tried.
func TestUntriedTransactionsPayForPreloading(t *testing.T) {
	w := newChainFixture(t)
	pool := mempool.New(settings.Default().Limits, nil)
	heavy, light := w.tx(0, 0), w.tx(1, 0)
	add := func(tx *statemachine.Tx, from fairshare.Client) {
		if _, err := pool.Add(tx, from, 0); err != nil {
			t.Fatal(err)
		}
	}
	add(heavy, "heavy")
	taken := pool.Take(1, 1<<20)
	m := newWorkMeter(time.Second, 1)
	m.preload[0].Store(int64(time.Millisecond))
	m.charge(pool, taken)
	pool.Return(taken)
	add(light, "light")
	if next := pool.Take(1, 1<<20); next[0] != light {
		t.Error("the client that caused the preloading is served first again")
	}
}

// While a larger block is in flight, the leader builds the next block only if it has cores to spare and enough bytes
// are ready.
func TestEarlyBuildNeedsCoresAndBytes(t *testing.T) {
	w := newChainFixture(t)
	const minPart = 1 // two workers need 2 KiB
	enough := 2<<10/w.tx(0, 0).Size() + 1
	for _, c := range []struct {
		workers, txs int
		want         time.Duration
	}{
		{minEarlyWorkers, enough, 0},
		{minEarlyWorkers, enough - 1, untilSignal},
		{minEarlyWorkers - 1, enough, untilSignal},
	} {
		w.ex.SetWorkers(parallel.Workers{Count: c.workers, MinPart: minPart})
		e := &Engine{cfg: Config{Sections: settings.Default(), Executor: w.ex}}
		e.pool = newTxPool(e.cfg.Limits, nil)
		e.inflight.add(proposal{block: blockOf(1, 100)}, time.Now())
		for nonce := range c.txs {
			if err := e.Add(w.tx(0, uint64(nonce)), Attempt{}, 0); err != nil {
				t.Fatal(err)
			}
		}
		if got := e.buildDelay(); got != c.want {
			t.Errorf("%+v: the delay is %v", c, got)
		}
	}
}
