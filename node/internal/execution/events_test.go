package execution

import (
	"errors"
	"testing"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/internal/consensus/replication"
)

// eventApp emits an event for each payment.
type eventApp struct{ chain.Ledger }

func (a eventApp) Execute(ctx *chain.Context, m chain.Message) error {
	return errors.Join(a.Ledger.Execute(ctx, m), ctx.Emit("paid", nil))
}

// TestEventsOfFinalBlocks verifies that the events of final blocks can be read from memory, from the store, and after a
// restart that has to recreate them.
func TestEventsOfFinalBlocks(t *testing.T) {
	w := newChainFixture(t)
	w.ex = w.executor(w.genesis, eventApp{})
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

	// The events are in the store too. To simulate a crash that lost them, a second store then gets the same blocks
	// without their events.
	cfg := w.config(newRecorder())
	if _, err := w.restart(&cfg); err != nil {
		t.Fatal(err)
	}
	check("stored", NewFinalChain(w.store, blocks[0], states[3]))
	lost := newChainFixture(t)
	lost.ex = w.ex
	lost.storeGenesis()
	lost.commit(blocks[1:]...)
	lost.sign(blocks[3])
	if got, err := lost.store.Events(2); got != nil || err != nil {
		t.Fatalf("before the restart: %+v %v", got, err)
	}
	cfg = lost.config(newRecorder())
	if _, err := lost.restart(&cfg); err != nil {
		t.Fatal(err)
	}
	check("executed again", NewFinalChain(lost.store, blocks[0], states[3]))
}

// TestEventsOfAnInstalledBlock verifies that the block of an installed snapshot does not count as executed locally, so
// its events are unknown.
func TestEventsOfAnInstalledBlock(t *testing.T) {
	w := newChainFixture(t)
	w.ex = w.executor(w.genesis, eventApp{})
	states, blocks := w.chained(2)
	w.storeGenesis()
	w.commit(blocks[1])
	f := NewFinalChain(w.store, blocks[0], states[0])
	f.install(block.Final{Block: blocks[1]}, states[1])
	f.add(block.Final{Block: blocks[2]}, states[2])
	if _, err := f.Events(1); err != nil && !errors.Is(err, blockstore.ErrNoEvents) {
		t.Errorf("the installed block: %v", err)
	}
	if f.executed != 2 {
		t.Errorf("blocks count as executed from %d on", f.executed)
	}
	if e, err := f.Events(2); err != nil || e == nil {
		t.Errorf("the next block: %+v %v", e, err)
	}
}
