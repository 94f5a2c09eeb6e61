package catchup

import (
	"context"
	"errors"
	"iter"
	"reflect"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/storetest"
	"github.com/baton-ha/baton/node/internal/catchup/fastsync"
	"github.com/baton-ha/baton/node/internal/execution"
	"github.com/baton-ha/baton/node/internal/health"
)

// recordingArchive records the ranges of blocks that are requested from it.
type recordingArchive struct {
	Archive
	requests []string
}

func (a *recordingArchive) OldBlocks(ctx context.Context, from, to block.Height) iter.Seq2[block.Final, error] {
	a.requests = append(a.requests, block.HeightRange{From: from, To: to}.String())
	return a.Archive.OldBlocks(ctx, from, to)
}

// After two installs, the backfill fetches only the gaps. The node ends up with all blocks and events, although its
// peers have pruned everything that it had before.
func TestBackfillFetchesOnlyGaps(t *testing.T) {
	blocks, s := storetest.Chain(100), storetest.Open(t, vfs.NewMem())
	storetest.WriteChain(t, s, blocks[:51])
	storetest.Install(t, s, blocks[70])
	storetest.Install(t, s, blocks[100])

	archive := &recordingArchive{Archive: oldBlocks{blocks: blocks, base: 51}}
	b := NewBackfill(Deps{Store: s, Chain: fakeChain{}, Archive: archive})
	for s.Base() > 1 {
		if _, err := b.backfillBatch(t.Context(), s.Base(), 1); err != nil {
			t.Fatal(err)
		}
	}
	if want := []string{"71 to 99", "51 to 69"}; !slices.Equal(archive.requests, want) {
		t.Errorf("requested blocks %q, want %q", archive.requests, want)
	}
	for _, b := range blocks[1:] {
		if got, err := s.Events(b.Header.Height); err != nil || !reflect.DeepEqual(got, storetest.Events(b)) {
			t.Errorf("block %d has the events %+v, %v", b.Header.Height, got, err)
		}
	}
}

// failedNode records the error that stopped a node.
type failedNode struct{ err error }

func (n *failedNode) Fail(err error) { n.err = err }

// If the blocks from before an install turn out to be on another fork, the node keeps them and stops.
func TestBackfillStopsOnFork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		blocks, s := storetest.Chain(100), storetest.Open(t, vfs.NewMem())
		lost := block.New(blocks[50].Header, nil)
		storetest.WriteChain(t, s, append(slices.Clone(blocks[:50]), lost))
		storetest.Install(t, s, blocks[100])
		archive, node := oldBlocks{blocks: blocks}, &failedNode{}
		monitor := health.NewMonitor(zerolog.Nop(), prometheus.NewRegistry())
		ctx, cancel := context.WithTimeout(t.Context(), backfillRetryDelay) // in virtual time
		defer cancel()
		NewBackfill(Deps{Store: s, Chain: fakeChain{}, Archive: archive, Monitor: monitor, Owner: node}).Run(ctx)
		if !errors.Is(node.err, execution.ErrForked) || s.Base() != 51 || len(s.DetachedRanges()) != 1 {
			t.Errorf("base %d, detached %v, failure %v", s.Base(), s.DetachedRanges(), node.err)
		}
	})
}

// untrustedArchive has a chain that contradicts the pinned block.
type untrustedArchive struct{}

func (untrustedArchive) OldBlocks(context.Context, block.Height, block.Height) iter.Seq2[block.Final, error] {
	return func(yield func(block.Final, error) bool) { yield(block.Final{}, fastsync.ErrUntrusted) }
}

func TestBackfillStopsOnUntrustedChain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		archive, node := &recordingArchive{Archive: untrustedArchive{}}, &failedNode{}
		ctx, cancel := context.WithTimeout(t.Context(), backfillRetryDelay)
		defer cancel()
		NewBackfill(Deps{
			Store: installedStore(t, storetest.Chain(100), 90), Chain: fakeChain{}, Archive: archive, Owner: node,
			Monitor: health.NewMonitor(zerolog.Nop(), prometheus.NewRegistry()),
		}).Run(ctx)
		if !errors.Is(node.err, fastsync.ErrUntrusted) || len(archive.requests) != 1 {
			t.Errorf("requested %q, failure %v", archive.requests, node.err)
		}
	})
}

func TestBackfillReportsUnlinkedBlock(t *testing.T) {
	blocks := storetest.Chain(100)
	s := installedStore(t, blocks, 90)
	blocks[89] = block.New(blocks[89].Header, nil)
	b := NewBackfill(Deps{Store: s, Chain: fakeChain{}, Archive: oldBlocks{blocks: blocks}})
	if _, err := b.fetchNextBlocks(t.Context()); !errors.Is(err, blockstore.ErrNotParent) {
		t.Errorf("got %v, want %v", err, blockstore.ErrNotParent)
	}
}
