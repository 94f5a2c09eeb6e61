package catchup

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/storetest"
	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/internal/catchup/fastsync"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

// race describes a node that returns to a growing chain, and what its two ways of catching up cost.
type race struct {
	local, highest float64 // heights
	growth, replay float64 // blocks per second
	// laterReplay replaces replay from the height laterFrom on, if that is not 0.
	laterReplay, laterFrom float64
	download               time.Duration
	// misreported is the factor by which a download underestimates its remaining time, if it is not 0.
	misreported time.Duration
}

// racingNode plays both the node and its peers in a race. The peers always offer a snapshot of their latest block.
type racingNode struct {
	*fakeNode
	SnapshotSource
	header block.Header // template for the snapshots' blocks

	mu sync.Mutex
	race
	paused              bool
	progress            fastsync.Progress
	downloads, installs int
}

// raceStep is the time between two updates of a racingNode's heights.
const raceStep = 10 * time.Millisecond

// runUntilCaughtUp runs the Installer of a replica until the node has caught up, or until limit has passed.
func (r race) runUntilCaughtUp(t *testing.T, limit time.Duration) (n *racingNode, caughtUp bool) {
	t.Helper()
	blocks := storetest.Chain(1)
	i, fake := newInstaller(t, settings.Default().Sync, &fakePeers{blocks: blocks})
	n = &racingNode{fakeNode: fake, header: blocks[1].Header, race: r}
	i.deps.Chain, i.deps.Follower, i.deps.Snapshots, i.deps.Election, i.deps.Members = n, n, n, nil, nil
	i.deps.SnapshotLag = settings.Default().State.ShortInterval()
	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := context.WithTimeout(t.Context(), limit)
	defer cancel()
	running.Go(func() { i.Run(ctx) })
	for !caughtUp && wait.Sleep(ctx, raceStep) {
		caughtUp = n.step()
	}
	return n, caughtUp
}

func (n *racingNode) step() (caughtUp bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.laterFrom > 0 && n.local >= n.laterFrom {
		n.replay = n.laterReplay
	}
	n.race.highest += n.growth * raceStep.Seconds()
	if !n.paused {
		n.local += n.replay * raceStep.Seconds()
	}
	return n.local >= n.race.highest
}

func (n *racingNode) Height() block.Height {
	n.mu.Lock()
	defer n.mu.Unlock()
	return block.Height(n.local)
}

func (n *racingNode) HighestPeer() block.Height {
	n.mu.Lock()
	defer n.mu.Unlock()
	return block.Height(n.race.highest)
}

func (n *racingNode) SetSnapshotPending(on bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.paused = on
}

func (n *racingNode) ReplaceChain(_ context.Context, s *blockstore.SnapshotInstall) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.local = float64(s.Final.Block.Header.Height)
	n.installs++
	return nil
}

func (n *racingNode) LatestOffer(context.Context) (fastsync.Offer, error) {
	header := n.header
	header.Height = n.HighestPeer()
	return fastsync.Offer{Final: block.Final{Block: block.New(header, nil)}}, nil
}

func (n *racingNode) Progress() fastsync.Progress {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.progress
}

func (n *racingNode) setProgress(p fastsync.Progress) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.progress = p
}

func (n *racingNode) Transfer(
	ctx context.Context, into *blockstore.Store, offer fastsync.Offer,
) (*blockstore.SnapshotWriter, *blockstore.SnapshotInstall, error) {
	n.downloads++
	defer n.setProgress(fastsync.Progress{})
	for left := n.download; left > 0; left -= raceStep {
		n.setProgress(fastsync.Progress{
			Running: true, Height: offer.Final.Block.Header.Height, Remaining: left / max(n.misreported, 1),
		})
		if !wait.Sleep(ctx, raceStep) {
			return nil, nil, ctx.Err()
		}
	}
	w, err := into.NewSnapshotWriter(ctx)
	return w, &blockstore.SnapshotInstall{Final: offer.Final}, err
}

