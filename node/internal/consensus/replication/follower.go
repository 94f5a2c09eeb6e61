package replication

import (
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/raftify/core"
)

// This file implements a follower that has adopted the current leader's chain: it executes, appends and acknowledges
// the leader's proposals. See chainsync.go for how a follower adopts that chain.

// Step processes a message from another node. [core.Core.Admit] must have accepted the message, which guarantees that
// the sender is a member and that the message is from the current term.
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
	case MsgCommitted: // [Deliver] passes this type to [Chain.Committed] instead
	case msgEnd:
	}
}

// Committed processes a [MsgCommitted], which announces that a block is committed. If [Message.Resend] is set, it also
// subscribes the sender to later commits.
//
// A commit remains true forever, so the message is accepted from any term and from any node with this cluster's ID,
// even a node that is not a member. This lets a node catch up when it cannot reach the leader (R11).
func (c *Chain) Committed(now core.Instant, m Message) {
	c.now = now
	certified := m.Ref.Height > 0 && m.CTerm > 0 // false if the sender only asks for commits and has none to report
	if certified && c.addCertificate(CommitRecord{Ref: m.Ref, CTerm: m.CTerm, From: m.Ref.Height}, m.From) {
		c.scheduleSync()
		c.maybeSendAck()
	}
	c.recordSubscriber(m)
}

// execTip returns the block that the next proposal must extend: the last proposal that is being executed, or the tip if
// there is none.
func (c *Chain) execTip() Ref {
	if n := len(c.executing); n > 0 {
		b := c.executing[n-1]
		return Ref{b.Header.Height, b.Hash()}
	}
	return c.tip
}

// stepProposal handles a block proposed by the current leader. It starts executing the block if this node has adopted
// the leader's chain and the block is the next in that chain. [Chain.appendExecuted] appends the block later, provided
// that the execution produces the state root in the block's header (R8).
//
// Unlike AppendEntries in Raft, a proposal never truncates the follower's chain. Once the follower has adopted the
// leader's chain, its own chain is a prefix of the leader's, so there can be no conflict.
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
		// The chain has moved on to an application version that this binary cannot execute. See code.go.
		c.scheduleSync()
		return
	}
	if c.has(ref) {
		// This node already has the block. The leader may have sent it again because the acknowledgement was lost, so
		// repeat the acknowledgement.
		c.ackDue = c.ackDue || c.synced == c.status.Term
		c.scheduleSync()
		return
	}
	c.cacheBody(b)
	if c.synced != c.status.Term || c.isRefusing() {
		// The block cannot be appended, because this node has not adopted the leader's chain yet or refuses an
		// earlier block. It stays in the cache, so that it does not have to be fetched when the node catches up.
		c.scheduleSync()
		return
	}
	switch tip := c.execTip(); {
	case ref.Height == tip.Height+1 && b.Header.Parent == tip.Hash:
		c.executing = append(c.executing, b)
		c.requestExecution(b)
		c.appendExecuted()
	case ref.Height > tip.Height+1:
		c.requestResend(m.From) // the blocks between the tip and this proposal were lost
	}
	c.scheduleSync()
}

// stepProbe handles a probe from the leader. The leader sent all blocks up to m.Ref before the probe, so any block that
// has not arrived by now was lost and must be requested again.
func (c *Chain) stepProbe(m Message) {
	switch {
	case m.Ref.Height <= c.execTip().Height:
		// All blocks have arrived, although they may still be executing or waiting for their fsync.
	case c.needsNewerBinary():
		// Requesting the missing blocks is pointless, because this binary could not execute them.
	default:
		c.requestResend(m.From)
	}
}

// requestResend asks the leader to resend the blocks above the durable tip, because some of them were lost. It does
// nothing if a request is not allowed or not useful at the moment. The next out-of-order proposal or probe triggers
// another attempt.
func (c *Chain) requestResend(leader core.NodeID) {
	// The request is an Ack with [Message.Resend] set, and the leader counts it like any other Ack. It must therefore
	// pass the same safety checks, which [Chain.maybeSendAck] explains.
	if c.durable.SyncedTerm != c.status.Term {
		return
	}
	if c.status.CheckingDir || c.promised != nil || c.isInstalling() {
		return
	}
	if c.isRefusing() {
		return // the next block was not lost
	}
	if c.fetching != 0 {
		return // the fetch in progress may deliver the missing blocks
	}
	if c.now.SinceMin(c.resendRequestedAt) < c.opt.MinElection/8 {
		return // each proposal after a lost block triggers this call, but one request is enough
	}
	c.resendRequestedAt = c.now
	// The leader is about to resend the blocks. Treat them as arriving, so that [Chain.commitSyncJob] does not fetch a
	// second copy.
	c.lastProposalAt = c.now
	c.send(leader, Message{
		Type: MsgAck, Ref: c.durable.Tip, NoCode: c.lacksVersionAfter(c.durable.Tip.Hash), Resend: true,
	})
}

// ProposalArriving tells the chain that a large message from the leader, presumably a proposal, is partly received. A
// heartbeat can overtake that message and announce that its block is committed. Without this call, the node would
// conclude that the block was lost, and fetch a second copy.
func (c *Chain) ProposalArriving(now core.Instant) { c.lastProposalAt = now }

