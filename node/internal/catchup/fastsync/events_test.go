package fastsync

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/storetest"
)

var sold = []block.Event{{Type: "sold", Fields: []byte(`{"n":1}`)}, {Type: "sold", Fields: []byte(`{"n":2}`)}}

// A peer that changes, adds or omits an event is banned, whether it supplies an old block or the block of a snapshot.
func TestForgedEvents(t *testing.T) {
	const withoutEvents, withEvents = 1, 2
	w := newChainFixture(t, 1)
	w.add(accounts(1, 1, 0))
	w.emit = sold
	w.add(accounts(1, 1, 1), 0)
	genuine, err := w.nodes[0].store.Events(withEvents)
	if err != nil {
		t.Fatal(err)
	}
	check := func(name string, at block.Height, forged *block.Events) {
		liar := w.peer("liar", rewrittenFinal(t, w, at, func(f *block.Final) { f.Events = forged }))
		c := NewClient(w.config(liar))
		if _, err := c.Block(t.Context(), at); err == nil || !c.currentSources()[0].isBanned() {
			t.Errorf("%s: the peer is not banned: %v", name, err)
		}
		if at == withEvents {
			if _, err := NewClient(w.config(liar)).LatestOffer(t.Context()); !errors.Is(err, errNoPeer) {
				t.Errorf("%s: the snapshot is not refused: %v", name, err)
			}
		}
		f, err := NewClient(w.config(liar, w.peer("honest", w.server(0)))).Block(t.Context(), at)
		if err != nil || w.blocks[at].Header.CheckEvents(f.Events) != nil {
			t.Errorf("%s, with an honest peer: %+v, %v", name, f.Events, err)
		}
	}
	for name, forged := range storetest.ForgedEvents(genuine) {
		check(name, withEvents, forged)
	}
	check("events for a block without any", withoutEvents, genuine)
}

// A node that executes the blocks does not download their events.
func TestNextBlocksOmitsEvents(t *testing.T) {
	w := newChainFixture(t, 1)
	w.emit = sold
	b := w.add(accounts(1, 1, 0))
	got, err := NewClient(w.config(w.peer("a", w.server(0)))).NextBlocks(t.Context(), 1, 1)
	if err != nil || len(got) != 1 || got[0].Block.Hash() != b.Hash() || got[0].Events != nil {
		t.Errorf("got %+v, %v", got, err)
	}
}

// largeEvents returns events whose encoding takes a little less than the given number of bytes.
func largeEvents(size int) []block.Event {
	const eventBytes = 64 << 10
	fields := fmt.Appendf(nil, `{"text":"%s"}`, bytes.Repeat([]byte("x"), eventBytes-64))
	return slices.Repeat([]block.Event{{Type: "large", Fields: fields}}, size/eventBytes)
}

// A response contains only as many small blocks as fit together with their events.
func TestResponseSizeCountsEvents(t *testing.T) {
	w := newChainFixture(t, 1)
	w.emit = largeEvents(chunkBytes * 2 / 5)
	for range 3 {
		w.add(nil)
	}
	c, count := NewClient(w.config(w.peer("a", w.server(0)))), 0
	err := c.currentSources()[0].fetchBlocks(t.Context(), blockRequest{path: pathBlocks}, 1, 3, func(block.Final) error {
		count++
		return nil
	})
	if err != nil || count != 2 {
		t.Errorf("the response contains %d blocks, want 2: %v", count, err)
	}
}

// A snapshot can be installed even if both its block and that block's events have the maximum size.
func TestSnapshotOfLargestBlock(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	w := newChainFixture(t, 1)
	w.emit = largeEvents(block.MaxEventsBytes)
	for i := range block.MaxBlockBytes / block.MaxPayloadBytes {
		w.extraTxs = append(w.extraTxs, block.SignTx(otherKey, bytes.Repeat([]byte{byte(i)}, block.MaxPayloadBytes-200)))
	}
	b := w.add(accounts(30, 1, 0), 0)
	fs, cfg := vfs.NewMem(), w.config(w.peer("a", w.server(0)))
	cfg.StallTimeout *= 12 // the server needs a while to read and compress the block on a busy machine
	s := w.newStore(fs)
	w.mustSync(NewClient(cfg), s)
	w.checkStore(fs, s, b) // also verifies the events
}

// countingRepairer counts the corruption that is reported to it.
type countingRepairer struct{ reports atomic.Int64 }

func (r *countingRepairer) Report(err error) bool {
	if blockstore.IsCorruption(err) {
		r.reports.Add(1)
	}
	return blockstore.IsCorruption(err)
}

// Corrupt events in the block of the latest checkpoint do not hide the older checkpoints. The node may be the only
// survivor of a cluster, so it cannot wait for a repair.
func TestCorruptEventsHideOneCheckpoint(t *testing.T) {
	w := newChainFixture(t, 1)
	w.emit = sold
	intact := w.add(accounts(1, 1, 0), 0)
	w.add(accounts(1, 1, 1), 0)
	wrong := &block.Events{Height: 2, List: sold[:1]}
	storetest.Write(t, w.nodes[0].store, blockstore.Batch{Results: []block.Result{{Height: 2, Events: wrong}}})
	server, repairer := w.server(0), &countingRepairer{}
	server.cfg.Repairer = repairer
	o, err := NewClient(w.config(w.peer("a", server))).LatestOffer(t.Context())
	if err != nil || o.Final.Block.Hash() != intact.Hash() || o.TipHeight != 2 || repairer.reports.Load() == 0 {
		t.Errorf("got the offer %+v and %d reports, %v", o, repairer.reports.Load(), err)
	}
}
