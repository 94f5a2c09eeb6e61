package operator

import (
	"context"
	"errors"
	"fmt"
	"net"

	"github.com/baton-ha/baton/config/provision"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/health"
	"github.com/baton-ha/baton/node/internal/transport/admin"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
)

// Move changes the node's host, first in the cluster's configuration and then in the node's config file. The operator
// must then restart the node at the new address. If the node is not running, only the file changes and running is
// false; Move must be repeated once the node has started. If force is true, the chain is allowed to stall during the
// restart, and the host name does not have to resolve yet.
func (n *Node) Move(ctx context.Context, host string, force bool) (move *provision.Move, running bool, err error) {
	if move, err = provision.PlanMove(n.Binary.Program, n.ConfigFile, host); err != nil {
		return nil, false, err
	}
	if !force {
		if _, err := net.DefaultResolver.LookupHost(ctx, host); err != nil {
			return nil, false, fmt.Errorf("%s was not moved: %w; use --force if the name will resolve later",
				move.ID, err)
		}
	}
	_, err = n.Client().Status(ctx)
	if err == nil {
		err = n.announceMove(ctx, move, force)
	}
	if err != nil && !errors.Is(err, admin.ErrNoNode) {
		return nil, false, fmt.Errorf("%s was not moved: %w", move.ID, err)
	}
	return move, err == nil, move.Write()
}

// announceMove checks that the node can be stopped safely, and registers its new addresses with the cluster.
func (n *Node) announceMove(ctx context.Context, move *provision.Move, force bool) error {
	c, err := n.AwaitSafe(ctx, convergeTimeout, func(c *api.Cluster) error {
		if err := health.CheckStop(c, move.ID); err != nil && !force {
			return fmt.Errorf("%w; use --force to accept that the chain stalls during the move", err)
		}
		return nil
	})
	if err != nil {
		return err
	}
	// Skip the membership change if there is no leader, if this node is the only live voter, or if it has left (adding
	// it again would give it back its vote). The node then announces its address when it starts.
	m, _ := health.FindMember(c, move.ID)
	if m.Held || c.Leader == "" || c.Leader == m.ID && health.Assess(c).Alive == 1 {
		return nil
	}
	if err := n.transferLeadershipFrom(ctx, c, move.ID); err != nil {
		return err
	}
	return n.admit(ctx, move.JoinResult, adminapi.MemberAdd, false)
}
