package node

import (
	"context"

	"github.com/baton-ha/baton/raftify/driver"
)

// DeathNotice returns a message that tells the other nodes that this run of this node has ended, signed with the node's
// own key (PROTOCOL R23a). It is for a supervisor, which sends it in one UDP packet to each of NoticeTargets after it
// has seen this process exit. Until then it is a secret.
func (n *Node) DeathNotice() []byte {
	return driver.SignExitNotice(n.cfg.Peer.Key, n.raft.ExitNotice())
}

// NoticeTargets returns the gossip addresses, host:port, of all other nodes that this one knows.
func (n *Node) NoticeTargets() []string {
	var out []string
	for _, m := range n.raft.Members() {
		if !m.Self && m.Addr != "" {
			out = append(out, n.raft.Addr(m.ID))
		}
	}
	return out
}

// Turned returns when the owner loop has processed an input since the call, or with an error when ctx ends first. With
// it a supervisor can tell a busy node from a stuck one.
func (n *Node) Turned(ctx context.Context) error { return n.raft.AwaitLoop(ctx) }
