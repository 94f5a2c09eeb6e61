package execution

import (
	"errors"
	"testing"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/storetest"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/internal/consensus/replication"
)

// ledgerWith returns the ledger with a different handler for transfers.
func ledgerWith(transfer func(*chain.Context, chain.Transfer) error) chain.App {
	app := chain.Ledger()
	app.Handlers = chain.Handlers{chain.On("transfer", transfer)}
	return app
}

// executeTransfer is the ledger's own handler for transfers.
func executeTransfer(ctx *chain.Context, t chain.Transfer) error {
	return ctx.Transfer(ctx.Sender(), t.To, t.Asset, t.Amount)
}

// eventApp returns a ledger that emits an event for each payment.
func eventApp() chain.App {
	return ledgerWith(func(ctx *chain.Context, t chain.Transfer) error {
		return errors.Join(executeTransfer(ctx, t), ctx.Emit("paid", nil))
	})
}

// TestEventsOfFinalBlocks verifies that the events of final blocks can be read from memory and from the store.
func TestEventsOfFinalBlocks(t *testing.T) {
	w := newChainFixture(t)
	w.ex = w.executor(w.genesis, eventApp())
	states, blocks := w.chained(3)
	w.storeGenesis()
	w.commit(blocks[1:]...)
	e := w.engine(newRecorder(), states[0], states...)
	for h, b := range blocks[1:] {
		if err := e.finalizer.finalize(t.Context(),
			finalTask{ref: replication.Ref{Height: block.Height(h + 1), Hash: b.Hash()}, block: b}); err != nil {
			t.Fatal(err)
		}
	}
	check := func(name string, f *FinalChain) {
		t.Helper()
		for h := block.Height(1); h <= 3; h++ {
			if got, err := f.Events(h); err != nil || got == nil || got.Hash() != states[h].Events().Hash() {
				t.Errorf("%s: block %d: %+v %v", name, h, got, err)
			}
		}
		if _, err := f.Events(4); !errors.Is(err, blockstore.ErrNotFinal) {
			t.Errorf("%s: above the newest block: %v", name, err)
		}
	}
	check("in memory", e.final)

	cfg := w.config(newRecorder())
	if _, err := w.restart(&cfg); err != nil {
		t.Fatal(err)
	}
	check("stored", NewFinalChain(w.store, blocks[0], states[3]))
}

// A recovery appends the blocks above the latest final block without their results. The next start must store their
// events, because the store refuses to make a block final without them.
func TestRestartStoresEventsOfAdoptedBlocks(t *testing.T) {
	w := newChainFixture(t)
	states, blocks := w.chained(2)
	w.storeGenesis()
	storetest.Write(t, w.store, blockstore.Batch{Append: blocks[1:]})
	if got, err := w.store.Events(2); !blockstore.IsCorruption(err) {
		t.Fatalf("before the restart: %+v, %v", got, err)
	}
	cfg := w.config(newRecorder())
	if _, err := Restore(cfg); err != nil {
		t.Fatal(err)
	}
	storetest.Write(t, w.store, blockstore.Batch{Commit: &blockstore.Commit{Height: 2, Hash: blocks[2].Hash()}})
	for h := block.Height(1); h <= 2; h++ {
		w.sign(blocks[h])
		if f, err := w.store.Final(h); err != nil || f.Events.Hash() != states[h].Events().Hash() {
			t.Errorf("block %d: %+v, %v", h, f.Events, err)
		}
	}
}

// TestCacheCountsEvents verifies that the cache of final blocks serves the events of an installed block, and counts
// events towards its size limit.
func TestCacheCountsEvents(t *testing.T) {
	w := newChainFixture(t)
	w.ex = w.executor(w.genesis, eventApp())
	states, blocks := w.chained(2)
	f := NewFinalChain(w.store, blocks[0], states[0])
	f.install(block.Final{Block: blocks[1], Events: states[1].Events()}, states[1])
	f.add(block.Final{Block: blocks[2]}, states[2])
	want := 0
	for h := block.Height(1); h <= 2; h++ {
		if e, err := f.Events(h); err != nil || e == nil || e != states[h].Events() {
			t.Errorf("block %d: %+v %v", h, e, err)
		}
		want += blocks[h].Size() + states[h].Events().Size()
	}
	if f.bytes != want {
		t.Errorf("the cache counts %d bytes, want %d", f.bytes, want)
	}
}
