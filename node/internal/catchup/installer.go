package catchup

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/catchup/fastsync"
	"github.com/baton-ha/baton/node/internal/consensus/replication"
	"github.com/baton-ha/baton/node/internal/execution"
	"github.com/baton-ha/baton/node/internal/health"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

const (
	// checkInterval is how often a node compares its height with its peers' heights. After finding a leader, a new node
	// waits for firstChecks such checks before it fetches blocks, in case a snapshot turns out to be faster.
	checkInterval = 500 * time.Millisecond
	firstChecks   = 2
	// observeInterval replaces checkInterval on an observer, a node that cannot execute the current chain version. It
	// is short because the chain stalls at a version switch until the observers have installed the latest state.
	observeInterval = 50 * time.Millisecond

	minRetryDelay, maxRetryDelay = time.Second, 30 * time.Second

	// A transfer that has made no progress for stuckAfter no longer keeps the node out of elections. holdInterval is
	// how often that is checked.
	stuckAfter   = 3 * time.Second
	holdInterval = 100 * time.Millisecond

	progressInterval = 2 * time.Second // interval between progress log lines
	warnInterval     = time.Minute

	// nondeterminismTTL is how long the node's status reports nondeterminism after the node has failed to reproduce
	// a block.
	nondeterminismTTL = time.Hour

	commitTermRetryDelay = 200 * time.Millisecond
	commitTermTimeout    = 5 * time.Second
)

var (
	// ErrElected is returned by Install if it has aborted the transfer so that this node can lead.
	ErrElected = errors.New("this node was elected leader")
	// errReplayPreferred is returned when replaying blocks is preferable to transferring a snapshot.
	errReplayPreferred = errors.New("replaying blocks is preferable to installing a snapshot")
)

// Installer installs a state snapshot when replaying blocks would take too long, when peers have pruned the required
// blocks, or when this node cannot reproduce the result of a committed block. Create an Installer with NewInstaller.
// Its methods are safe for concurrent use, but only one Install may run at a time.
type Installer struct {
	cfg    settings.Sync
	deps   Deps
	signal chan struct{} // wakes Run when prunedBelow or refused changes

	mu          sync.Mutex
	prunedBelow block.Height // a peer has pruned the blocks below this height, and this node needs some of them
	refused     failedBlock
	busy        bool
	warned      time.Time // when the operator was last warned that required blocks have been pruned

	// uncertified is the height of the latest snapshot that could not be installed because its block has no commit
	// certificate. This happens when a new leader commits the block indirectly, as the ancestor of a later block. We
	// must then ask for a later snapshot, or the peers would keep offering the same one while the chain waits for this
	// node.
	uncertified atomic.Uint64

	planner planner // used by Run, and by [Installer.watchDownload] while Run waits for it
}

// failedBlock identifies a committed block whose result this node cannot reproduce, and records why.
type failedBlock struct {
	replication.Ref
	cause error
	at    time.Time
}

// NewInstaller returns an Installer, which does nothing until Run is called.
func NewInstaller(cfg settings.Sync, deps Deps) *Installer {
	return &Installer{cfg: cfg, deps: deps, signal: make(chan struct{}, 1)}
}

// Progress returns the progress of the current or most recent snapshot transfer, and whether an install is in
// progress.
func (i *Installer) Progress() (p fastsync.Progress, busy bool) {
	i.mu.Lock()
	busy = i.busy
	i.mu.Unlock()
	return i.deps.Snapshots.Progress(), busy
}

// OnPruned notifies the Installer that peer has pruned its blocks below base, some of which this node still needs. It
// does not block.
func (i *Installer) OnPruned(base block.Height, peer string) {
	allowed := i.mayInstall()
	i.mu.Lock()
	i.prunedBelow = max(i.prunedBelow, base)
	warn := !allowed && time.Since(i.warned) >= warnInterval
	if warn {
		i.warned = time.Now()
	}
	i.mu.Unlock()
	if warn {
		i.deps.Logger.Error().Str("peer", peer).Uint64("base", uint64(base)).Str("mode", string(i.cfg.Mode)).
			Msg("peer has pruned blocks that this node needs; if all peers have pruned them, add an archive node to " +
				"sync.sources (see operating/troubleshooting.md for alternatives)")
	}
	wait.Wake(i.signal)
}

