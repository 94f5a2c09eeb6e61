package driver

import (
	"context"
	"errors"
	"fmt"

	"github.com/baton-ha/baton/raftify/core"
)

// Open makes a node, starts it and waits until it knows a leader. On the first start of a cluster that takes until
// Config.Expect nodes have met and elected one. If ctx ends before, Open closes the node and returns an error. It
// combines New, Start and WaitLeader.
func Open(ctx context.Context, opt Options) (*Node, error) {
	n, err := New(opt)
	if err != nil {
		return nil, err
	}
	if err := n.Start(); err != nil { //nolint:contextcheck // the node runs until Close; ctx limits only the wait
		return nil, errors.Join(err, n.Close())
	}
	if _, err := n.WaitLeader(ctx); err != nil {
		return nil, errors.Join(fmt.Errorf("bootstrap: %w", err), n.Close())
	}
	return n, nil
}

// State returns this node's role in the election.
func (n *Node) State() core.Role { return n.status.Load().Role }

// Term returns the newest term that this node knows. It never falls, also across restarts.
func (n *Node) Term() core.Term { return n.status.Load().Term }

// Leader returns the leader of the present term, or "" if this node does not know it. Use it to forward requests. To
// act as the leader, use Leadership or Lease.
func (n *Node) Leader() core.NodeID { return n.status.Load().Leader }

// ID returns this node's id.
func (n *Node) ID() core.NodeID { return n.cfg.ID }

// HealthScore returns memberlist's health score of this node: 0 is healthy. It rises when more probes than usual get
// no answer, as on an overloaded machine. It decides nothing. It is 0 without memberlist.
func (n *Node) HealthScore() int {
	live, ok := n.liveness()
	if g, is := live.(*gossip); ok && is {
		return g.list.GetHealthScore()
	}
	return 0
}
