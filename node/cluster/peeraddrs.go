package cluster

import (
	"maps"

	"github.com/baton-ha/baton/raftify/core"
)

// PeerMove has the addresses of a peer that was last reached at another address than that in the config file.
type PeerMove struct {
	// Configured is the peer address in the config file. The move does not count after that address has changed.
	Configured string `json:"configured"`
	Peer       string `json:"peer"`
	Gossip     string `json:"gossip"`
}

// GossipAddrs returns the last known gossip addresses of the peers that have moved.
func (k *PeerKeys) GossipAddrs() map[core.NodeID]string {
	addrs := map[core.NodeID]string{}
	for id, move := range k.Moved {
		addrs[core.NodeID(id)] = move.Gossip
	}
	return addrs
}

// movedPeers compares the addresses of the config file with those at which the link has reached the peers. A peer that
// was not reached in this run keeps its entry of before.
func (p *PeerList) movedPeers(before map[string]PeerMove) map[string]PeerMove {
	moved := map[string]PeerMove{}
	maps.Copy(moved, before)
	cfg := p.applied.Load()
	if cfg == nil {
		return moved
	}
	for _, x := range p.Configured() {
		member, isMember := cfg.Member(core.NodeID(x.ID))
		switch addr := p.link.Reached(x.ID); {
		case addr == x.Addr:
			delete(moved, x.ID)
		case addr != "" && isMember:
			moved[x.ID] = PeerMove{Configured: x.Addr, Peer: addr, Gossip: member.Addr}
		}
	}
	return moved
}
