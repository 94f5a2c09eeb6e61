package blockstore

import (
	"crypto/sha256"
	"fmt"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/baton-ha/baton/blockstore/block"
)

// transferBlock returns a child of parent whose transactions each pay perTx different accounts, and its events.
func transferBlock(parent *block.Block, txs, perTx int) (*block.Block, *block.Events) {
	h := child(parent, "main", 0).Header
	events, list := &block.Events{Height: h.Height}, make([]*block.Tx, txs)
	for i := range list {
		from := sha256.Sum256(fmt.Append(nil, h.Height, i))
		payload := fmt.Appendf(nil, `{"chain_id":"test","public_key":"%x","nonce":%d,"messages":[`, from, h.Height)
		for j := range perTx {
			to := sha256.Sum256(fmt.Append(nil, h.Height, i, j))
			payload = fmt.Appendf(payload, `{"type":"transfer","to":"%x","asset":"native","amount":"1"},`, to)
			fields := fmt.Appendf(nil, `{"from":"%x","to":"%x","asset":"native","amount":"1"}`, from, to)
			events.List = append(events.List, block.Event{Tx: uint32(i), Type: "transfer", Fields: fields})
		}
		list[i] = block.SignTx(testKey, append(payload[:len(payload)-1], "]}"...))
	}
	return withEvents(block.New(h, list), events), events
}

// BenchmarkOldRead reads a header, a receipt and a whole block from table files, for blocks of several sizes
// (transactions x transfers in each). A cached read finds the data in Pebble's cache, and an uncached read does not.
func BenchmarkOldRead(b *testing.B) {
	for _, size := range []struct{ txs, perTx int }{{1, 1}, {10, 1}, {2000, 1}, {24, 64}} {
		for _, cache := range []string{"cached", "uncached"} {
			b.Run(fmt.Sprintf("%dx%d/%s", size.txs, size.perTx, cache), func(b *testing.B) {
				benchmarkOldRead(b, size.txs, size.perTx, cache == "cached")
			})
		}
	}
}

func benchmarkOldRead(b *testing.B, txs, perTx int, cached bool) {
	b.Helper()
	o := testOptions(vfs.Default)
	o.Dir, o.CacheBytes = b.TempDir(), defaultCacheBytes
	s := mustOpenWith(b, o)
	old, events := transferBlock(genesis(), txs, perTx)
	quiet, _ := transferBlock(old, txs, perTx)
	header := quiet.Header
	header.EventsHeight = 1 // without events of its own, so that Store.Events reads only the header
	quiet = block.New(header, quiet.Txs)
	tip := child(quiet, "tip", 1)
	write(b, s, Batch{
		Append: []*block.Block{genesis(), old, quiet, tip}, Commit: commitTo(tip, 1, 1), Results: resultsOf(events),
	})
	must(b, s.db.Flush())
	s.recent.clear()
	if !cached {
		defer s.pebbleOptions.Cache.Reserve(2 * defaultCacheBytes)()
	}
	b.Run("header", func(b *testing.B) {
		for b.Loop() {
			if e, err := s.Events(2); e != nil || err != nil {
				b.Fatal(e, err)
			}
		}
	})
	b.Run("receipt", func(b *testing.B) {
		for b.Loop() {
			h, _, _, lookupErr := s.Lookup(old.Txs[txs/2].Hash())
			_, hashErr := s.HashAt(h)
			if e, err := s.Events(h); e == nil {
				b.Fatal(lookupErr, hashErr, err)
			}
		}
	})
	b.Run("block", func(b *testing.B) {
		for b.Loop() {
			if _, err := s.Block(1); err != nil {
				b.Fatal(err)
			}
		}
	})
}
