package peerapi

import (
	"math"
	"testing"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/consensus/replication"
)

// racingStore is a store in which, between two reads, the uncommitted block is replaced by a different block that is
// immediately committed.
type racingStore struct {
	old, other *block.Block
	reads      int
	at         int // number of reads before the replacement
}

func (r *racingStore) now() (*block.Block, block.Height) {
	r.reads++
	if r.reads > r.at {
		return r.other, 1
	}
	return r.old, 0
}

func (r *racingStore) Tip() (block.Height, block.Hash) { b, _ := r.now(); return 1, b.Hash() }
func (r *racingStore) Base() block.Height              { return 0 }
func (r *racingStore) Committed() blockstore.Commit {
	_, h := r.now()
	return blockstore.Commit{Height: h}
}

func (r *racingStore) HashAt(block.Height) (block.Hash, error)  { b, _ := r.now(); return b.Hash(), nil }
func (r *racingStore) Block(block.Height) (*block.Block, error) { b, _ := r.now(); return b, nil }
func (r *racingStore) CTermAt(block.Height) (uint64, error) {
	_, c := r.now()
	return 7 * uint64(c), nil
}

// TestServedCertificateBelongsToItsBlock verifies that a certificate is never served together with a block that
// previously occupied the same height (R11).
func TestServedCertificateBelongsToItsBlock(t *testing.T) {
	zero := block.New(block.Header{ChainID: "test"}, nil)
	child := func(ms int64) *block.Block {
		return block.New(block.Header{ChainID: "test", Height: 1, Parent: zero.Hash(), TimeMs: ms}, nil)
	}
	old, other := child(1), child(2)
	certified := 0
	for at := range 8 {
		s := &racingStore{old: old, other: other, at: at}
		out, err := ReadChain(s, replication.Fetch{From: 1, To: replication.Ref{Height: 1, Hash: old.Hash()}}, 1<<20)
		if err != nil {
			t.Fatal(err)
		}
		for _, b := range out {
			if b.CTerm != 0 && b.Block != other {
				t.Errorf("replaced before read %d: certificate of term %d for another block", at, b.CTerm)
			}
			if b.CTerm != 0 {
				certified++
			}
		}
	}
	if certified == 0 {
		t.Error("no certificate was served at all")
	}
}

func TestUncommittedBlockIsServedOnlyByHash(t *testing.T) {
	b := block.New(block.Header{Height: 1}, nil)
	for hash, want := range map[block.Hash]int{b.Hash(): 1, {1}: 0} {
		q := replication.Fetch{From: 1, To: replication.Ref{Height: 1, Hash: hash}}
		if got, err := ReadChain(&racingStore{old: b, at: math.MaxInt}, q, 1<<20); err != nil || len(got) != want {
			t.Errorf("got %d blocks, want %d: %v", len(got), want, err)
		}
	}
}
