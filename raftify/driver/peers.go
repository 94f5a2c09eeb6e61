package driver

import (
	"errors"
	"fmt"
	"slices"

	"github.com/baton-ha/baton/raftify/core"
)

// ErrOtherPeers is returned by SetPeers when the list has other ids than the node was started with, or another
// address of this node.
var ErrOtherPeers = errors.New("the peers are not those that the node was started with")

// SetPeers changes the addresses of the peers of a running node (Config.Peers). The ids of the
// peers and this node's own address must stay the same. The cluster's configuration does not change. If it has
// another address of a member, messages go to both.
func (n *Node) SetPeers(peers []core.Peer) error {
	next := n.cfg
	next.Peers = slices.Clone(peers)
	if err := errors.Join(next.validatePeers()...); err != nil {
		return fmt.Errorf("set peers: %w", err)
	}
	old, now := *addresses(n.cfg.peers()), *addresses(next.peers())
	same := len(old) == len(now) && old[n.cfg.ID] == now[n.cfg.ID]
	for id := range now {
		_, ok := old[id]
		same = same && ok
	}
	if !same {
		return fmt.Errorf("set peers: %w", ErrOtherPeers)
	}
	n.peers.Store(&now)
	if live, ok := n.liveness(); ok {
		if g, ok := live.(*gossip); ok {
			g.setPeers(&next)
		}
	}
	return nil
}

// addresses returns the addresses of peers by id.
func addresses(peers []core.Peer) *map[core.NodeID]string {
	m := make(map[core.NodeID]string, len(peers))
	for _, p := range peers {
		m[p.ID] = p.Addr
	}
	return &m
}
