package replication

import (
	"maps"
	"slices"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/raftify/core"
)

// A node that receives no heartbeats repeatedly asks all other members for certificates. Each of them answers with its
// newest certificate, and sends later ones at once until the node has not asked for a while (PROTOCOL R11). The node
// fetches the blocks from the sender of the certificate, and serves others in the same way. While all members receive
// the leader's heartbeats, none of these messages is sent.

// certificate is a received certificate whose block the own chain does not hold yet.
type certificate struct {
	CommitRecord
	from core.NodeID // its sender, who can serve the block
}

// subscriber is a member that asked this node for certificates.
type subscriber struct {
	askedAt core.Instant
	height  block.Height // of the newest certificate that it sent or was sent
}

// askMembers asks the members for certificates, once every half election timeout, when no heartbeat has come for longer
// than most elections take.
func (c *Chain) askMembers() {
	half := c.opt.MinElection / 2
	if c.status.Role == core.RoleLeader || c.now.SinceMin(c.lastHeartbeatAt) < 3*half ||
		c.now.SinceMin(c.certificatesAskedAt) < half {
		return
	}
	c.certificatesAskedAt = c.now
	for _, m := range c.status.Cfg.Members {
		if m.ID != c.opt.ID {
			c.send(m.ID, Message{Type: MsgCommitted, Ref: c.commit, CTerm: c.commitTerm, Resend: true})
		}
	}
}

// noteSubscriber records which certificate the sender of a message has, and whether it asks for later ones.
func (c *Chain) noteSubscriber(m Message) {
	s := c.subscribers[m.From]
	if !m.Resend {
		if s != nil {
			s.height = max(s.height, m.Ref.Height)
		}
		return
	}
	if _, ok := c.status.Cfg.Member(m.From); !ok {
		return
	}
	c.subscribers[m.From] = &subscriber{askedAt: c.now, height: m.Ref.Height}
	c.sendToSubscribers()
}

// sendToSubscribers sends the newest certificate to the subscribers that lack it, once this node can serve the block. A
// leader sends its certificates to all members anyway.
func (c *Chain) sendToSubscribers() {
	if len(c.subscribers) == 0 || c.commitTerm == 0 || c.leading || c.durableCommon() < c.commit.Height {
		return
	}
	for _, id := range slices.Sorted(maps.Keys(c.subscribers)) {
		s := c.subscribers[id]
		if c.now.SinceMin(s.askedAt) >= 2*c.opt.MinElection {
			delete(c.subscribers, id)
		} else if s.height < c.commit.Height {
			c.send(id, Message{
				Type: MsgCommitted, Ref: c.commit, CTerm: c.commitTerm, Unsigned: c.commit.Height - s.height,
			})
			s.height = c.commit.Height
		}
	}
}
