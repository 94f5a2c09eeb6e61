package replication

import (
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/raftify/core"
)

// This file has the follower once its chain is synced to the leader's term: it executes proposals, appends them and
// acknowledges them. chainsync.go brings the chain to that point.

// Step processes a message that core.Core.Admit has accepted. So its sender is a member, and its term is the present
// one.
func (c *Chain) Step(now core.Instant, m Message) {
	c.now = now
	switch m.Type {
	case MsgProp:
		c.stepProposal(m)
	case MsgAck:
		c.stepAck(m)
	case MsgNack:
		c.stepNack(m)
	case MsgProbe:
		c.stepProbe(m)
	case MsgCommitted: // Deliver passes it to Committed instead
	case msgEnd:
	}
}

// Committed processes a commit certificate. A commit stays true for ever, so the certificate counts in any term and
// from any node of the cluster, member or not. That lets a node catch up when it cannot reach the leader (R11). With
// Resend the sender also asks for later certificates.
func (c *Chain) Committed(now core.Instant, m Message) {
	c.now = now
	certified := m.Ref.Height > 0 && m.CTerm > 0 // a node that only asks may have no certificate of its own
	if certified && c.addCertificate(CommitRecord{Ref: m.Ref, CTerm: m.CTerm, From: m.Ref.Height}, m.From) {
		c.scheduleSync()
		c.maybeSendAck()
	}
	c.recordSubscriber(m)
}

// execTip returns the last block that is appended or under execution.
func (c *Chain) execTip() Ref {
	if n := len(c.executing); n > 0 {
		b := c.executing[n-1]
		return Ref{b.Header.Height, b.Hash()}
	}
	return c.tip
}

// stepProposal handles a proposal of the current leader. The block is appended if the local chain is synced to this
// term, the block's parent is the tip, and its execution gives its state root (R8). stepProposal only starts the
// execution; advance appends the block.
//
// Unlike Raft's AppendEntries, a proposal never cuts the follower's chain. A synced chain is a prefix of the leader's,
// so there can be no conflict.
func (c *Chain) stepProposal(m Message) {
	b := m.Block
	if b == nil || c.status.Role == core.RoleLeader {
		return
	}
	ref := Ref{b.Header.Height, b.Hash()}
	c.highestTipSeen = max(c.highestTipSeen, ref.Height)
	c.leaderTip = max(c.leaderTip, ref.Height)
	c.lastProposalAt = c.now
	c.onLeaderCommit(m.Commit, m.Term)
	defer c.maybeSendAck()
	if c.needsNewerBinary() {
		// This program cannot execute any later block, see code.go.
		c.scheduleSync()
		return
	}
	if c.has(ref) {
		// The leader repeats a block, so the acknowledgement may have been lost.
		c.ackDue = c.ackDue || c.synced == c.status.Term
		c.scheduleSync()
		return
	}
	c.cacheBody(b)
	if c.synced != c.status.Term || c.hasRejectedBlock() {
		// The local chain may still differ from the leader's, or this node has refused an earlier block. The block
		// stays in the cache, where a SYNC finds it without a fetch.
		c.scheduleSync()
		return
	}
	switch tip := c.execTip(); {
	case ref.Height == tip.Height+1 && b.Header.Parent == tip.Hash:
		c.executing = append(c.executing, b)
		c.requestExecution(b)
		c.appendExecuted()
	case ref.Height > tip.Height+1:
		c.requestResend(m.From) // the blocks in between were lost
	}
	c.scheduleSync()
}

// stepProbe handles a probe. The leader has sent the blocks up to m.Ref before it, so any that are missing are lost.
func (c *Chain) stepProbe(m Message) {
	switch {
	case m.Ref.Height <= c.execTip().Height:
		// All blocks have arrived. Their execution or their fsync is still running.
	case c.needsNewerBinary():
		// This program could not execute the missing blocks.
	case c.nacked == c.status.Term && !c.hasRejectedBlock():
		// This node refused a block and then restarted. It needs the block to refuse it again, and asks with a Nack
		// because it may send no more Acks in this term.
		c.send(m.From, Message{Type: MsgNack, Resend: true})
	default:
		c.requestResend(m.From)
	}
}

// requestResend asks the leader for the blocks above the durable chain, because some of them are lost. If it cannot ask
// now, the next gap or probe calls it again.
func (c *Chain) requestResend(leader core.NodeID) {
	// The request is an Ack, and the leader counts it as one. So the conditions that ack explains apply here too.
	if c.durable.SyncedTerm != c.status.Term || c.nacked == c.status.Term {
		return
	}
	if c.status.CheckingDir || c.promised != nil || c.isInstalling() {
		return
	}
	if c.fetching != 0 {
		return // the running fetch may bring the blocks
	}
	if c.now.SinceMin(c.resendRequestedAt) < c.opt.MinElection/8 {
		return // every proposal behind a gap leads here, and one request is enough
	}
	c.resendRequestedAt = c.now
	// Proposals are now expected, so commitSyncJob must not fetch the same blocks over the same link.
	c.lastProposalAt = c.now
	c.send(leader, Message{
		Type: MsgAck, Ref: c.durable.Tip, NoCode: c.lacksVersionAfter(c.durable.Tip.Hash), Resend: true,
	})
}

// ProposalArriving reports that a long message of the leader has begun to arrive. A heartbeat may overtake that message
// and announce the commit of its block. Without this call the node would take the block for lost, and fetch a second
// copy.
func (c *Chain) ProposalArriving(now core.Instant) { c.lastProposalAt = now }

