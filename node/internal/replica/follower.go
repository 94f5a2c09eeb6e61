package replica

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/internal/catchup/fastsync"
	"github.com/baton-ha/baton/node/internal/consensus/replication"
	"github.com/baton-ha/baton/node/internal/execution"
	"github.com/baton-ha/baton/node/internal/fullnode"
	"github.com/baton-ha/baton/node/internal/pkg/pubsub"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

const (
	// minRetryDelay is the initial backoff after a failed block fetch. It doubles up to maxRetryDelay. Learning of a
	// new height triggers an immediate retry.
	minRetryDelay, maxRetryDelay = 2 * time.Millisecond, time.Second
	// pruneCheckAfter is the backoff at which the follower starts checking whether the processors have pruned the block
	// that it needs.
	pruneCheckAfter = 100 * time.Millisecond
)

// follower fetches and executes blocks until this replica's chain reaches the highest height known to be final.
type follower struct {
	chain    *execution.Follower
	fullNode *fullnode.Node
	source   *fastsync.Client // downloads blocks and states
	upstream *upstream
	fork     *forkDetector
	log      zerolog.Logger
	signal   chan struct{} // signaled when wanted or snapshotPending changes

	mu              sync.Mutex
	wanted          block.Height
	snapshotPending bool
	refused         block.Height // height of a block that this node failed to reproduce
	// interruptApply makes the running call of applyBlock, if any, stop waiting for a checkpoint.
	interruptApply context.CancelFunc

	extending sync.Mutex // held while the chain is extended or replaced
	forked    error      // why the chain can never be extended again, or nil; guarded by extending
}

// raiseTargetHeight tells the follower that height h is final on another node and should be fetched. It does not block.
func (f *follower) raiseTargetHeight(h block.Height) {
	f.mu.Lock()
	higher := h > f.wanted
	f.wanted = max(f.wanted, h)
	f.mu.Unlock()
	if higher {
		wait.Wake(f.signal)
	}
}

// SetSnapshotPending implements catchup.Follower.
func (f *follower) SetSnapshotPending(on bool) {
	f.mu.Lock()
	f.snapshotPending = on
	f.mu.Unlock()
	wait.Wake(f.signal)
}

// nextRange returns the range of heights to fetch, or false if nothing should be fetched now.
func (f *follower) nextRange() (from, to block.Height, ok bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	local := f.chain.Final().Height()
	return local + 1, f.wanted, f.wanted > local && !f.snapshotPending && f.refused != local+1 &&
		f.checkOutdated() == nil
}

// run keeps extending the chain until ctx is canceled.
func (f *follower) run(ctx context.Context) {
	pause, outdated := minRetryDelay, false
	if err := f.checkOutdated(); errors.Is(err, execution.ErrNoState) {
		f.log.Warn().Err(err).Msg("this binary cannot reproduce block 0; waiting to fetch a state from a processor")
	}
	for {
		var retry <-chan time.Time
		if err := f.checkOutdated(); err != nil && !outdated && !errors.Is(err, execution.ErrNoState) {
			outdated = true
			f.log.Error().Err(err).Msg(
				"paused at the last block that this binary can execute; still serving reads")
		}
		if from, to, ok := f.nextRange(); ok {
			err := f.fetchAndApply(ctx, from, to)
			switch {
			case err == nil:
				pause = minRetryDelay
				continue
			case ctx.Err() != nil:
				return
			case errors.Is(err, fastsync.ErrUntrusted), errors.Is(err, execution.ErrForked),
				errors.Is(err, blockstore.ErrFailed), blockstore.IsStateUnusable(err):
				f.fullNode.Fail(err)
				return
			}
			f.log.Debug().Err(err).Uint64("height", uint64(from)).Msg("failed to fetch the next block")
			if pause >= pruneCheckAfter {
				f.checkPruned(ctx, from)
			}
			retry = time.After(pause)
			pause = min(2*pause, maxRetryDelay)
		}
		select {
		case <-f.signal:
		case <-retry:
		case <-ctx.Done():
			return
		}
	}
}

