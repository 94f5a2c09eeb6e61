package fastsync

import (
	"path/filepath"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/storetest"
)

// BenchmarkTransfer transfers a state of 50,000 accounts between two stores of one process over loopback.
func BenchmarkTransfer(b *testing.B) {
	w := newChainFixture(b, 1)
	w.add(accounts(50_000, 1, 0), 0)
	server := w.server(0)
	peer := w.peer("a", server)
	var bytes, nodes uint64
	for b.Loop() {
		b.StopTimer()
		s, err := blockstore.Open(blockstore.Options{
			Dir: filepath.Join(b.TempDir(), "data"), FS: vfs.Default, Logger: zerolog.Nop(),
		})
		if err != nil {
			b.Fatal(err)
		}
		storetest.Write(b, s, blockstore.Batch{Append: w.blocks[:1]})
		c := NewClient(w.config(peer))
		o, err := c.LatestOffer(b.Context())
		if err != nil {
			b.Fatal(err)
		}
		b.StartTimer()
		if _, err := install(b.Context(), c, s, o); err != nil {
			b.Fatal(err)
		}
		b.StopTimer()
		bytes += c.Progress().Bytes
		nodes += c.Progress().Nodes
		if err := s.Close(); err != nil {
			b.Fatal(err)
		}
		b.StartTimer()
	}
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(nodes), "ns/node")
	b.SetBytes(int64(bytes) / int64(b.N))
}