// Executed reports whether the executor reproduced the state root of a block.
//
// A failure counts only if the leader has not changed since the execution was requested. Otherwise the block is
// executed again: the cause may have passed, and a Nack would cost the new leader this node's acknowledgements for its
// whole term (R13).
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
	c.appendExecuted()
	c.scheduleSync()
	c.maybeSendAck()
}

// NotExecuted reports that the executor could not start with a block, because it refused the parent or lacks the code.
// The block itself may be valid, so this is no reason for a Nack.
func (c *Chain) NotExecuted(now core.Instant, hash block.Hash) {
	c.now = now
	delete(c.executionRequested, hash)
	for i, b := range c.executing {
		if b.Hash() == hash {
			// The later proposals build on this block and are dropped too. The next gap or probe brings them back.
			c.executing = c.executing[:i:i]
			return
		}
	}
}

// appendExecuted appends the proposals whose execution has finished, in order.
//
// Execution runs on another goroutine. Meanwhile this node may have voted in a higher term or adopted another chain,
// and an append would then put the old leader's block on a chain that claims to be the new leader's. So advance checks
// the conditions of stepProposal again, in the same step as the append (R1, R8).
func (c *Chain) appendExecuted() {
	for len(c.executing) > 0 {
		b := c.executing[0]
		reproduced, known := c.requestExecution(b)
		if !known {
			return
		}
		ref := Ref{b.Header.Height, b.Hash()}
		switch {
		case c.synced != c.status.Term || c.status.Role == core.RoleLeader:
			// The node no longer follows the leader that proposed the block.
			c.executing = nil
			return
		case b.Header.Parent != c.tip.Hash:
			// A SYNC has moved the tip.
			c.executing = nil
			return
		case !reproduced && c.lacksVersionFor(b):
			// This program is too old for the block. The block may be valid, so it is not refused (U2).
			c.executing = nil
			return
		case !reproduced:
			c.executing = nil
			c.alarm("state root of proposed block %v cannot be reproduced on this node", ref)
			c.nack(ref)
			return
		case c.nacked == c.status.Term:
			// The node has refused a block in this term, perhaps another one, and accepts no more proposals.
			c.executing = nil
			return
		}
		c.executing = c.executing[1:]
		c.write(Write{Append: []*block.Block{b}})
		c.emitEvent(Event{Kind: EventAppended, Ref: ref})
	}
}

// nack refuses a block of the leader. The node then acknowledges nothing more in this term (R13).
//
// The leader concludes from Nacks that a block cannot be committed in this term, so a refusal must outlast a restart.
// The Nack is therefore sent only when its term is durable. The block is not stored with the term: a restarted node
// finds it again when its execution fails once more.
func (c *Chain) nack(ref Ref) {
	if c.nacked == c.status.Term {
		if !c.hasRejectedBlock() {
			// The term is durable from before a restart, so the Nack can leave at once.
			c.nackRef = ref
			c.sendNack()
		}
		return
	}
	t := c.status.Term
	c.write(Write{Nacked: &t})
	c.writes[len(c.writes)-1].nack = &ref
	c.emitEvent(Event{Kind: EventNacked, Ref: ref, Peer: c.status.Leader})
}

// hasRejectedBlock reports whether this node has refused a block in this term, and still has the reference of that
// block. After a restart it has only the term.
func (c *Chain) hasRejectedBlock() bool {
	return c.nacked == c.status.Term && (c.nackRef != (Ref{}) || c.nackPending())
}

// sendNack sends the durable Nack to the leader. The Nack is repeated while heartbeats arrive. A leader that never
// received it would step down with the block still in its chain, and later leaders may not drop an inherited block.
func (c *Chain) sendNack() {
	c.nackDue = false
	if c.status.Leader == "" || c.status.Leader == c.opt.ID {
		return
	}
	if c.nacked != c.status.Term || c.nackRef == (Ref{}) {
		return // no refused block of this term is known
	}
	if c.nackPending() {
		return // Durable sends it after the fsync
	}
	c.nackAt = c.now
	c.send(c.status.Leader, Message{Type: MsgNack, Ref: c.nackRef})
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

// maybeSendAck acknowledges the durable chain to the leader, if that is allowed and there is something new to report.
// One Ack covers all blocks up to its height.
//
// An Ack of height h in term T is a promise: every later vote of this node reports a position of at least (T, h). The
// commit rule rests on that promise, see maybeCommit (R8, I4).
func (c *Chain) maybeSendAck() {
	if c.status.Role == core.RoleLeader {
		return // ackedHeight reads the leader's durable chain directly
	}
	to, term := c.status.Leader, c.status.Term
	if c.durable.SyncedTerm != term {
		// A vote would still report an older synced term, even if the node has the same blocks as the leader. This
		// check also ends the acknowledgements of a term when the node enters a higher one. Its vote there has reported
		// a position, and the old leader must not commit anything beyond that (I3).
		return
	}
	if to == "" || to == c.opt.ID {
		return
	}
	if c.nacked == c.status.Term {
		return // the leader relies on a Nack being final for its term (R13)
	}
	if c.status.CheckingDir {
		// The node has just started, and its data directory may still turn out to be a stale copy that must not count
		// in a majority (R3). A heartbeat after the check triggers the acknowledgement.
		return
	}
	if c.promised != nil {
		return // the disk has lost blocks, and an Ack would report less than an earlier one did (R25)
	}
	if c.isInstalling() {
		return // a snapshot is about to replace the durable chain
	}
	if c.durable == c.acked && !c.ackDue {
		return
	}
	c.acked = c.durable
	c.ackAt = c.now
	c.ackDue = false
	c.sendInTerm(to, term, Message{Type: MsgAck, Ref: c.durable.Tip, NoCode: c.lacksVersionAfter(c.durable.Tip.Hash)})
}
