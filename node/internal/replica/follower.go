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
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/consensus/replication"
	"github.com/baton-ha/baton/node/internal/base"
	"github.com/baton-ha/baton/node/internal/catchup/statesync"
	"github.com/baton-ha/baton/node/internal/execution"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/wait"
)

const (
	// fetchRetry is the first pause after the next block could not be fetched. It doubles up to longestRetry. A new
	// height ends it.
	fetchRetry, longestRetry = 2 * time.Millisecond, time.Second
	// baseAfter is the pause after which the follower checks whether the processors still have the next block.
	baseAfter = 100 * time.Millisecond
)

// follower brings the chain of this node to the height that is wanted.
type follower struct {
	chain    *execution.Follower
	base     *base.Base
	source   *statesync.Client // of blocks and states
	upstream *upstream
	log      zerolog.Logger
	signal   chan struct{} // wanted or snapshotPending has changed

	mu              sync.Mutex
	wanted          block.Height
	snapshotPending bool
	refused         block.Height // of a block that this node cannot reproduce

	extending sync.Mutex // held while the chain is extended or replaced
}

// want reports that a height is final on another node. It does not block.
func (f *follower) want(h block.Height) {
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

// next returns the blocks to fetch, and false if there are none now.
func (f *follower) next() (from, to block.Height, ok bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	own := f.chain.Final().Height()
	return own + 1, f.wanted, f.wanted > own && !f.snapshotPending && f.refused != own+1 && f.outdated() == nil
}

// run extends the chain until ctx ends.
func (f *follower) run(ctx context.Context) {
	pause, outdated := fetchRetry, false
	if err := f.outdated(); errors.Is(err, execution.ErrNoState) {
		f.log.Warn().Err(err).Msg("this program cannot reproduce block 0, so the replica waits for a processor's state")
	}
	for {
		var retry <-chan time.Time
		if err := f.outdated(); err != nil && !outdated && !errors.Is(err, execution.ErrNoState) {
			outdated = true
			f.log.Error().Err(err).Msg(
				"this replica stays at the last block that its program can execute, and goes on serving reads")
		}
		if from, to, ok := f.next(); ok {
			err := f.fetch(ctx, from, to)
			switch {
			case err == nil:
				pause = fetchRetry
				continue
			case ctx.Err() != nil:
				return
			case errors.Is(err, statesync.ErrUntrusted), errors.Is(err, execution.ErrOtherHistory),
				errors.Is(err, blockstore.ErrFailed), blockstore.IsStateUnusable(err):
				f.base.Fail(err)
				return
			}
			f.log.Debug().Err(err).Uint64("height", uint64(from)).Msg("fetch the next block")
			if pause >= baseAfter {
				f.checkPruned(ctx, from)
			}
			retry = time.After(pause)
			pause = min(2*pause, longestRetry)
		}
		select {
		case <-f.signal:
		case <-retry:
		case <-ctx.Done():
			return
		}
	}
}

// fetch extends the chain by the first blocks of a range. It ends early without an error when a snapshot is installed.
func (f *follower) fetch(ctx context.Context, from, to block.Height) error {
	blocks, err := f.source.NextBlocks(ctx, from, to)
	if err != nil {
		return err
	}
	for _, b := range blocks {
		if more, err := f.extend(ctx, b); err != nil || !more {
			return err
		}
	}
	return nil
}

// extend adds a block, unless a snapshot has replaced the chain below it.
func (f *follower) extend(ctx context.Context, b block.Final) (more bool, err error) {
	f.extending.Lock()
	defer f.extending.Unlock()
	if _, _, ok := f.next(); !ok || b.Block.Header.Height != f.chain.Final().Height()+1 {
		return false, nil
	}
	err = f.chain.Add(ctx, b)
	if errors.Is(err, chain.ErrNondeterministic) {
		f.mu.Lock()
		f.refused = b.Block.Header.Height
		f.mu.Unlock()
		f.base.Installer.NotReproduced(replication.Ref{Height: b.Block.Header.Height, Hash: b.Block.Hash()}, err)
		return false, nil
	}
	return true, err
}

// ReplaceChain replaces the chain by a snapshot that is stored.
func (f *follower) ReplaceChain(_ context.Context, s *blockstore.SnapshotInstall) error {
	f.extending.Lock()
	defer f.extending.Unlock()
	if h := s.Final.Block.Header.Height; h <= f.chain.Final().Height() {
		return fmt.Errorf("the snapshot of block %d is not newer than this node", h)
	}
	return f.chain.Install(s)
}

// checkPruned reports it if the processors have removed the next block.
func (f *follower) checkPruned(ctx context.Context, next block.Height) {
	ctx, cancel := context.WithTimeout(ctx, indexTimeout)
	defer cancel()
	if s, err := f.upstream.reads.Status(ctx); err == nil && s.Base > next {
		f.base.Installer.Pruned(s.Base, "upstream")
	}
}

// outdated returns why this program cannot follow the chain any further, nil if it can (PROTOCOL U3).
func (f *follower) outdated() error {
	err := f.base.MissingCode()
	if err != nil && !f.base.Executor.Observes(f.base.Final.State()) {
		return fmt.Errorf("%w; replicas are upgraded first, before the processors", err)
	}
	return err
}

// HighestPeer implements catchup.Follower.
func (f *follower) HighestPeer() block.Height { return f.upstream.view().highest }

// View implements catchup.Follower. A replica counts as one more member, which always follows.
func (f *follower) View() *replication.View {
	v := f.upstream.view()
	return &replication.View{
		Role: core.RoleFollower, Leader: v.Leader, LeaderHeight: v.highest, Members: 1 + len(v.Members),
	}
}

// Finalized implements execution.Observer.
func (f *follower) Finalized(b *block.Block) {
	f.base.Events.Publish(api.Event{Block: api.NewBlockEvent(b)})
}

// Installed implements execution.Observer.
func (f *follower) Installed(b *block.Block, _ *chain.State) { f.Finalized(b) }

// Rejected implements execution.Observer. Only leaders reject.
func (*follower) Rejected(core.Term, []execution.Rejection) {}
