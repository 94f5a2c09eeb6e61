package execution

import (
	"testing"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/merkle"
	"github.com/baton-ha/baton/node/chain"
)

// Leaders and followers both count their cache misses, and a cache that fits the state ends them.
func TestCacheMissTime(t *testing.T) {
	w := newChainFixture(t)
	for i := range 5000 {
		balances := map[string]chain.Amount{chain.NativeAsset: chain.NewAmount(1)}
		w.genesis.Balances[chain.PublicKey{byte(i), byte(i >> 8), 1}] = balances
	}
	w.ex = w.executor(w.genesis, chain.Ledger{})
	restored, err := Restore(w.config(&recorder{}))
	if err != nil {
		t.Fatal(err)
	}
	cp, _ := w.store.Checkpoint()
	genesis := restored.Final.Genesis()
	// loadAndScan returns the genesis state, after a reader has passed all accounts through its cache.
	loadAndScan := func(cacheBytes int64) *chain.State {
		st, err := chain.LoadState(w.store, cp.Root, cp.RootNode, 0, cp.Hash, genesis.Header.TimeMs,
			merkle.WithCacheBytes(cacheBytes))
		if err == nil {
			err = st.Map().Range(nil, nil, func(_, _ []byte) bool { return true })
		}
		if err != nil {
			t.Fatal(err)
		}
		return st
	}
	for cacheBytes, wantMisses := range map[int64]bool{32 << 10: true, 8 << 20: false} {
		b, built := w.build(loadAndScan(cacheBytes), w.tx(0, 0))
		applied, err := w.ex.Apply(loadAndScan(cacheBytes), b)
		if err != nil {
			t.Fatal(err)
		}
		for role, st := range map[string]*chain.State{"leader": built, "follower": applied} {
			final := NewFinalChain(w.store, genesis, restored.Final.State())
			final.add(block.Final{Block: b}, st)
			if got := final.CacheMissTime(); (got > 0) != wantMisses {
				t.Errorf("%s with a cache of %d bytes: misses took %v", role, cacheBytes, got)
			}
		}
	}
}
