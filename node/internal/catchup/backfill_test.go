package catchup

import (
	"context"
	"errors"
	"iter"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/storetest"
)

var errPruned = errors.New("no member has it")

// newBackfill returns the Backfill of a node that has the blocks from 90 to 100. The members have those from base on.
func newBackfill(t *testing.T, base block.Height) (*Backfill, *blockstore.Store) {
	t.Helper()
	blocks := storetest.Chain(100)
	s := storetest.Open(t, vfs.NewMem())
	storetest.WriteChain(t, s, blocks)
	storetest.Prune(t, s, 90)
	return NewBackfill(Deps{Store: s, Archive: oldBlocks{blocks: blocks, base: base}}), s
}

// oldBlocks are the blocks of the members, from base on.
type oldBlocks struct {
	Archive
	blocks []*block.Block
	base   block.Height
}

func (o oldBlocks) OldBlocks(_ context.Context, from, to block.Height) iter.Seq2[block.Final, error] {
	return func(yield func(block.Final, error) bool) {
		for h := from; h <= to; h++ {
			if h < o.base {
				yield(block.Final{}, errPruned)
				return
			}
			if !yield(storetest.Final(o.blocks[h]), nil) {
				return
			}
		}
	}
}

// unsavedFrom are backups that lack the blocks from a height on.
type unsavedFrom block.Height

func (u unsavedFrom) Awaited() (block.Height, bool) { return block.Height(u), true }

// Unsaved blocks are fetched beyond the retention, but not to a disk that has had no room for them.
func TestBackfillOfUnsavedBlocks(t *testing.T) {
	b, _ := newBackfill(t, 1)
	b.deps.Chain = oldEvents{}
	b.deps.Retention.Blocks = 21
	b.deps.Backups = unsavedFrom(40)
	for wasLow, want := range map[bool]block.Height{false: 40, true: 80} {
		b.wasLow = wasLow
		if _, lowest, _ := b.missing(); lowest != want {
			t.Errorf("after a low disk: %t; it fetches down to %d", wasLow, lowest)
		}
	}
}

// The missing blocks are fetched down to the lowest one that retention keeps and that a member has.
func TestBackfill(t *testing.T) {
	for _, test := range []struct{ lowest, base, want block.Height }{{1, 1, 1}, {71, 1, 71}, {1, 50, 50}, {1, 90, 90}} {
		b, s := newBackfill(t, test.base)
		var err error
		for err == nil && s.Base() > test.lowest {
			_, err = b.step(t.Context(), s.Base(), test.lowest)
		}
		if s.Base() != test.want || (err != nil) != (test.want > test.lowest) {
			t.Errorf("%+v: down to %d, %v", test, s.Base(), err)
		}
		for h := s.Base(); h <= 100; h++ {
			if f, err := s.Final(h); err != nil || f.CTerm != 1 {
				t.Errorf("%+v: block %d has the certificate %d, %v", test, h, f.CTerm, err)
			}
		}
	}
}
