package storetest

import (
	"encoding/binary"
	"fmt"
	"testing"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/merkle"
)

// Processor is the processor key that signs the test blocks created by Chain.
var Processor = Key(1)

// Chain returns a genesis block followed by n blocks with one transaction each. The blocks at even heights have events;
// see [Events]. All blocks have the empty state root.
func Chain(n int) []*block.Block {
	blocks := []*block.Block{block.New(block.Header{ChainID: "test", ChainVersion: "1", StateRoot: merkle.EmptyRoot()},
		nil)}
	for len(blocks) <= n {
		below := blocks[len(blocks)-1]
		head := below.Header
		head.Genesis = blocks[0].Hash()
		head.Parent, head.Height, head.Proposer = below.Hash(), head.Height+1, "node1"
		if head.Height%2 == 0 {
			head.EventsHeight = head.Height
			head.EventsHash = eventsAt(head.Height).Hash()
		}
		tx := block.SignTx(Key(2), binary.BigEndian.AppendUint64(nil, uint64(head.Height)))
		blocks = append(blocks, block.New(head, []*block.Tx{tx}))
	}
	return blocks
}

// Events returns the events of a block created by [Chain], or nil if it has none.
func Events(b *block.Block) *block.Events {
	if !b.Header.HasEvents() {
		return nil
	}
	return eventsAt(b.Header.Height)
}

func eventsAt(h block.Height) *block.Events {
	return &block.Events{Height: h, List: []block.Event{{Type: "paid", Fields: fmt.Appendf(nil, `{"at":%d}`, h)}}}
}

// Final returns b as a final block, signed by Processor and committed in term 1.
func Final(b *block.Block) block.Final {
	return block.Final{Block: b, Signature: block.Sign(Processor, b.Hash()), Events: Events(b), CTerm: 1}
}

// WriteChain writes blocks, starting with genesis, to an empty store as committed and signed.
func WriteChain(tb testing.TB, s *blockstore.Store, blocks []*block.Block) {
	tb.Helper()
	tip := blocks[len(blocks)-1]
	batch := blockstore.Batch{Append: blocks}
	if len(blocks) > 1 {
		batch.Commit = &blockstore.Commit{Height: tip.Header.Height, Hash: tip.Hash(), CTerm: 1, From: 1}
	}
	for _, b := range blocks[1:] {
		batch.Results = append(batch.Results, block.Result{Height: b.Header.Height, Events: Events(b)})
		batch.Signed = append(batch.Signed,
			blockstore.Signed{Height: b.Header.Height, Hash: b.Hash(), Signature: Final(b).Signature})
	}
	Write(tb, s, batch)
}

// Prune deletes the blocks below height base and their receipts. It first saves an empty checkpoint at the tip, which
// pruning requires.
func Prune(tb testing.TB, s *blockstore.Store, base block.Height) {
	tb.Helper()
	tip, hash := s.Tip()
	if _, err := s.SaveState(tb.Context(), merkle.Empty(s).Freeze(), tip, hash); err != nil {
		tb.Fatal(err)
	}
	for more := true; more; {
		var err error
		if more, err = s.PruneBlocks(base); err != nil {
			tb.Fatal(err)
		}
	}
}

// Install installs a snapshot of the empty state at block b, which must be above the store's commit height.
func Install(tb testing.TB, s *blockstore.Store, b *block.Block) {
	tb.Helper()
	w, err := s.NewSnapshotWriter(tb.Context())
	if err != nil {
		tb.Fatal(err)
	}
	defer w.Close()
	snapshot, err := w.Finish(Final(b))
	if err != nil {
		tb.Fatal(err)
	}
	Write(tb, s, blockstore.Batch{Install: snapshot})
}
