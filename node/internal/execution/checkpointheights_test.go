package execution

import (
	"slices"
	"testing"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/storetest"
	"github.com/baton-ha/baton/node/chain/statemachine"
)

// appendFinal stores a final block that is blockMs later than st, and returns the state after it.
func (w *chainFixture) appendFinal(st *statemachine.State, blockMs int64) *statemachine.State {
	w.t.Helper()
	spec := statemachine.BuildSpec{Proposer: "other", Term: 1, NowMs: st.TimeMs() + blockMs}
	b, next, _, err := w.ex.Build(st, spec, []*statemachine.Tx{w.tx(0, uint64(st.Height()))})
	if err != nil || b == nil {
		w.t.Fatal(b, err)
	}
	h, hash := b.Header.Height, b.Hash()
	storetest.Write(w.t, w.store, blockstore.Batch{
		Append: []*block.Block{b}, Results: []block.Result{next.Result()},
		Commit: &blockstore.Commit{Height: h, Hash: hash, CTerm: 1, From: h},
		Signed: []blockstore.Signed{{Height: h, Hash: hash, Signature: block.Sign(w.key, hash)}},
	})
	return next
}

func (w *chainFixture) mustRestart(cfg *Config) *statemachine.State {
	w.t.Helper()
	st, err := w.restart(cfg)
	if err != nil {
		w.t.Fatal(err)
	}
	return st
}

func (w *chainFixture) saveState(st *statemachine.State) {
	w.t.Helper()
	if _, err := w.store.SaveState(w.t.Context(), st.Map(), st.Height(), st.BlockHash()); err != nil {
		w.t.Fatal(err)
	}
}

// The first 1,000 blocks are slow only on average, so a restart has to recover the time of the blocks that it merges.
// The later blocks are fast. A requested checkpoint has the same effect on a restart as an installed snapshot.
func TestRestartsKeepCheckpointHeights(t *testing.T) {
	const slowBlocks, slowMs, fastMs, maxBlocks, requested = 500, 130, 1, 2100, 1234
	w := newChainFixture(t)
	cfg := w.config(newRecorder())
	cfg.State.CheckpointBlocks = maxBlocks
	var got []block.Height
	for st := w.mustRestart(&cfg); st.Height() < maxBlocks; {
		blockMs := int64(fastMs)
		if st.Height() < slowBlocks {
			blockMs = slowMs
		}
		if st = w.appendFinal(st, blockMs); st.Map().Frozen() {
			got = append(got, st.Height())
		}
		if st.Map().Frozen() || st.Height() == requested {
			w.saveState(st)
		}
		if st.Height()%700 == 0 {
			st = w.mustRestart(&cfg)
		}
	}
	if want := []block.Height{1000, maxBlocks}; !slices.Equal(got, want) {
		t.Errorf("checkpoints at %v, want %v", got, want)
	}
}

// A node is killed before it has written a checkpoint. It writes that checkpoint after its restart, at the same height,
// even though merged results do not show when the state reached its memory limit. The startup does not wait for the
// checkpoint, however many blocks have followed it.
func TestRestartResumesInterruptedCheckpoint(t *testing.T) {
	const due = 2 * maxCachedStates
	w := newChainFixture(t)
	cfg := w.config(newRecorder())
	st := w.mustRestart(&cfg)
	for st.Height() < due-1 {
		st = w.appendFinal(st, 1)
	}
	w.saveState(st)
	cfg.State.CheckpointBytes = 1 // the next block reaches the limit
	w.appendFinal(w.mustRestart(&cfg), 1)
	cfg.State.CheckpointBytes = 0
	for st = w.mustRestart(&cfg); st.Height() <= due+cfg.State.ShortInterval(); {
		st = w.appendFinal(st, 1)
	}
	restored, err := Restore(cfg)
	if err != nil {
		t.Fatal(err)
	}
	follower, err := NewFollower(cfg)
	if err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]*checkpointer{
		"processor": newEngine(cfg, restored).checkpointer, "replica": follower.checkpointer,
	} {
		if len(c.queue) != 1 || (<-c.queue).Height() != due {
			t.Errorf("the %s has not queued the checkpoint at height %d", name, due)
		}
	}
}

// A rehearsal replays the requested number of blocks, even if the latest checkpoint is much older.
func TestRehearsalStartsBetweenCheckpoints(t *testing.T) {
	const blocks, rehearsed = 30, 5
	for _, checkpoint := range []block.Height{0, 10} {
		w := newChainFixture(t)
		cfg := w.config(newRecorder())
		st := w.mustRestart(&cfg)
		for st.Height() < blocks {
			if st = w.appendFinal(st, 1); st.Height() == checkpoint {
				w.saveState(st)
			}
		}
		start, err := w.engineWith(cfg, st).StateBefore(t.Context(), st, rehearsed)
		if err != nil {
			t.Fatal(err)
		}
		if start.Height() != blocks-rehearsed {
			t.Errorf("checkpoint at %d: started after block %d, want %d", checkpoint, start.Height(), blocks-rehearsed)
		}
	}
}
