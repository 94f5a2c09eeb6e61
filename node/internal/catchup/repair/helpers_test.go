package repair

import (
	"context"
	"encoding/binary"
	"errors"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/storetest"
)

// corrupt returns a store in which all blocks are final. edit corrupts the underlying database while the store is
// closed.
func corrupt(t *testing.T, blocks []*block.Block, edit func(db *pebble.DB) error) *blockstore.Store {
	t.Helper()
	fs := vfs.NewMem()
	s := storetest.Open(t, fs)
	storetest.WriteChain(t, s, blocks)
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	storetest.Edit(t, fs, storetest.Dir, edit)
	return storetest.Open(t, fs)
}

// record returns the database key for a kind of record at height h. Package blockstore documents the layout.
func record(kind byte, h block.Height) []byte {
	return binary.BigEndian.AppendUint64([]byte{kind}, uint64(h))
}

func overwrite(db *pebble.DB, key []byte) error { return db.Set(key, []byte("nonsense"), pebble.Sync) }

var errNoPeer = errors.New("no peer is connected")

// intact reports whether the store contains an uncorrupted copy of every block.
func intact(s *blockstore.Store, blocks []*block.Block) bool {
	for h, b := range blocks {
		if _, err := s.CheckBlock(block.Height(h), b.Hash(),
			&block.Signers{First: block.KeyOf(storetest.Processor)}); err != nil {
			return false
		}
	}
	return true
}

func until(t *testing.T, what string, ok func() bool) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); !ok(); {
		if time.Now().After(deadline) {
			t.Fatalf("waited in vain until %s", what)
		}
		time.Sleep(time.Millisecond)
	}
}

// fakeNode provides a Repairer with the local chain and the peers. Tests can replace fetch.
type fakeNode struct {
	*blockstore.Store
	blocks []*block.Block
	fetch  func(context.Context, block.Height) (block.Final, error)
}

// newFakeNode returns a fakeNode whose peer serves all blocks.
func newFakeNode(s *blockstore.Store, blocks []*block.Block) *fakeNode {
	return &fakeNode{Store: s, blocks: blocks, fetch: func(_ context.Context, h block.Height) (block.Final, error) {
		return storetest.Final(blocks[h]), nil
	}}
}

func (w *fakeNode) repairer() *Repairer {
	r := New(Config{Store: w.Store, Signers: w.Signers(), Genesis: w})
	r.Connect(w, w)
	return r
}

func (w *fakeNode) MakeGenesis() (*block.Block, error) { return w.blocks[0], nil }
func (w *fakeNode) Height() block.Height               { return block.Height(len(w.blocks) - 1) }
func (w *fakeNode) StoredHeight() block.Height         { return w.Height() }

func (w *fakeNode) FetchBlockHedged(ctx context.Context, h block.Height) (block.Final, error) {
	return w.fetch(ctx, h)
}

func (*fakeNode) Signers() block.Signers {
	return block.Signers{First: block.KeyOf(storetest.Processor)}
}