// OnNotReproduced notifies the Installer that this node cannot reproduce the result of a committed block. The node
// raises an alarm and installs a snapshot at or above that block, or stops if it is not allowed to
// (internals/execution.md A2). OnNotReproduced does not block.
func (i *Installer) OnNotReproduced(ref replication.Ref, cause error) {
	i.mu.Lock()
	known := i.refused.Ref == ref
	i.refused = failedBlock{ref, cause, time.Now()}
	i.mu.Unlock()
	i.deps.Monitor.Note("", health.NewProblem(api.ReasonNondeterminism, "%v", cause), nondeterminismTTL)
	if !known {
		wait.Wake(i.signal)
	}
}

// HasDiverged reports whether this node has recently failed to reproduce a block that a majority committed. Even if it
// has skipped that block, it will probably refuse the next block of the same kind.
func (i *Installer) HasDiverged() bool {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.refused.cause != nil && time.Since(i.refused.at) < nondeterminismTTL
}

// unreproducibleBlock returns the unreproducible block that prevents this node from making progress, or the zero value
// if there is none.
func (i *Installer) unreproducibleBlock() failedBlock {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.refused.Height <= i.deps.Store.Committed().Height {
		return failedBlock{}
	}
	return i.refused
}

// maySkipBlock reports whether this node may install a snapshot to skip the block at height h, which it cannot
// reproduce. A processor in sync mode "state" may, because the cluster needs its acknowledgements. Any other node must
// assume that the block could have been signed with a stolen key, so its operator has to trust the block first by
// setting sync.pin.
func (i *Installer) maySkipBlock(h block.Height) bool {
	trusted := block.Height(i.cfg.Pin.Height) >= h
	if i.cfg.Mode.From() > 0 {
		return trusted
	}
	return i.cfg.Mode == settings.ModeState && (trusted || i.deps.Election != nil)
}

// mayInstall reports whether the sync mode allows installing a snapshot at the node's current height.
func (i *Installer) mayInstall() bool {
	return i.cfg.Mode == settings.ModeState || i.cfg.Mode.From() > 0 && i.deps.Chain.Height() == 0
}

// Run periodically checks whether the node needs a snapshot, and installs one if so, until ctx is done.
func (i *Installer) Run(ctx context.Context) {
	// A new node holds off fetching blocks until it has checked whether a snapshot would be faster.
	waiting, checks := i.deps.Chain.Height() == 0 && i.mayInstall(), 0
	if waiting {
		i.deps.Follower.SetSnapshotPending(true)
	}
	retry := minRetryDelay
	start := time.Now()
	timer := time.NewTimer(checkInterval)
	defer timer.Stop()
	for {
		select {
		case <-timer.C:
		case <-i.signal:
		case <-ctx.Done():
			return
		}
		if r := i.unreproducibleBlock(); r.cause != nil && !i.maySkipBlock(r.Height) {
			i.deps.Owner.Fail(fmt.Errorf(`%w; keep the data directory; to continue from a later snapshot, which `+
				`this node cannot verify, add {"mode": "state", "pin": {"height": %d, "hash": "%s"}} to the sync `+
				"section of the config (on an approver, pin only a block that the other approvers confirm)",
				r.cause, r.Height, r.Hash))
			return
		}
		i.observeReplay()
		pause, wanted := checkInterval, i.needsSnapshot()
		if i.isObserver() {
			pause, retry = observeInterval, observeInterval
		} else if !waiting && !wanted {
			pause = wait.UntilTick(start, checkInterval)
		}
		if i.deps.Follower.View().Leader != "" {
			checks++
		}
		if wanted || checks > firstChecks {
			if waiting && !wanted {
				i.deps.Follower.SetSnapshotPending(false)
			}
			waiting = false
		}
		if wanted {
			err := i.tryInstall(ctx)
			switch {
			case err == nil:
				retry = minRetryDelay
			case ctx.Err() != nil:
				return
			case errors.Is(err, fastsync.ErrUntrusted), errors.Is(err, blockstore.ErrFailed),
				errors.Is(err, execution.ErrForked):
				i.deps.Owner.Fail(err)
				return
			// The members have been asked to store a newer snapshot, so retry soon without backing off.
			case errors.Is(err, fastsync.ErrNotStoredYet) && i.deps.Members != nil:
			case errors.Is(err, errDropped):
				i.deps.Logger.Info().Err(err).Msg("replaying blocks instead of installing a snapshot")
			case errors.Is(err, ErrElected):
				i.deps.Logger.Info().Err(err).Msg("aborted snapshot download")
				pause, retry = retry, min(2*retry, maxRetryDelay) // each attempt may interrupt the takeover
			default:
				if !errors.Is(err, errReplayPreferred) && !i.isObserver() { // observers poll too often to log
					i.deps.Logger.Warn().Err(err).Dur("retry_after", retry).
						Msg("failed to install snapshot; will retry")
				}
				pause, retry = retry, min(2*retry, maxRetryDelay)
			}
		}
		timer.Reset(pause)
	}
}

