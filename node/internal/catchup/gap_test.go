package catchup

import (
	"context"
	"errors"
	"iter"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/execution"
	"github.com/baton-ha/baton/node/internal/health"
	"github.com/baton-ha/baton/node/internal/storetest"
)

// recordingArchive records the ranges of blocks that are requested from it.
type recordingArchive struct {
	Archive
	requests []string
}

func (a *recordingArchive) OldBlocks(ctx context.Context, from, to block.Height) iter.Seq2[block.Final, error] {
	a.requests = append(a.requests, blockstore.Range{First: from, Last: to}.String())
	return a.Archive.OldBlocks(ctx, from, to)
}

// After two installs, the backfill fetches only the gaps. The node ends up with all blocks and events, although its
// peers have pruned everything that it had before.
func TestBackfillFetchesOnlyGaps(t *testing.T) {
	blocks, s := storetest.Chain(100), storetest.Open(t, vfs.NewMem())
	sold := []block.Event{{Type: "sold", Fields: []byte(`{}`)}}
	kept := &block.Events{Height: 10, List: sold}
	missed := &block.Events{Height: 95, Previous: kept.Hash(), List: sold}
	storetest.WriteChain(t, s, blocks[:51])
	storetest.Write(t, s, blockstore.Batch{Results: []block.Result{{Height: kept.Height, Events: kept}}})
	storetest.Install(t, s, blocks[70])
	storetest.Install(t, s, blocks[100])

	archive := &recordingArchive{Archive: oldBlocks{blocks: blocks, base: 51}}
	members := oldEvents{
		Archive: archive, latest: missed.Hash(),
		ask: func(_ string, from, to block.Height) ([]*block.Events, error) {
			if from != 51 || to != 100 {
				t.Errorf("requested the events of blocks %d to %d", from, to)
			}
			return []*block.Events{missed}, nil
		},
	}
	b := NewBackfill(Deps{Store: s, Chain: members, Archive: members})
	for s.Base() > 1 {
		if _, err := b.backfillBatch(t.Context(), s.Base(), 1); err != nil {
			t.Fatal(err)
		}
	}
	if want := []string{"71 to 99", "51 to 69"}; !slices.Equal(archive.requests, want) {
		t.Errorf("requested blocks %q, want %q", archive.requests, want)
	}
	for _, want := range []block.Height{95, 1} {
		if _, err := b.fetchNextEvents(t.Context()); err != nil || s.HistoryBase() != want {
			t.Fatalf("events start at block %d, %v; want %d", s.HistoryBase(), err, want)
		}
	}
}

// A peer that has pruned the previous events can still prove that its oldest blocks emitted none, and so can the node
// that has backfilled from it.
func TestEventsFromPrunedPeer(t *testing.T) {
	const base = 50
	blocks, peer := storetest.Chain(100), storetest.Open(t, vfs.NewMem())
	sold := []block.Event{{Type: "sold", Fields: []byte(`{}`)}}
	pruned := &block.Events{Height: 10, List: sold}
	latest := &block.Events{Height: 95, Previous: pruned.Hash(), List: sold}
	storetest.WriteChain(t, peer, blocks)
	storetest.Write(t, peer, blockstore.Batch{
		Results: []block.Result{{Height: pruned.Height, Events: pruned}, {Height: latest.Height, Events: latest}},
	})
	storetest.Prune(t, peer, base)
	members := oldEvents{latest: latest.Hash(), ask: func(_ string, _, to block.Height) (all []*block.Events, _ error) {
		for e, err := range peer.EventsBelow(to + 1) {
			if err != nil {
				return nil, err
			}
			all = append(all, e)
		}
		return all, nil
	}}
	for generation := range 2 {
		s := installedStore(t, blocks, base)
		_, err := NewBackfill(Deps{Store: s, Chain: members, Archive: members}).fetchNextEvents(t.Context())
		if err != nil || s.HistoryBase() != base {
			t.Fatalf("generation %d: events start at block %d, %v", generation, s.HistoryBase(), err)
		}
		peer = s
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
		members, node := oldEvents{Archive: oldBlocks{blocks: blocks}}, &failedNode{}
		monitor := health.NewMonitor(zerolog.Nop(), prometheus.NewRegistry())
		ctx, cancel := context.WithTimeout(t.Context(), backfillRetryDelay) // in virtual time
		defer cancel()
		NewBackfill(Deps{Store: s, Chain: members, Archive: members, Monitor: monitor, Owner: node}).Run(ctx)
		if !errors.Is(node.err, execution.ErrForked) || s.Base() != 51 || len(s.DetachedRanges()) != 1 {
			t.Errorf("base %d, detached %v, failure %v", s.Base(), s.DetachedRanges(), node.err)
		}
	})
}

// staleChain is a final chain that has not switched to an installed snapshot yet, and has seen no events.
type staleChain struct{ Chain }

func (staleChain) Height() block.Height { return 0 }

func (staleChain) LatestEvents() (block.Height, block.Hash, error) { return 0, block.Hash{}, nil }

// The state from before an install does not prove that the skipped blocks emitted no events.
func TestEventsAreNotJudgedByStaleState(t *testing.T) {
	deps := Deps{Store: installedStore(t, storetest.Chain(100), 90), Chain: staleChain{}}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, _, err := deps.missingEvents(ctx); !errors.Is(err, context.Canceled) {
		t.Errorf("did not wait for the new state: %v", err)
	}
	if _, err := deps.Store.Events(95); !errors.Is(err, blockstore.ErrNoEvents) {
		t.Errorf("events of a skipped block: %v", err)
	}
}
