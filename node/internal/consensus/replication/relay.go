package replication

import (
	"maps"
	"slices"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/raftify/core"
)

// This file lets committed blocks travel from follower to follower, so that a node keeps up when only its link to the
// leader is broken (R11).
//
// A node that receives no heartbeats repeatedly asks all other members for certificates. Each member answers with its
// latest one, and sends later ones at once until the node stops asking. The node fetches the blocks from the sender of
// the certificate, and serves others in the same way. While all members receive the leader's heartbeats, none of these
// messages is sent.

// certificate is a received commit certificate that has not been applied to the local chain yet.
type certificate struct {
	CommitRecord
	from core.NodeID // its sender, who can serve the block
}

// subscriber is a member that asked this node for certificates.
type subscriber struct {
	requestedAt core.Instant
	height      block.Height // of the latest certificate that it sent or was sent
}

// requestCertificates asks all members for certificates, twice in each election timeout, while no heartbeats arrive.
func (c *Chain) requestCertificates() {
	half := c.opt.MinElection / 2
	if c.status.Role == core.RoleLeader {
		return
	}
	if c.now.SinceMin(c.lastHeartbeatAt) < 3*half {
		return // an ordinary failover is over within this time, and needs no relay
	}
	if c.now.SinceMin(c.certificatesRequestedAt) < half {
		return
	}
	c.certificatesRequestedAt = c.now
	for _, m := range c.status.Cfg.Members {
		if m.ID != c.opt.ID {
			c.send(m.ID, Message{Type: MsgCommitted, Ref: c.commit, CTerm: c.commitTerm, Resend: true})
		}
	}
}

// recordSubscriber records which certificate the sender of a message has, and whether it asks for later ones.
func (c *Chain) recordSubscriber(m Message) {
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
	c.subscribers[m.From] = &subscriber{requestedAt: c.now, height: m.Ref.Height}
	c.sendToSubscribers()
}

// sendToSubscribers sends the latest certificate to the subscribers that lack it, and drops those that have stopped
// asking.
func (c *Chain) sendToSubscribers() {
	if len(c.subscribers) == 0 || c.commitTerm == 0 {
		return
	}
	if c.leading {
		return // a leader sends its certificates to all members anyway
	}
	if c.durableMatchHeight() < c.commit.Height {
		return // the subscriber would fetch the block at once, and the store does not have it yet
	}
	for _, id := range slices.Sorted(maps.Keys(c.subscribers)) {
		s := c.subscribers[id]
		if c.now.SinceMin(s.requestedAt) >= 2*c.opt.MinElection {
			delete(c.subscribers, id)
		} else if s.height < c.commit.Height {
			c.send(id, Message{
				Type: MsgCommitted, Ref: c.commit, CTerm: c.commitTerm, Unsigned: c.commit.Height - s.height,
			})
			s.height = c.commit.Height
		}
	}
}
