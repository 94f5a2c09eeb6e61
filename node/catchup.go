package node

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

// catchingUp adapts Node to the catchup.Follower and catchup.Election interfaces.
type catchingUp Node

// View implements catchup.Follower.
func (n *catchingUp) View() *replication.View { return n.view.Load() }

// HighestPeer returns the highest final height that any other node is known to have reached.
func (n *catchingUp) HighestPeer() block.Height {
	h := n.view.Load().LeaderHeight
	for _, p := range n.peers.Allowed() {
		h = max(h, n.peerStatus.Report(p.ID).Height)
	}
	return h
}

// ReplaceChain installs a snapshot that is already in the store. If the node's processor key does not match the
// snapshot's chain, the node stops.
func (n *catchingUp) ReplaceChain(ctx context.Context, s *blockstore.SnapshotInstall) error {
	snapshot, err := n.engine.OpenSnapshot(s)
	if errors.Is(err, execution.ErrWrongKey) {
		n.base.Fail(err)
	}
	if err != nil {
		return err
	}
	return n.engine.InstallSnapshot(ctx, snapshot)
}

// AwaitElected implements catchup.Election.
func (n *catchingUp) AwaitElected(ctx context.Context) bool {
	return n.view.Wait(ctx, func(v *replication.View) bool { return v.Role == core.RoleLeader })
}

// AwaitFollower implements catchup.Election.
func (n *catchingUp) AwaitFollower(ctx context.Context) bool {
	return n.view.Wait(ctx, func(v *replication.View) bool { return consensus.MayInstall(v.Role) })
}

// SetSnapshotPending implements catchup.Follower.
func (n *catchingUp) SetSnapshotPending(on bool) { n.loop.SetSnapshotPending(on) }

// CommitTerm implements catchup.Election.
func (n *catchingUp) CommitTerm(ctx context.Context, ref replication.Ref) (core.Term, error) {
	return n.loop.CommitTerm(ctx, ref)
}
