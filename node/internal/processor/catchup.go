package processor

import (
	"context"
	"errors"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/consensus"
	"github.com/baton-ha/baton/node/internal/consensus/replication"
	"github.com/baton-ha/baton/node/internal/execution"
	"github.com/baton-ha/baton/raftify/core"
)

// catchupAdapter adapts Node to the catchup.Follower and catchup.Election interfaces.
type catchupAdapter struct{ node *Node }

// View implements catchup.Follower.
func (c catchupAdapter) View() *replication.View { return c.node.view.Load() }

// HighestPeer returns the highest final height that any other node is known to have reached.
func (c catchupAdapter) HighestPeer() block.Height {
	h := c.node.view.Load().LeaderHeight
	for _, p := range c.node.peers.Allowed() {
		h = max(h, c.node.peerStatus.Report(p.ID).Height)
	}
	return h
}

// ReplaceChain installs a snapshot that is already in the store. If the node's processor key does not match the
// snapshot's chain, the node stops.
func (c catchupAdapter) ReplaceChain(ctx context.Context, s *blockstore.SnapshotInstall) error {
	snapshot, err := c.node.engine.OpenSnapshot(s)
	if errors.Is(err, execution.ErrWrongKey) {
		c.node.fullNode.Fail(err)
	}
	if err != nil {
		return err
	}
	return c.node.engine.InstallSnapshot(ctx, snapshot)
}

// AwaitLeading implements catchup.Election.
func (c catchupAdapter) AwaitLeading(ctx context.Context) bool {
	return c.node.view.Wait(ctx, func(v *replication.View) bool { return v.Leading })
}

// HoldCampaign implements catchup.Election.
func (c catchupAdapter) HoldCampaign(on bool) { c.node.loop.HoldCampaign(on) }

// AwaitFollower implements catchup.Election.
func (c catchupAdapter) AwaitFollower(ctx context.Context) bool {
	return c.node.view.Wait(ctx, func(v *replication.View) bool { return consensus.MayInstallSnapshot(v.Role) })
}

// SetSnapshotPending implements catchup.Follower.
func (c catchupAdapter) SetSnapshotPending(on bool) { c.node.loop.SetSnapshotPending(on) }

// CommitTerm implements catchup.Election.
func (c catchupAdapter) CommitTerm(ctx context.Context, ref replication.Ref) (core.Term, error) {
	return c.node.loop.CommitTerm(ctx, ref)
}
