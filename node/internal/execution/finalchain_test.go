package execution

import (
	"bytes"
	"errors"
	"fmt"
	"testing"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
)

// TestFinalBlocksInMemoryAreBounded verifies that final blocks stay in memory until the store can serve them. After
// that, large blocks are evicted sooner than small ones.
func TestFinalBlocksInMemoryAreBounded(t *testing.T) {
	states, _ := newChainFixture(t).chained(0)
	f := NewFinalChain(nil, nil, states[0])
	const stored, all = 200, 250
	for h := block.Height(1); h <= all; h++ {
		if h == stored {
			f.setStoredHeight(stored - 1)
		}
		f.add(block.Final{Block: large(h)}, states[0])
		if h == stored-1 && len(f.recent) != stored-1 {
			t.Fatalf("%d of %d blocks are in memory, none is stored", len(f.recent), h)
		}
	}
	if n := len(f.recent); f.bytes > maxCachedBlockBytes || n < 100 || len(f.txIndex) != n {
		t.Errorf("%d blocks of %d bytes are in memory, and places of %d transactions", n, f.bytes, len(f.txIndex))
	}
}

// TestTxIndexIsBounded verifies that the in-memory index of transaction locations is evicted sooner than the
// blocks themselves, but never before the store can serve the lookups.
func TestTxIndexIsBounded(t *testing.T) {
	states, _ := newChainFixture(t).chained(0)
	f := NewFinalChain(nil, nil, states[0])
	const each = maxIndexedTxs / 4
	add := func(h block.Height) {
		txs := make([]*block.Tx, each)
		for i := range txs {
			txs[i] = &block.Tx{Payload: fmt.Append(nil, h, i)}
		}
		header := large(h).Header
		f.add(block.Final{Block: block.New(header, txs)}, states[0])
	}
	want := func(from, to block.Height) {
		t.Helper()
		r, found, err := f.Receipt(f.recent[from].Block.Txs[7].Hash())
		if len(f.txIndex) != int(to-from+1)*each || !found || err != nil || r.Height != from || r.Index != 7 {
			t.Fatalf("%d places for the blocks %d to %d; receipt %+v, %v", len(f.txIndex), from, to, r, err)
		}
	}
	for h := range block.Height(10) {
		add(h + 1)
	}
	want(1, 10)
	f.setStoredHeight(2)
	add(11)
	want(3, 11)
	f.setStoredHeight(11)
	add(12)
	want(8, 12)
}

// rewriter returns the ledger, except that each message replaces an entry of 1 MiB.
func rewriter() chain.App {
	return ledgerWith(func(ctx *chain.Context, _ chain.Transfer) error {
		return ctx.Set([]byte("large"), bytes.Repeat([]byte{byte(ctx.Height())}, 1<<20))
	})
}

// TestOldStatesInMemoryAreBounded verifies that the memory used to serve reads of old states is bounded, even if small
// blocks overwrite large entries.
func TestOldStatesInMemoryAreBounded(t *testing.T) {
	w := newChainFixture(t)
	w.ex = w.executor(w.genesis, rewriter())
	const all = 2 * recentBytes >> 20
	states, blocks := w.chained(all)
	f := NewFinalChain(nil, nil, states[0])
	kept := func(h block.Height) bool {
		_, err := f.StateAt(t.Context(), h)
		return !errors.Is(err, ErrStateGone)
	}
	kept(0)
	for h := 1; h <= all; h++ {
		f.add(block.Final{Block: blocks[h]}, states[h])
	}
	if kept(all/2-2) || !kept(all/2+2) {
		t.Errorf("%d states of 1 MiB each are in memory", len(f.states.list))
	}
}
