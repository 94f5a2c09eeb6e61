package replication

import (
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/raftify/core"
)

// Step processes a message that core.Core.Admit has accepted.
func (c *Chain) Step(now core.Instant, m Message) {
	c.now = now
	switch m.Type {
	case MsgProp:
		c.stepProp(m)
	case MsgAck:
		c.stepAck(m)
	case MsgNack:
		c.stepNack(m)
	case MsgProbe:
		switch {
		case m.Ref.Height <= c.execTip().Height || c.atEndOfCode():
		case c.nacked == c.status.Term && !c.refusing(): // it has restarted, and needs the block to refuse it again
			c.send(m.From, Message{Type: MsgNack, Resend: true})
		default:
			c.askResend(m.From)
		}
	case MsgCommitted:
	case msgEnd:
	}
}

// Committed processes a certificate. It counts in any term and from any node, member or not (PROTOCOL R11). With Resend
// the sender asks for later ones.
func (c *Chain) Committed(now core.Instant, m Message) {
	c.now = now
	if m.Ref.Height > 0 && m.CTerm > 0 &&
		c.addCertificate(CommitRecord{Ref: m.Ref, CTerm: m.CTerm, From: m.Ref.Height}, m.From) {
		c.scheduleSync()
		c.ack()
	}
	c.noteSubscriber(m)
}

// execTip returns the last block that is appended or under execution.
func (c *Chain) execTip() Ref {
	if n := len(c.executing); n > 0 {
		b := c.executing[n-1]
		return Ref{b.Header.Height, b.Hash()}
	}
	return c.tip
}

// stepProp implements R8.
func (c *Chain) stepProp(m Message) {
	b := m.Block
	if b == nil || c.status.Role == core.RoleLeader {
		return
	}
	ref := Ref{b.Header.Height, b.Hash()}
	c.highestTipSeen = max(c.highestTipSeen, ref.Height)
	c.leaderTip = max(c.leaderTip, ref.Height)
	c.lastProposalAt = c.now
	c.onLeaderCommit(m.Commit, m.Term)
	defer c.ack()
	if c.atEndOfCode() {
		c.scheduleSync()
		return
	}
	if c.has(ref) {
		c.ackDue = c.ackDue || c.synced == c.status.Term
		c.scheduleSync()
		return
	}
	c.keepBody(b)
	if c.synced != c.status.Term || c.refusing() {
		c.scheduleSync()
		return
	}
	switch tip := c.execTip(); {
	case ref.Height == tip.Height+1 && b.Header.Parent == tip.Hash:
		c.executing = append(c.executing, b)
		c.requestExecution(b)
		c.advance()
	case ref.Height > tip.Height+1:
		c.askResend(m.From)
	}
	c.scheduleSync()
}

// askResend asks the leader for the blocks above the durable chain, because some are lost. A running fetch may
// bring them, so the request waits for the next gap or probe.
func (c *Chain) askResend(leader core.NodeID) {
	if c.durable.SyncedTerm == c.status.Term && c.nacked != c.status.Term && c.promised == nil && !c.installing() &&
		!c.status.CheckingDir && c.fetching == 0 && c.now.SinceMin(c.resendAskedAt) >= c.opt.MinElection/8 {
		c.resendAskedAt, c.lastProposalAt = c.now, c.now // no fetch competes with the answer
		c.send(leader, Message{Type: MsgAck, Ref: c.durable.Tip, NoCode: c.endsAt(c.durable.Tip.Hash), Resend: true})
	}
}

// ProposalArriving reports that a long message of the leader has begun to arrive. A heartbeat may overtake it with the
// commit of its block, which is no reason to fetch that block.
func (c *Chain) ProposalArriving(now core.Instant) { c.lastProposalAt = now }

// Executed reports whether the executor reproduced the state root of a block. A block that failed is executed again if
// the leader has changed since the request.
func (c *Chain) Executed(now core.Instant, hash block.Hash, ok bool) {
	c.now = now
	sameLeader := c.executionRequested[hash]
	delete(c.executionRequested, hash)
	switch {
	case ok:
		c.executed[hash] = true
	case sameLeader:
		c.notReproducible[hash] = now
	}
	c.advance()
	c.scheduleSync()
	c.ack()
}

