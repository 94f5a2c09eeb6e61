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
// files of the new node to opts.Out, and locks the old machine out. The member must not be the node n. With force it
// may be healthy, the cluster may be paused, and old blocks may be lost.
func (n *Node) Replace(ctx context.Context, opts config.JoinOptions, force bool) (*config.JoinResult, error) {
	var own api.Status
	if err := n.Call(ctx, http.MethodGet, "/status", nil, &own); err != nil {
		return nil, err
	}
	if own.ID == opts.ID {
		return nil, fmt.Errorf("%s is the node of this config: run the command on another member", opts.ID)
	}
	c, err := n.AwaitSafe(ctx, SettleTime, func(c *api.Cluster) error { return mayReplace(c, opts.ID, force) })
	if err != nil {
		return nil, fmt.Errorf("%s is not replaced: %w", opts.ID, err)
	}
	opts.Replace = true
	opts.Like = n.ConfigFile
	res, err := n.Binary.WriteNewNode(opts)
	if err != nil {
		return nil, fmt.Errorf("%s is not replaced: %w", opts.ID, err)
	}
	if err := n.readmit(ctx, c, api.MemberRequest{
		Op: api.MemberReplace, ID: res.ID, Key: res.PublicKey, Addr: res.Gossip, PeerAddr: res.Peer, Force: true,
	}); err != nil {
		return nil, fmt.Errorf("%w; run the command again with an empty --out", err)
	}
	return res, nil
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

// readmit gives a member another key or other addresses. A leader transfers its leadership first.
func (n *Node) readmit(ctx context.Context, c *api.Cluster, req api.MemberRequest) error {
	if err := n.TransferFrom(ctx, c, req.ID); err != nil {
		return err
	}
	return n.Call(ctx, http.MethodPost, "/members", req, new(api.Members))
}

// TransferFrom transfers the leadership to another voter if the member id leads.
func (n *Node) TransferFrom(ctx context.Context, c *api.Cluster, id string) error {
	if c.Leader != id {
		return nil
	}
	return n.Call(ctx, http.MethodPost, "/leader/transfer", api.TransferRequest{}, new(api.Leader))
}