// isObserver reports whether this node is an observer, whose binary can execute only a later version of the chain. An
// observer keeps up by installing each new snapshot instead of executing blocks (U4).
func (i *Installer) isObserver() bool {
	return i.deps.Executor != nil && i.deps.Executor.NeedsSnapshot(i.deps.Chain.State())
}

// needsSnapshot reports whether this node should look for a snapshot. An observer does so whenever a peer is ahead of
// it, and a follower whenever it cannot reproduce a block. If the sync mode allows it, a follower also looks for a
// snapshot when it needs blocks that a peer has pruned, or a peer is above [Installer.replayHeight] and PreferBlocks is
// not set. If the sync mode gives a start height, a node without blocks instead waits until a peer has reached that
// height.
//
// A node that returns after a long absence can win an election before it has found a snapshot, so an election winner
// keeps looking until its takeover is complete.
func (i *Installer) needsSnapshot() bool {
	v := i.deps.Follower.View()
	if i.isObserver() {
		return v.Members > 1 && i.deps.Follower.HighestPeer() > i.deps.Chain.Height()
	}
	if i.unreproducibleBlock().cause != nil {
		return v.Role != core.RoleLeader
	}
	if v.Leading || v.Members < 2 || !i.mayInstall() {
		return false
	}
	if i.cfg.Mode.From() > 0 {
		return i.deps.Follower.HighestPeer() >= i.cfg.Mode.From()
	}
	return i.needsPrunedBlocks() || !i.cfg.PreferBlocks && i.deps.Follower.HighestPeer() > i.replayHeight()
}

// observeReplay reports the progress of the replay to the planner, and returns this node's final height.
func (i *Installer) observeReplay() block.Height {
	local := i.deps.Chain.Height()
	i.planner.observe(time.Now(), local, i.deps.Follower.HighestPeer())
	return local
}

// replayHeight returns the height up to which this node would rather replay blocks than download a snapshot.
func (i *Installer) replayHeight() block.Height {
	return i.deps.Chain.Height() + i.planner.replayLimit(i.deps.SnapshotLag)
}

// canReplay reports whether replaying blocks is an alternative to installing a snapshot.
func (i *Installer) canReplay() bool {
	return !i.isObserver() && !i.needsPrunedBlocks() && i.unreproducibleBlock().cause == nil && i.cfg.Mode.From() == 0
}

// lagAt returns the number of blocks by which a node at height h trails the highest peer.
func (i *Installer) lagAt(h block.Height) block.Height {
	return max(i.deps.Follower.HighestPeer(), h) - h
}

// needsPrunedBlocks reports whether a peer has pruned blocks that this node needs in order to advance.
func (i *Installer) needsPrunedBlocks() bool {
	local := i.deps.Chain.Height()
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.prunedBelow > local+1
}

// tryInstall finds a snapshot that peers offer, and installs it unless replaying blocks is preferable.
func (i *Installer) tryInstall(ctx context.Context) error {
	defer i.deps.Follower.SetSnapshotPending(false) // resume block fetching, which Run suspends on a new node
	offer, err := i.findSnapshotOffer(ctx)
	if err != nil {
		return fmt.Errorf("query peers: %w", err)
	}
	header := &offer.Final.Block.Header
	if err := i.checkWorthInstalling(header.Height); err != nil {
		return err
	}
	// This binary could not execute the blocks after the snapshot (internals/execution.md U3).
	if ex := i.deps.Executor; ex != nil && !ex.HasCode(header.ChainVersion) && !i.isObserver() {
		return fmt.Errorf(
			"snapshot at height %d requires version %s, which this binary does not support: install a newer binary",
			header.Height, header.ChainVersion)
	}
	return i.Install(ctx, offer)
}

