package operator

import (
	"context"
	"fmt"
	"net/http"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/admin/health"
	"github.com/baton-ha/baton/node/api"
)

// Replace gives the place of a member to a new machine. It checks that the cluster works without the member, writes the
// files of the new node to next.Out, and locks the old machine out. The member must not be the node n. With force it
// may be healthy, the cluster may be paused, and old blocks may be lost.
func (n *Node) Replace(ctx context.Context, next config.NewNode, force bool) (*config.JoinResult, error) {
	var own api.Status
	if err := n.Call(ctx, http.MethodGet, "/status", nil, &own); err != nil {
		return nil, err
	}
	if own.ID == next.ID {
		return nil, fmt.Errorf("%s is the node of this config: run the command on another member", next.ID)
	}
	c, err := n.AwaitSafe(ctx, SettleTime, func(c *api.Cluster) error { return mayReplace(c, next.ID, force) })
	if err != nil {
		return nil, fmt.Errorf("%s is not replaced: %w", next.ID, err)
	}
	if err := n.TransferFrom(ctx, c, next.ID); err != nil {
		return nil, fmt.Errorf("%s is not replaced: %w", next.ID, err)
	}
	written, err := n.writeFiles(config.JoinOptions{Nodes: []config.NewNode{next}, Replace: true})
	if err != nil {
		return nil, fmt.Errorf("%s is not replaced: %w", next.ID, err)
	}
	if err := n.admit(ctx, written[0], api.MemberReplace, true); err != nil {
		return nil, discard(written, err)
	}
	return &written[0], nil
}

// mayReplace returns nil if the machine of a member may be locked out. A healthy member is refused without force,
// because its id was probably a mistake.
func mayReplace(c *api.Cluster, id string, force bool) error {
	m, known := MemberOf(c, id)
	if known && force && (!m.Voter || health.MayStop(c, m.ID) == nil) {
		return nil
	}
	healthy := m.Alive && health.Fresh(m) && m.Ready && !m.Stopping && len(m.Problems) == 0
	if healthy && !force {
		return fmt.Errorf("%s answers and is healthy: check --id; stop that node first, or use --force "+
			"to lock it out at once", health.Name(m.ID, m.Addr))
	}
	return mayBeginAgain(c, id)
}

// TransferFrom transfers the leadership to another voter if the member id leads.
func (n *Node) TransferFrom(ctx context.Context, c *api.Cluster, id string) error {
	if c.Leader != id {
		return nil
	}
	return n.Call(ctx, http.MethodPost, "/leader/transfer", api.TransferRequest{}, new(api.Leader))
}