func TestFasterWayIsChosen(t *testing.T) {
	for name, test := range map[string]struct {
		race
		within              time.Duration
		downloads, installs int
	}{
		"a large state under heavy load": { // the replay takes 20 s
			race:   race{local: 1, highest: 3000, growth: 150, replay: 300, download: time.Minute},
			within: 30 * time.Second, downloads: 1,
		},
		"a long absence": { // the replay takes an hour
			race:   race{local: 1, highest: 1e6, growth: 10, replay: 300, download: time.Minute},
			within: 65 * time.Second, downloads: 1, installs: 1,
		},
		"a long absence under heavy load": { // the second download would be slower than the remaining replay
			race:   race{local: 1, highest: 1e6, growth: 150, replay: 300, download: time.Minute},
			within: 130 * time.Second, downloads: 2, installs: 1,
		},
		"few blocks, but large ones": { // the replay takes 3 minutes
			race:   race{local: 1, highest: 900, replay: 5, download: 10 * time.Second},
			within: 15 * time.Second, downloads: 1, installs: 1,
		},
		"small blocks before large ones": { // the replay seems to take 10 s, but takes half an hour
			race:   race{local: 1, highest: 30_000, replay: 3000, laterFrom: 12_000, laterReplay: 10, download: time.Minute},
			within: 90 * time.Second, downloads: 2, installs: 1,
		},
		"an empty node": { // it installs its first snapshot, although that gains nothing
			race:   race{highest: 3000, growth: 150, replay: 300, download: time.Minute},
			within: 130 * time.Second, downloads: 1, installs: 1,
		},
		"downloads that always seem nearly finished": {
			race:   race{local: 1, highest: 3000, growth: 150, replay: 300, download: time.Minute, misreported: 100},
			within: 130 * time.Second, downloads: 1, installs: 1,
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n, caughtUp := test.runUntilCaughtUp(t, test.within)
				if !caughtUp || n.downloads != test.downloads || n.installs != test.installs {
					t.Errorf("at height %d of %d after %d downloads and %d installs; want to catch up within %v, after "+
						"%d and %d", n.Height(), n.HighestPeer(), n.downloads, n.installs, test.within, test.downloads,
						test.installs)
				}
			})
		})
	}
}

// What a node has learned from one download must not keep it from a snapshot when it next falls behind.
func TestPlannerForgetsOnceCaughtUp(t *testing.T) {
	const usual, snapshot, lag = 1000, 5000, 9000
	var p planner
	p.onInstalled(snapshot, lag, lag)
	p.observe(time.Now(), snapshot+1, snapshot+lag)
	if got := p.replayLimit(usual); got <= lag {
		t.Errorf("the limit is %d after a download that gained nothing, want more than %d", got, lag)
	}
	p.observe(time.Now(), snapshot+lag, snapshot+lag+1)
	if got := p.replayLimit(usual); got != usual {
		t.Errorf("the limit is %d after catching up, want %d", got, usual)
	}
}

// A node that has replayed the blocks up to its snapshot drops the download, even if that is about to finish, and even
// if the sync mode does not allow it to choose.
func TestOvertakenDownloadIsDropped(t *testing.T) {
	for name, replica := range map[string]bool{"processor": false, "replica": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				o := &fakePeers{blocks: storetest.Chain(20)}
				i, n := newInstaller(t, settings.Sync{Mode: settings.ModeFrom(20)}, o)
				if replica {
					i.deps.Members, i.deps.Election = nil, nil
				}
				n.highest = 100
				o.fetch = func(ctx context.Context) error {
					o.progress.Store(&fastsync.Progress{Height: 20, Running: true, Remaining: time.Second})
					for _, h := range []block.Height{19, 20} {
						if ctx.Err() != nil {
							t.Errorf("the download was dropped before height %d", h)
						}
						storetest.Write(t, i.deps.Store, blockstore.Batch{
							Append: o.blocks[i.deps.Store.Committed().Height+1 : h+1],
							Commit: &blockstore.Commit{Height: h, Hash: o.blocks[h].Hash()},
						})
						wait.Sleep(ctx, time.Second)
					}
					return cmp.Or(ctx.Err(), errors.New("the download has continued"))
				}
				err := i.Install(t.Context(), o.offer())
				if !errors.Is(err, errDropped) || len(n.installs) > 0 || n.paused[len(n.paused)-1] {
					t.Errorf("error %v, %d installs, pauses %v; want a dropped download, and fetching to resume", err,
						len(n.installs), n.paused)
				}
				if n.height = 20; i.replayHeight() < n.highest {
					t.Errorf("the node would replay up to height %d, and then download again", i.replayHeight())
				}
			})
		})
	}
}
