package aged

import (
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/storetest"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/statemachine"
)

// TestGrow verifies that stores get the same chain whether they grow together or separately, and that the chain can be
// executed from genesis.
func TestGrow(t *testing.T) {
	const blocks, accounts = 10, 700
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	key, sender, created := storetest.Processor, storetest.Key(2), time.Unix(1_700_000_000, 0).UTC()
	ex, err := statemachine.New(&chain.Genesis{
		ChainID: "test", ChainVersion: chain.LedgerVersion, Created: created,
		Processor: chain.Processor{PublicKey: chain.PublicKey(block.KeyOf(key))},
		Balances: map[chain.PublicKey]map[string]chain.Amount{
			chain.PublicKey(block.KeyOf(sender)): {chain.NativeAsset: chain.NewAmount(2 * accounts)},
		},
	}, chain.Ledger())
	must(err)
	var stores []*blockstore.Store
	for range 3 {
		store := storetest.Open(t, vfs.NewMem())
		genesis, st, err := ex.Genesis(store)
		must(err)
		storetest.WriteChain(t, store, []*block.Block{genesis})
		_, err = store.SaveState(t.Context(), st.Map(), 0, genesis.Hash())
		must(err)
		stores = append(stores, store)
	}
	o := Options{Blocks: blocks, Messages: Transfers(blocks, accounts), Sender: sender, CheckpointBlocks: 3}
	for year := range 2 {
		o.Until = created.AddDate(year+1, 0, 0)
		must(Grow(t.Context(), ex, key, o, stores[:2]...))
		if Grow(t.Context(), ex, key, o, stores...) == nil {
			t.Fatal("stores with different tips were accepted")
		}
		must(Grow(t.Context(), ex, key, o, stores[2]))
	}

	_, st, err := ex.Genesis(nil)
	must(err)
	for h := block.Height(1); h <= 2*blocks; h++ {
		f, err := stores[0].Final(h)
		must(err)
		st, err = ex.Apply(st, f.Block)
		must(err)
		for _, store := range stores {
			_, err := store.CheckBlock(h, st.BlockHash(), new(st.Signers()))
			must(err)
		}
	}
	_, paid, err := st.Map().Get(statemachine.AccountKey(Account(accounts - 1)))
	if must(err); !paid || st.TimeMs() != o.Until.UnixMilli() {
		t.Errorf("last account paid: %t, last block time: %v", paid, time.UnixMilli(st.TimeMs()))
	}
	for _, store := range stores {
		cp, _ := store.Checkpoint()
		if must(storetest.CheckState(store, cp)); cp.Root != st.Root() || cp.Seq < 2*blocks/3 {
			t.Errorf("latest checkpoint: %+v", cp)
		}
	}
	if err := Grow(t.Context(), ex, key, o, stores...); err == nil || !strings.Contains(err.Error(), "new block 0") {
		t.Errorf("with a sender that has run out of funds: %v", err)
	}
}
