package catchup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/node/internal/catchup/fastsync"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

const (
	// watchInterval is how often a node checks whether it still wants the snapshot that it is downloading.
	watchInterval = 100 * time.Millisecond
	// A download's estimate of its remaining time is unreliable at first. We rely on it once the download has run for
	// minEstimateTime, and for estimateShare of the time that the replay would take instead.
	minEstimateTime = 2 * time.Second
	estimateShare   = 0.1
	// shortDownload is the remaining time below which a comparison with the replay would cost more than it can save.
	shortDownload = 5 * time.Second
)

// errDropped is returned by [Installer.Install] if the node has abandoned the download in favour of replaying blocks.
var errDropped = errors.New("dropped the snapshot download")

// download transfers the offered snapshot into the store, like [fastsync.Client.Transfer]. It returns errDropped if the
// replay has reached the snapshot's height, or would reach it first.
func (i *Installer) download(
	ctx context.Context, offer fastsync.Offer,
) (*blockstore.SnapshotWriter, *blockstore.SnapshotInstall, error) {
	var watcher sync.WaitGroup
	defer watcher.Wait()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	watcher.Go(func() { cancel(i.watchDownload(ctx)) })
	writer, snapshot, err := i.deps.Snapshots.Transfer(ctx, i.deps.Store, offer)
	if cause := context.Cause(ctx); err != nil && errors.Is(cause, errDropped) {
		err = cause
	}
	return writer, snapshot, err
}

// watchDownload returns errDropped as soon as the running download should be dropped, and nil when ctx is done.
//
// Block fetching is paused during a download, but the node can still overtake it: fetching resumes whenever the leader
// needs this node for a majority, and while we measure the speed of the replay. A download that continued would keep
// the node from writing checkpoints, until its unwritten state stopped it from executing blocks.
func (i *Installer) watchDownload(ctx context.Context) error {
	started, measuring := time.Now(), false
	setMeasuring := func(on bool) {
		if on != measuring {
			measuring = on
			i.planner.discardSample()
			i.deps.Follower.SetSnapshotPending(!on)
		}
	}
	defer setMeasuring(false)
	i.planner.discardSample()
	for wait.Sleep(ctx, watchInterval) {
		p := i.deps.Snapshots.Progress()
		if !p.Running {
			started = time.Now() // the transfer is waiting for the store
			continue
		}
		if committed := i.deps.Store.Committed().Height; committed >= p.Height {
			i.planner.onOvertaken(i.lagAt(committed))
			return fmt.Errorf("%w: this node has reached height %d by replaying blocks", errDropped, committed)
		}
		local := i.observeReplay()
		elapsed := time.Since(started)
		remaining := cmp.Or(p.Remaining, elapsed) // a download that has stored nothing yet has no estimate
		// An empty node always installs its first snapshot, because its binary may be unable to reproduce old blocks.
		compare := local > 0 && i.canReplay() && elapsed >= minEstimateTime && remaining >= shortDownload
		replay, measured := i.planner.replayTime(p.Height - min(local, p.Height))
		setMeasuring(compare && !measured)
		if compare && measured && replay < remaining && elapsed.Seconds() >= estimateShare*replay.Seconds() {
			i.planner.onDropped(remaining)
			return fmt.Errorf("%w: it needs another %v, but replaying the blocks takes %v", errDropped,
				remaining.Round(time.Second), replay.Round(time.Second))
		}
	}
	return nil
}