// Executed delivers the result of an [Exec]. ok reports whether executing the block produced the state root in its
// header. It is also false for an invalid block.
//
// If the term or the leader has changed since the execution was requested, a failure is ignored, and the block is
// executed again when it is needed. The failure may have been temporary, and refusing a block can make the leader step
// down (R13).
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

// NotExecuted tells the chain that an [Exec] produced no result, for example because the parent's state is missing or
// the binary lacks the block's application version. The block itself may be valid, so the node does not refuse it.
func (c *Chain) NotExecuted(now core.Instant, hash block.Hash) {
	c.now = now
	delete(c.executionRequested, hash)
	for i, b := range c.executing {
		if b.Hash() == hash {
			// Drop this proposal and the later proposals that build on it. The node requests them again when the next
			// proposal or probe reveals the gap.
			c.executing = c.executing[:i:i]
			return
		}
	}
}

// appendExecuted appends the proposals whose execution has finished, in order.
//
// It repeats the checks of [Chain.stepProposal] in the same step as the append, because execution runs on another
// goroutine and the state may have changed in the meantime (R1, R8). For example, this node may vote in term 5 while a
// block from the leader of term 4 is executing.
//
// In addition, [Chain.Observe] drops the executing proposals whenever the term changes. Otherwise, the block from term
// 4 could pass these checks once the node has adopted the chain of the leader of term 5, and be appended even though
// that leader does not have it.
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
			// The tip has changed during the execution, because the node has adopted blocks from another source.
			c.executing = nil
			return
		case !reproduced && c.lacksVersionFor(b):
			// This binary lacks the block's application version. The block may be valid, so drop it without refusing it
			// (U2).
			c.executing = nil
			return
		case !reproduced:
			c.executing = nil
			c.alarm("state root of proposed block %v cannot be reproduced on this node", ref)
			c.nack(ref)
			return
		}
		c.executing = c.executing[1:]
		c.write(Write{Append: []*block.Block{b}})
		c.emitEvent(Event{Kind: EventAppended, Ref: ref})
	}
}

// nack refuses one of the leader's blocks because this node computed a different state root for it (R13).
//
// The refusal is not stored. It is not a promise, because the leader's response to it is safe whatever this node does
// next (see [Chain.truncateAndStepDown]). A node that restarts, perhaps with a corrected binary, executes the block
// again, and then either acknowledges it or refuses it again.
//
// An Ack may therefore follow a Nack for the same block, and the leader then discards the Nack. An election winner
// never drops blocks because of Nacks, since it cannot know whether they were committed.
func (c *Chain) nack(ref Ref) {
	c.refused = ref
	c.emitEvent(Event{Kind: EventNacked, Ref: ref, Peer: c.status.Leader})
	c.sendNack()
}

// isRefusing reports whether this node refuses a block of the current leader, and therefore accepts no proposals. The
// refusal ends once the node has committed that height, by reproducing the block after all or by installing a snapshot.
func (c *Chain) isRefusing() bool { return c.refused.Height > c.commit.Height }

// sendNack tells the leader which block this node refuses, if any.
//
// [Chain.LeaderHeartbeat] keeps repeating the message, in case it is lost. A leader that never received it would step
// down with the block still in its chain, and later leaders are not allowed to drop a block that they inherit.
func (c *Chain) sendNack() {
	if !c.isRefusing() || c.status.Leader == "" || c.status.Leader == c.opt.ID {
		return
	}
	if c.status.DurableTerm != c.status.Term {
		return // a crash could still lose the Nack's term (R1); a heartbeat after the fsync triggers the Nack
	}
	c.nackAt = c.now
	c.send(c.status.Leader, Message{Type: MsgNack, Ref: c.refused})
}

// maybeSendAck acknowledges the durable tip to the leader, if that is allowed and the tip has changed or a repeat is
// due. An Ack covers all blocks up to its height.
//
// An Ack for height h in term T is a promise that every later vote from this node will report a [Position] of at least
// (T, h). This promise is what keeps a committed block from being lost when the leader changes; see [Chain.maybeCommit]
// (R8, I4).
func (c *Chain) maybeSendAck() {
	if c.status.Role == core.RoleLeader {
		return // a leader sends no Acks; [Chain.ackedHeight] reads its durable position directly
	}
	to, term := c.status.Leader, c.status.Term
	if c.durable.SyncedTerm != term {
		// This node has not durably adopted the current leader's chain. Even if it stores the same blocks, its next
		// vote would report them under an older term ([Position.SyncedTerm]). An election winner could then prefer a
		// chain that lacks the acknowledged blocks.
		//
		// This check also stops Acks to an old leader as soon as the node enters a higher term. The node may have
		// reported its position in a vote, and the old leader must not commit blocks beyond that position (I3).
		return
	}
	if to == "" || to == c.opt.ID {
		return
	}
	if c.status.CheckingDir {
		// The node has just started, and is still asking the other members whether its data directory is a stale copy,
		// such as a restored backup. A stale copy must not count towards a majority (R3.7). A heartbeat after the check
		// triggers the acknowledgement.
		return
	}
	if c.promised != nil {
		return // the disk has lost acknowledged blocks, so an Ack would report less than an earlier Ack did (R25)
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
