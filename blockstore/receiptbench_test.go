package blockstore

import (
	"fmt"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/baton-ha/baton/blockstore/block"
)

// Each iteration performs the reads for a receipt that is no longer in memory, in a block with 2,000 transfer events.
func BenchmarkOldReceipt(b *testing.B) {
	const transfers = 2000
	old := child(genesis(), "old", transfers)
	events := &block.Events{Height: 1}
	for i, tx := range old.Txs {
		fields := fmt.Appendf(nil, `{"from":"%s","to":"%s","asset":"native","amount":"1"}`, tx.Hash(), old.Hash())
		events.List = append(events.List, block.Event{Tx: uint32(i), Type: "transfer", Fields: fields})
	}
	old = withEvents(old, events)
	tip := child(old, "tip", 1)
	s := mustOpen(b, vfs.NewMem())
	write(b, s, Batch{
		Append: []*block.Block{genesis(), old, tip}, Commit: commitTo(tip, 1, 1), Results: resultsOf(events),
	})
	b.ReportAllocs()
	for b.Loop() {
		h, _, _, err := s.Lookup(old.Txs[transfers/2].Hash())
		must(b, err)
		_, err = s.HashAt(h)
		must(b, err)
		if e, err := s.Events(h); e == nil || err != nil {
			b.Fatal(e, err)
		}
	}
}