func (i *Installer) findSnapshotOffer(ctx context.Context) (fastsync.Offer, error) {
	switch r, from := i.unreproducibleBlock(), i.cfg.Mode.From(); {
	case r.cause != nil && from > 0:
		return i.deps.Snapshots.OfferAtLeast(ctx, r.Height, max(from, block.Height(i.cfg.Pin.Height)))
	case r.cause != nil:
		return i.deps.Snapshots.OfferAtLeast(ctx, max(r.Height, block.Height(i.uncertified.Load()+1)), 0)
	case from > 0:
		return i.deps.Snapshots.OfferAt(ctx, from)
	}
	// The latest checkpoint of a fast chain can be many thousands of blocks old. A member that is far behind therefore
	// asks for a newer one, and keeps replaying blocks in the meantime. A node that cannot replay takes any snapshot.
	least, canReplay := i.replayHeight()+1, i.canReplay()
	if i.deps.Members != nil && canReplay && i.lagAt(least) >= i.planner.replayLimit(i.deps.SnapshotLag) {
		return i.deps.Snapshots.OfferAtLeast(ctx, least, 0)
	}
	offer, err := i.deps.Snapshots.LatestOffer(ctx)
	if canReplay && errors.Is(err, fastsync.ErrNoSnapshot) {
		return offer, errReplayPreferred // for example, a new chain has not reached its first checkpoint
	}
	return offer, err
}

// checkWorthInstalling returns errReplayPreferred if the snapshot at height h is not worth trying. An offer does not
// say how many bytes this node lacks, so only [Installer.watchDownload] can tell whether the download is faster.
func (i *Installer) checkWorthInstalling(h block.Height) error {
	switch {
	case h <= i.deps.Store.Committed().Height:
		return fmt.Errorf("%w: the latest snapshot offered is at height %d, and this node is at height %d",
			errReplayPreferred, h, i.deps.Chain.Height())
	case !i.canReplay(), h > i.replayHeight():
		return nil
	}
	return errReplayPreferred
}

// Install downloads the offered snapshot and installs it. Block fetching is suspended in the meantime. Install gives up
// if replaying the blocks turns out to be faster.
//
// If this node becomes the leader, or wins an election while the transfer is stuck, Install aborts and returns
// ErrElected. No checkpoints are written during a transfer, and a leader that cannot write checkpoints soon stops
// producing blocks. The next transfer reuses the part of the state that has already been verified.
func (i *Installer) Install(ctx context.Context, offer fastsync.Offer) (err error) {
	i.setBusy(true)
	defer i.setBusy(false)
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer func() {
		if err != nil && errors.Is(context.Cause(ctx), ErrElected) {
			err = ErrElected
		}
	}()
	started := time.Now()
	if i.deps.Election != nil {
		wg.Go(func() {
			if i.deps.Election.AwaitLeading(ctx) {
				cancel(ErrElected)
			}
		})
		wg.Go(func() { cancel(i.holdCampaign(ctx, started)) })
	}
	wg.Go(func() { i.logProgress(ctx) })

	log := i.deps.Logger
	h, local := offer.Final.Block.Header.Height, i.deps.Chain.Height()
	lagBefore := i.lagAt(local)
	log.Info().Uint64("height", uint64(h)).Uint64("local_height", uint64(local)).Strs("from", offer.Peers).
		Msg("started downloading snapshot from peers")
	writer, snapshot, err := i.download(ctx, offer)
	if err != nil {
		return fmt.Errorf("snapshot at height %d: %w", h, err)
	}
	defer writer.Close()
	if err := i.installFetchedSnapshot(ctx, snapshot); err != nil {
		return err
	}
	h = snapshot.Final.Block.Header.Height // the transfer may have switched to a newer snapshot
	p, lag := i.deps.Snapshots.Progress(), i.lagAt(h)
	i.planner.onInstalled(h, lagBefore, lag)
	log.Info().Uint64("height", uint64(h)).Uint64("bytes", p.Bytes).Uint64("nodes", p.Nodes).
		Dur("took", time.Since(started)).Uint64("lag", uint64(lag)).
		Msg("finished fast sync; resuming block replication")
	return nil
}

