package execution

import (
	"testing"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain/statemachine"
)

// TestStatesAreEvicted verifies that states, on any fork, stay cached until they are maxCachedStates blocks below the
// committed height.
func TestStatesAreEvicted(t *testing.T) {
	w := newChainFixture(t)
	states, _ := w.chained(4)
	_, fork := w.build(states[1], w.tx(1, 0))
	all := newStateCache()
	// Insert the states out of order, and one of them twice.
	for _, st := range []*statemachine.State{states[2], states[3], states[4], fork, states[0], fork, states[1]} {
		all.put(st, 0)
	}
	again, _ := w.chained(1)
	if kept := all.put(again[1], 0); kept != states[1] || all.get(states[1].BlockHash()) != states[1] {
		t.Error("a second execution of a block took the place of the first")
	}
	check := func(committed block.Height) {
		t.Helper()
		all.evictBelow(committed, 0)
		for _, st := range append(states, fork) {
			want := st.Height()+maxCachedStates > committed
			if got := all.get(st.BlockHash()) == st; got != want {
				t.Errorf("committed %d: state %d is there: %v", committed, st.Height(), got)
			}
		}
	}
	for committed := range block.Height(maxCachedStates + 6) {
		check(committed)
	}
	if len(all.byHeight) != 0 {
		t.Errorf("%d heights without states are left", len(all.byHeight))
	}
	all.put(states[1], 0) // from a leader that was replaced long ago
	check(maxCachedStates + 6)
}

// TestStatesBelowLargeBlocksAreEvictedSooner verifies that the cache keeps fewer old states when the latest committed
// blocks are large.
func TestStatesBelowLargeBlocksAreEvictedSooner(t *testing.T) {
	states, _ := newChainFixture(t).chained(maxCachedStates + 2)
	for _, tt := range []struct{ size, want int }{
		{0, maxCachedStates},
		{maxCachedStateBytes / maxCachedStates, maxCachedStates},
		{maxCachedStateBytes/3 + 1, 3},
		{2 * maxCachedStateBytes, 1},
	} {
		all := newStateCache()
		for h, st := range states {
			all.put(st, 0)
			all.evictBelow(block.Height(h), tt.size)
		}
		if len(all.byHash) != tt.want || all.get(states[len(states)-1].BlockHash()) == nil {
			t.Errorf("%d states are in memory with blocks of %d bytes, want %d", len(all.byHash), tt.size, tt.want)
		}
	}
}

// TestGenerationsDoNotMix verifies that a state is not cached if its computation started before a snapshot install, and
// so belongs to an earlier generation.
func TestGenerationsDoNotMix(t *testing.T) {
	w := newChainFixture(t)
	states, blocks := w.chained(3)
	r := newRecorder()
	e := w.engine(r, states[0], states[0], states[1])
	before := e.states.currentGeneration()
	e.states.reset(states[2])
	if e.states.put(states[1], before) != nil || e.states.get(blocks[1].Hash()) != nil ||
		e.states.get(blocks[2].Hash()) == nil {
		t.Error("a state of the earlier generation is kept")
	}
	if ok, err := e.reproduce(t.Context(), blocks[3], before); ok || err == nil ||
		e.states.get(blocks[3].Hash()) != nil {
		t.Errorf("a request of the earlier generation: %v, %v", ok, err)
	}
	if ok, err := e.reproduce(t.Context(), blocks[3], e.states.currentGeneration()); !ok || err != nil {
		t.Errorf("a block on the new state: %v, %v", ok, err)
	}
	e.states.evictBelow(blocks[3].Header.Height+maxCachedStates, 0)
	if e.states.get(blocks[3].Hash()) != nil {
		t.Error("old states are never evicted")
	}
}
