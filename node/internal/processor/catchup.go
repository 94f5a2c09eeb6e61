package processor

import (
	"context"
	"errors"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/cluster"
	"github.com/baton-ha/baton/node/internal/consensus"
	"github.com/baton-ha/baton/node/internal/consensus/replication"
	"github.com/baton-ha/baton/node/internal/execution"
	"github.com/baton-ha/baton/node/internal/fullnode"
	"github.com/baton-ha/baton/node/internal/membership"
	"github.com/baton-ha/baton/node/internal/pkg/pubsub"
)

// chainFollower lets package catchup replace the chain of a processor. It implements catchup.Follower and
// catchup.Election.
type chainFollower struct {
	*consensus.Loop
	fullNode *fullnode.Node
	view     *pubsub.Value[replication.View]
	engine   *execution.Engine
	peers    *membership.PeerList
	reports  *cluster.Reports
}

// View implements catchup.Follower.
func (c *chainFollower) View() *replication.View { return c.view.Load() }

// HighestPeer returns the highest final height that any other node is known to have reached.
func (c *chainFollower) HighestPeer() block.Height {
	h := c.view.Load().LeaderHeight
	for _, p := range c.peers.Allowed() {
		h = max(h, c.reports.Report(p.ID).Height)
	}
	return h
}

// ReplaceChain installs a snapshot that is already in the store. If the node's processor key does not match the
// snapshot's chain, the node stops.
func (c *chainFollower) ReplaceChain(ctx context.Context, s *blockstore.SnapshotInstall) error {
	snapshot, err := c.engine.OpenSnapshot(s)
	if errors.Is(err, execution.ErrWrongKey) {
		c.fullNode.Fail(err)
	}
	if err != nil {
		return err
	}
	return c.engine.InstallSnapshot(ctx, snapshot)
}

// AwaitLeading implements catchup.Election.
func (c *chainFollower) AwaitLeading(ctx context.Context) bool {
	return c.view.Wait(ctx, func(v *replication.View) bool { return v.Leading })
}

// AwaitFollower implements catchup.Election.
func (c *chainFollower) AwaitFollower(ctx context.Context) bool {
	return c.view.Wait(ctx, func(v *replication.View) bool { return consensus.MayInstallSnapshot(v.Role) })
}