// NotExecuted reports that the executor could not start with a block, because it refused the parent, or does not have
// the code. The block itself may be valid.
func (c *Chain) NotExecuted(now core.Instant, hash block.Hash) {
	c.now = now
	delete(c.executionRequested, hash)
	for i, b := range c.executing {
		if b.Hash() == hash {
			c.executing = c.executing[:i:i] // the leader proposes it again
			return
		}
	}
}

// advance appends the executed proposals. It checks all conditions of R8 again, because the term, the role or the chain
// may have changed during the execution.
func (c *Chain) advance() {
	for len(c.executing) > 0 {
		b := c.executing[0]
		reproduced, known := c.requestExecution(b)
		if !known {
			return
		}
		ref := Ref{b.Header.Height, b.Hash()}
		switch {
		case c.synced != c.status.Term || c.status.Role == core.RoleLeader, b.Header.Parent != c.tip.Hash:
			c.executing = nil
			return
		case !reproduced && c.lacksCode(b):
			c.executing = nil
			return
		case !reproduced:
			c.executing = nil
			c.alarm("state root of proposed block %v cannot be reproduced here", ref)
			c.nack(ref)
			return
		case c.nacked == c.status.Term:
			c.executing = nil // also if the refused block was another one
			return
		}
		c.executing = c.executing[1:]
		c.write(Write{Append: []*block.Block{b}})
		c.event(Event{Kind: EventAppended, Ref: ref})
	}
}

// nack refuses the leader's block durably, for the rest of the term (PROTOCOL R13). After a restart the node knows only
// that it refused a block. It finds out which when it executes the block again.
func (c *Chain) nack(ref Ref) {
	if c.nacked == c.status.Term {
		if !c.refusing() {
			c.nackRef = ref
			c.sendNack()
		}
		return
	}
	t := c.status.Term
	c.write(Write{Nacked: &t})
	c.writes[len(c.writes)-1].nack = &ref
	c.event(Event{Kind: EventNacked, Ref: ref, Peer: c.status.Leader})
}

// refusing reports whether this node refused a block in this term and knows which.
func (c *Chain) refusing() bool {
	return c.nacked == c.status.Term && (c.nackRef != (Ref{}) || c.nackPending())
}

// sendNack sends the durable Nack to the leader. It is repeated with the heartbeats: a leader that never receives it
// would step down with the block in its chain, and later leaders may not drop the block.
func (c *Chain) sendNack() {
	c.nackDue = false
	if c.status.Leader != "" && c.status.Leader != c.opt.ID && c.nacked == c.status.Term && c.nackRef != (Ref{}) &&
		!c.nackPending() {
		c.nackAt = c.now
		c.send(c.status.Leader, Message{Type: MsgNack, Ref: c.nackRef})
	}
}

// nackPending reports whether the Nack is not durable yet.
func (c *Chain) nackPending() bool {
	for _, w := range c.writes {
		if w.nack != nil {
			return true
		}
	}
	return false
}

// ack acknowledges the durable chain to the leader: only in the term to which the chain is synced, and never after a
// Nack.
func (c *Chain) ack() {
	if c.status.Role == core.RoleLeader {
		return
	}
	to, term := c.status.Leader, c.status.Term
	if c.durable.SyncedTerm != term {
		return
	}
	if to == "" || to == c.opt.ID || c.nacked == c.status.Term {
		return
	}
	if c.status.CheckingDir {
		return // the next heartbeat repeats it
	}
	if c.promised != nil || c.installing() {
		return // the durable chain may be below what was acknowledged before, or is about to be replaced
	}
	if c.durable == c.acked && !c.ackDue {
		return
	}
	c.acked = c.durable
	c.ackAt = c.now
	c.ackDue = false
	c.sendInTerm(to, term, Message{Type: MsgAck, Ref: c.durable.Tip, NoCode: c.endsAt(c.durable.Tip.Hash)})
}