// holdCampaign keeps this node out of elections for as long as the transfer that began at started makes progress. It
// returns ErrElected if the node has won an election and the transfer is stuck, and nil when ctx is done.
func (i *Installer) holdCampaign(ctx context.Context, started time.Time) error {
	defer i.deps.Election.HoldCampaign(false)
	for requested := started; wait.Sleep(ctx, holdInterval); {
		p := i.deps.Snapshots.Progress()
		if !p.Running {
			// Only the download can get stuck. The steps before and after it are local, or have short timeouts.
			requested = time.Now()
		}
		stuck := min(time.Since(requested), time.Since(p.AdvancedAt)) > stuckAfter
		// The node may catch up through replication in the meantime, and then no longer needs the snapshot.
		needed := i.deps.Store.Committed().Height < p.Height
		i.deps.Election.HoldCampaign(p.AdvancedAt.After(started) && !stuck && needed)
		if stuck && i.deps.Follower.View().Role == core.RoleLeader {
			return ErrElected
		}
	}
	return nil
}

func (i *Installer) setBusy(on bool) {
	i.mu.Lock()
	i.busy = on
	i.mu.Unlock()
	i.deps.Follower.SetSnapshotPending(on)
}

// logProgress periodically logs the progress of the transfer until ctx is done.
func (i *Installer) logProgress(ctx context.Context) {
	for wait.Sleep(ctx, progressInterval) {
		p := i.deps.Snapshots.Progress()
		i.deps.Logger.Info().Uint64("height", uint64(p.Height)).Float64("done", p.Done).Uint64("bytes", p.Bytes).
			Uint64("chunks", p.Chunks).Uint64("known", p.Known).Float64("bytes_per_second", p.BytesPerSecond).
			Dur("remaining", p.Remaining).Msg("downloading snapshot")
	}
}

// installFetchedSnapshot installs a snapshot whose state has been downloaded into the store. If this node is a
// candidate, it first waits for the election to finish.
func (i *Installer) installFetchedSnapshot(ctx context.Context, s *blockstore.SnapshotInstall) error {
	b := s.Final.Block
	term, err := i.commitTerm(ctx, replication.Ref{Height: b.Header.Height, Hash: b.Hash()})
	if err != nil {
		return err
	}
	s.Final.CTerm = uint64(term)
	for {
		err := i.deps.Follower.ReplaceChain(ctx, s)
		if !errors.Is(err, replication.ErrLeaderOrCandidate) || !i.deps.Election.AwaitFollower(ctx) {
			return err
		}
	}
}

// commitTerm returns the highest term among the commit certificates for a block that this node has received or that
// other members have stored. A block's signature proves that it is final, but not in which term it was committed, and
// that term determines how up to date this node's chain is considered in a takeover (PROTOCOL R11). Only members of
// the same cluster respond to the query. On a replica, commitTerm returns 0.
func (i *Installer) commitTerm(ctx context.Context, ref replication.Ref) (core.Term, error) {
	if i.deps.Members == nil {
		return 0, nil
	}
	ctx, cancel := context.WithTimeout(ctx, commitTermTimeout)
	defer cancel()
	for {
		best, err := i.deps.Election.CommitTerm(ctx, ref)
		if err != nil {
			return 0, err
		}
		for _, id := range i.deps.Members.Connected() {
			term, err := i.deps.Members.CommitTerm(ctx, id, ref)
			if err != nil {
				i.deps.Logger.Debug().Err(err).Str("peer", id).Stringer("block", ref).
					Msg("failed to fetch commit certificate from peer")
				continue
			}
			best = max(best, term)
		}
		if best > 0 {
			return best, nil
		}
		if !wait.Sleep(ctx, commitTermRetryDelay) {
			i.uncertified.Store(uint64(ref.Height))
			return 0, fmt.Errorf("no member has a commit certificate for block %v", ref)
		}
	}
}
