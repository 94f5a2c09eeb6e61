package replication

import (
	"maps"
	"slices"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/raftify/core"
)

// This file lets followers relay committed blocks to each other, so that a node keeps up even if its link to the leader
// is broken (R11).
//
// A node that receives no heartbeats periodically asks all other members for commit certificates, which state that a
// block is committed ([CommitRecord]). Each member responds with its latest certificate, and forwards later
// certificates until the node stops asking. The node then fetches the blocks, preferably from the member that sent the
// certificate, and can relay them to others in the same way. As long as all members receive the leader's heartbeats,
// none of these messages are sent.

// certificate is another node's announcement that a block is committed. It has not been applied to the local chain yet.
type certificate struct {
	CommitRecord
	from core.NodeID // the node that sent the certificate, which should be able to serve the block
}

// subscriber is a member that receives no heartbeats, and has asked this node to forward new commits to it.
type subscriber struct {
	requestedAt core.Instant
	height      block.Height // the highest commit that the subscriber knows, so that it is not sent again
}

// requestCertificates asks all members for their latest commit while this node receives no heartbeats from a leader. It
// repeats the request twice per election timeout.
func (c *Chain) requestCertificates() {
	half := c.opt.MinElection / 2
	if c.status.Role == core.RoleLeader {
		return
	}
	if c.now.SinceMin(c.lastHeartbeatAt) < 3*half {
		return // this may be an ordinary failover, after which the new leader announces the commit itself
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

// recordSubscriber starts or renews a member's subscription if its [MsgCommitted] asks this node to forward future
// commits. If the message makes no such request, it only notes which commit an existing [subscriber] already knows.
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

// sendToSubscribers announces the latest commit to each [subscriber] that does not know it yet. It removes the
// subscribers that have stopped renewing their request.
func (c *Chain) sendToSubscribers() {
	if len(c.subscribers) == 0 || c.commitTerm == 0 {
		return
	}
	if c.leading {
		return // a leader already sends its commits to all members
	}
	if c.durableMatchHeight() < c.commit.Height {
		return // wait until the committed block is in the store, because subscribers will fetch it immediately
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