// fetchAndApply downloads and applies the first blocks of the range. It returns early, without an error, if a snapshot
// is installed in the meantime.
func (f *follower) fetchAndApply(ctx context.Context, from, to block.Height) error {
	blocks, err := f.source.NextBlocks(ctx, from, to)
	if err != nil {
		return err
	}
	for _, b := range blocks {
		if more, err := f.applyBlock(ctx, b); err != nil || !more {
			return err
		}
	}
	return nil
}

// applyBlock executes and appends b, unless a snapshot has replaced the chain in the meantime. more reports whether the
// caller should continue with the next block.
func (f *follower) applyBlock(ctx context.Context, b block.Final) (more bool, err error) {
	f.extending.Lock()
	defer f.extending.Unlock()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	f.mu.Lock()
	f.interruptApply = cancel
	f.mu.Unlock()
	if _, _, ok := f.nextRange(); !ok || b.Block.Header.Height != f.chain.Final().Height()+1 {
		return false, nil
	}
	err = f.chain.Add(ctx, b)
	if errors.Is(err, execution.ErrForked) {
		f.forked = err
	}
	if errors.Is(err, statemachine.ErrNondeterministic) {
		f.mu.Lock()
		f.refused = b.Block.Header.Height
		f.mu.Unlock()
		f.fullNode.Installer.OnNotReproduced(replication.Ref{Height: b.Block.Header.Height, Hash: b.Block.Hash()}, err)
		return false, nil
	}
	return true, err
}

// ReplaceChain replaces the chain with a snapshot whose state is already in the store. Block fetching must be paused.
func (f *follower) ReplaceChain(_ context.Context, s *blockstore.SnapshotInstall) error {
	// A block that was applied during the download may be waiting for a checkpoint, which in turn waits for this
	// install. The snapshot supersedes that checkpoint.
	f.mu.Lock()
	if f.interruptApply != nil && s.Final.Block.Header.Height > f.chain.Final().Height() {
		f.interruptApply()
	}
	f.mu.Unlock()
	f.extending.Lock()
	defer f.extending.Unlock()
	if f.forked != nil {
		return f.forked // leave the lost blocks where the operator expects to find them (internals/recovery.md F5)
	}
	if h := s.Final.Block.Header.Height; h <= f.chain.Final().Height() {
		return fmt.Errorf("the snapshot at block %d is not newer than this node's chain", h)
	}
	return f.chain.Install(s)
}

// checkPruned asks a processor whether it has pruned block next, and notifies the snapshot installer if so.
func (f *follower) checkPruned(ctx context.Context, next block.Height) {
	ctx, cancel := context.WithTimeout(ctx, indexTimeout)
	defer cancel()
	if s, err := f.upstream.reads.Status(ctx); err == nil && s.Base > next {
		f.fullNode.Installer.OnPruned(s.Base, "upstream")
	}
}

// checkOutdated returns an error that explains why this binary cannot follow the chain any further, or nil if it can
// (internals/execution.md U3).
func (f *follower) checkOutdated() error {
	err := f.fullNode.CheckAppVersion()
	if err != nil && !f.fullNode.Executor.NeedsSnapshot(f.fullNode.Final.State()) {
		return fmt.Errorf("%w; replicas must be upgraded before the processors", err)
	}
	return err
}

// HighestPeer implements catchup.Follower.
func (f *follower) HighestPeer() block.Height { return f.upstream.view().highest }

// View implements catchup.Follower. It presents the replica as an additional cluster member that is always a follower.
// A replica on a dead fork appears to be alone, so that it does not install a snapshot over the lost blocks.
func (f *follower) View() *replication.View {
	if f.fork.forked.Load() {
		return &replication.View{Role: core.RoleFollower, Members: 1}
	}
	v := f.upstream.view()
	return &replication.View{
		Role: core.RoleFollower, Leader: v.Leader, LeaderHeight: v.highest, Members: 1 + len(v.Members),
	}
}

// blockPublisher publishes an event for each block that becomes final. It implements [execution.Observer].
type blockPublisher struct{ events *pubsub.Topic[api.Event] }

func (p blockPublisher) Finalized(b *block.Block) {
	p.events.Publish(api.Event{Block: api.NewBlockEvent(b)})
}

func (p blockPublisher) Installed(b *block.Block, _ *statemachine.State) { p.Finalized(b) }

// Rejected does nothing, because only leaders reject transactions.
func (blockPublisher) Rejected(core.Term, []execution.Rejection) {}
