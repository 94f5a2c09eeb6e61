package replication

import (
	"math"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/raftify/core"
)

// This file implements the leader once it has caught up after its election (see takeover.go). It proposes blocks,
// counts acknowledgements and commits. See [Chain.maybeCommit] for the commit rule and the argument for its safety.

// Propose appends a block that this leader has built on its tip. It sends the block to the followers immediately, in
// parallel with the local fsync.
//
// Blocks are built on another goroutine, so the term, the role or the tip may have changed since the build started.
// Propose therefore checks them again in the same step as the append (R1). It returns [ErrNotLeading], [ErrStaleParent]
// or [ErrWindowFull] if the block cannot be appended.
//
// Propose only ever extends the tip, so a term has at most one block at each height (R9).
func (c *Chain) Propose(now core.Instant, b *block.Block) error {
	c.now = now
	switch {
	case !c.leading || c.transferring || core.Term(b.Header.Term) != c.status.Term:
		return ErrNotLeading
	case b.Header.Height != c.tip.Height+1 || b.Header.Parent != c.tip.Hash:
		return ErrStaleParent
	case !c.CanPropose():
		return ErrWindowFull
	}
	if c.tip == c.commit {
		// There was nothing to commit until now. Restart the commit timeout, so that [Chain.tickLeader] does not count
		// the idle time against the new block.
		c.lastCommit = now
	}
	c.executed[b.Hash()] = true
	c.write(Write{Append: []*block.Block{b}})
	c.emitEvent(Event{Kind: EventAppended, Ref: c.tip})
	if c.CanPropose() {
		// The next block may be built before this one is committed.
		c.emitEvent(Event{Kind: EventTip, Ref: c.tip})
	}
	c.sendBlocksToAll()
	return nil
}

// TakeoverAcked reports whether this node is the leader and a majority has adopted its chain, including all the blocks
// that it inherited from earlier terms.
//
// From then on, every majority includes a voter that has adopted the chain of this leader or a later leader, and
// election winners prefer such a chain to any older chain. A block that an earlier leader proposed, and that is not in
// this leader's chain, can therefore never be committed.
func (c *Chain) TakeoverAcked() bool { return c.leading && c.takeoverAcked }

// CanPropose reports whether this node may propose another block. A leader stops proposing during a leadership
// transfer, so that the target can catch up with its tip. It also stops while [Options.MaxInflight] blocks are
// uncommitted.
func (c *Chain) CanPropose() bool {
	return c.leading && !c.transferring &&
		c.tip.Height-min(c.commit.Height, c.tip.Height) < block.Height(c.opt.MaxInflight)
}

// sendBlocksToAll sends new blocks to each follower that has sent an acknowledgement in this term. The other followers
// have not adopted this leader's chain yet, so they could not append a proposal.
func (c *Chain) sendBlocksToAll() {
	for _, m := range c.status.Cfg.Members {
		if p := c.peers[m.ID]; p != nil && m.ID != c.opt.ID {
			c.sendBlocks(m.ID, p)
		}
	}
}

// sendBlocks sends a follower its next blocks, until [maxInflightBytes] are unacknowledged, and returns the number of
// bytes sent. It sends only blocks that are in memory, because a [Chain] must not wait for the disk. The follower has
// to fetch older blocks itself.
func (c *Chain) sendBlocks(id core.NodeID, p *followerProgress) (size int) {
	if !p.synced || p.noCode {
		return 0 // the follower has not adopted this chain yet, or cannot execute its next block
	}
	for p.next <= c.tip.Height && !p.inflight.isFull() {
		b, ok := c.BlockAt(p.next)
		if !ok {
			break
		}
		if p.next == p.match.Height+1 {
			p.at = c.now // start the probe timer when the first unacknowledged block is sent
		}
		size += b.Size()
		m := Message{Type: MsgProp, Ref: Ref{b.Header.Height, b.Hash()}, Block: b, Commit: c.termCommit}
		if p.next <= c.commit.Height {
			// The block is already committed, and the follower may have missed the [MsgCommitted] that carried its
			// signature. Ask the driver to attach the signature to the proposal.
			m.Unsigned = 1
		}
		c.send(id, m)
		p.inflight.add(b)
		p.next++
	}
	return size
}

// PeerUp tells the chain that a new connection to a peer has been established. Messages on the old connection may have
// been lost, so a leader probes the follower, and a follower repeats its acknowledgement to the leader.
func (c *Chain) PeerUp(now core.Instant, id core.NodeID) {
	c.now = now
	if p := c.peers[id]; p != nil {
		p.resentFor = 0 // blocks that were resent on the old connection will not arrive
		c.sendProbe(id, p)
	} else if id == c.status.Leader {
		c.ackDue = true
		c.maybeSendAck()
	}
}

// sendProbe tells a follower with unacknowledged blocks which block was last sent to it, so that the follower can
// request any blocks that were lost (R8).
//
// The leader does not simply resend the blocks. It cannot tell whether they are lost or merely slow, and a second copy
// would only add to the congestion on a slow link. The follower can tell, because the probe is queued behind the
// blocks: a block that is still missing when the probe arrives has been lost.
func (c *Chain) sendProbe(id core.NodeID, p *followerProgress) {
	if p.synced && p.next > p.match.Height+1 {
		p.at = c.now
		hash, _ := c.hashAt(p.next - 1)
		c.send(id, Message{Type: MsgProbe, Ref: Ref{p.next - 1, hash}})
	}
}

// stepAck records that a follower has durably stored this leader's chain up to m.Ref, and commits if that completes a
// majority. The message is from the current term, because [Deliver] drops acknowledgements from other terms.
func (c *Chain) stepAck(m Message) {
	if !c.leading {
		return
	}
	// A correct follower sends no acknowledgement until it has adopted this leader's chain up to the takeover block,
	// the last block inherited from earlier terms. An acknowledgement of a lower block comes from a faulty node, and
	// must not count towards a commit (I7).
	if m.Ref.Height < c.takeoverBlock.Height {
		c.alarm("I7: %s acknowledged block %v, which is below the takeover block %v", m.From, m.Ref, *c.takeoverBlock)
		return
	}
	// The acknowledged block must also be in this leader's chain (I6). If the height is committed and its local hash is
	// unavailable, the check is skipped, because only one block is ever committed at a height (I8).
	hash, known := c.hashAt(m.Ref.Height)
	otherBlock := known && hash != m.Ref.Hash
	aboveTip := !known && m.Ref.Height > c.commit.Height
	if otherBlock || aboveTip {
		c.alarm("I6: %s acknowledged %v, which is not in this leader's chain", m.From, m.Ref)
		return
	}
	p := c.peers[m.From]
	if p == nil {
		p = &followerProgress{inc: m.Inc, next: m.Ref.Height + 1}
		c.peers[m.From] = p
	}
	if p.inc != m.Inc {
		// This acknowledgement comes from a different data directory than the follower's earlier acknowledgements. The
		// two directories may contain different blocks, so ignore it.
		return
	}
	// Acknowledgements may arrive out of order, and an older acknowledgement must not overwrite a newer one.
	if m.Ref.Height >= p.match.Height {
		p.noCode = m.NoCode
	}
	if !p.synced || m.Ref.Height > p.match.Height {
		p.match = m.Ref
		p.inflight.freeUpTo(m.Ref.Height)
		p.synced = true
		p.at = c.now
		p.resentFor = 0
	}
	if p.match.Height >= c.nacks[m.From].Height {
		delete(c.nacks, m.From) // the follower is past the block that it refused
	}
	p.next = max(p.next, p.match.Height+1)
	c.lastAcker = m.From
	c.maybeCommit()
	if m.Resend {
		c.resend(m.From, p)
	}
	c.sendBlocks(m.From, p)
}

// resend sends a follower its unacknowledged blocks again, at the follower's request. It ignores the request while the
// previously resent blocks may still be in transit, because more copies would congest a slow link.
func (c *Chain) resend(id core.NodeID, p *followerProgress) {
	if c.now.SinceMin(p.resentAt) < p.resentFor {
		return
	}
	p.next = p.match.Height + 1
	p.inflight = inflights{}
	size := c.sendBlocks(id, p)
	p.resentAt = c.now
	p.resentFor = TransferTime(size)
}

// maybeCommit commits the highest block that a majority of the voters has acknowledged in this term. That block must be
// at or above the takeover block, the last block that this leader inherited from earlier terms (R10).
//
// This is safe because no later leader can miss such a block. Suppose that height h is committed in term T.
//
//  1. A follower sends acknowledgements in T only after it has durably adopted this leader's chain (see
//     [Chain.maybeSendAck]). A majority therefore has a durable [Position] of at least (T, h).
//  2. The winner of a later term also needs a majority, so at least one of those nodes votes for it. That node
//     acknowledged h before it voted, because it sends no acknowledgements for T once it is in a later term. Its vote
//     therefore reports at least (T, h).
//  3. The winner adopts the chain with the greatest reported position (see [Chain.chooseBestChain]). If that chain is
//     synced to T, it is a prefix of this leader's chain that reaches h. If it is synced to a later term U, it contains
//     everything that the leader of U adopted, which by induction includes the block at h.
//
// [Chain.MayReconfigure] keeps step 2 true when the voters change. Each change adds or removes only one voter, and is
// allowed only once a majority of the current voters has acknowledged h.
//
// It would not be enough for a majority merely to store the block. The votes of those nodes might still report an old
// [Position.SyncedTerm], the term of the last leader whose chain they adopted. The next election winner could then
// prefer a different chain with a newer synced term. This is the scenario in figure 8 of the Raft paper. Raft avoids it
// by having a new leader commit an entry of its own term first. Here, updating the synced term has the same effect, so
// a new leader can commit inherited blocks without appending a block.
func (c *Chain) maybeCommit() {
	defer c.updateLags()
	h, ok := c.quorumAckedHeight()
	if !ok {
		return
	}
	c.takeoverAcked = true
	if h < c.takeoverBlock.Height {
		// Never announce a commit that covers only some of the blocks that this leader inherited. A node that caught up
		// to that commit would report this term in its votes. An election winner could then adopt its chain, which may
		// lack blocks that earlier terms committed.
		//
		// This is a second safeguard, because [Chain.stepAck] already rejects acknowledgements below this height.
		return
	}
	if h <= c.termCommit.Height {
		// This leader has already announced a commit at h or above, or h is the genesis block, which needs no commit.
		return
	}
	hash, ok := c.hashAt(h)
	invariant(ok, "R10: acknowledged height %d is not in the local chain", h)
	unsigned := h - c.termCommit.Height
	c.termCommit = Ref{h, hash}
	// This node may already know that an earlier leader committed h. Announce the commit even then, because some
	// followers may have missed the earlier announcement.
	if h > c.commit.Height {
		c.setCommit(CommitRecord{Ref: c.termCommit, CTerm: c.status.Term, From: c.takeoverBlock.Height})
	}
	for _, m := range c.status.Cfg.Members {
		if m.ID != c.opt.ID {
			c.send(m.ID, Message{Type: MsgCommitted, Ref: c.termCommit, CTerm: c.status.Term, Unsigned: unsigned})
		}
	}
	if c.CanPropose() {
		// The commit may have brought the number of uncommitted blocks below [Options.MaxInflight], so the leader can
		// build another block.
		c.emitEvent(Event{Kind: EventTip, Ref: c.tip})
	}
}

// quorumAckedHeight returns the greatest height that a majority of the voters has acknowledged in this term. It returns
// false if fewer than a majority have acknowledged anything.
//
// It counts the voters in the latest configuration that is durable on this node, and ignores a configuration that is
// still being written. No other node has received that configuration yet, so a crash would erase it, and the next
// election would use the previous set of voters (R10).
func (c *Chain) quorumAckedHeight() (block.Height, bool) {
	return c.status.DurableCfg.QuorumValue(c.ackedHeight)
}

// ackedHeight returns the height that a voter has acknowledged in this term. It returns false if there is none.
func (c *Chain) ackedHeight(id core.NodeID) (block.Height, bool) {
	if id == c.opt.ID {
		// Like any other voter, the leader counts only the blocks that are durable on its own disk.
		if c.durable.SyncedTerm != c.status.Term {
			return 0, false
		}
		return c.durable.Tip.Height, true
	}
	if p := c.peers[id]; p != nil && p.synced {
		return p.match.Height, true
	}
	return 0, false
}

// AckedHeights returns the height that each follower has acknowledged to this leader. It omits the followers that have
// acknowledged nothing in this term. It is for diagnostics.
func (c *Chain) AckedHeights() map[core.NodeID]block.Height {
	heights := map[core.NodeID]block.Height{}
	for _, m := range c.status.Cfg.Members {
		if h, ok := c.ackedHeight(m.ID); ok && m.ID != c.opt.ID {
			heights[m.ID] = h
		}
	}
	return heights
}

// LaggingVoters returns the other voters that have not acknowledged height h to this leader. It is for diagnostics.
func (c *Chain) LaggingVoters(h block.Height) (voters []core.NodeID) {
	for _, id := range c.status.DurableCfg.Voters() {
		if acked, _ := c.ackedHeight(id); id != c.opt.ID && acked < h {
			voters = append(voters, id)
		}
	}
	return voters
}

// MaySign reports whether this node may sign block r. The node must have won the current term's election, and r must be
// a committed block in its chain (R12).
//
// A signature cannot be revoked, so only a block that no later leader can replace may be signed. That also makes it
// harmless if a deposed leader keeps signing until it steps down: it can sign only the same blocks as its successor.
//
// The winner may sign even while it is still fetching and executing the blocks that it lacks. Execution pauses when too
// many committed blocks are unsigned, so a winner that did not sign might never finish catching up.
//
// If the local hash at r's height cannot be read, only the height is checked. The caller must therefore take r from the
// committed chain.
func (c *Chain) MaySign(r Ref) bool {
	return c.status.Role == core.RoleLeader && r.Height <= c.commit.Height && !c.LacksBlock(r)
}

// stepNack handles a follower's report that it computed a different state root for one of this leader's blocks
// (R13).
//
// Once so many voters refuse a block that the others are not a majority, the block cannot be committed. The leader is
// then probably the faulty node, and steps down. If it is safe to do so, it first truncates the block from its chain,
// so that a later leader does not inherit the block and fail on it again.
func (c *Chain) stepNack(m Message) {
	if !c.leading || !c.has(m.Ref) {
		return
	}
	if acked, _ := c.ackedHeight(m.From); acked >= m.Ref.Height {
		return // a delayed Nack: the follower has acknowledged the block since
	}
	if c.nacks[m.From] != m.Ref {
		c.nacks[m.From] = m.Ref
		c.alarm("%s cannot reproduce block %v of this leader", m.From, m.Ref)
	}
	// A follower that refuses a block also acknowledges no later block. h is the lowest height that cannot be
	// committed, because every majority includes a voter that has refused a block at or below it.
	const never = block.Height(math.MaxUint64)
	h, _ := c.status.Cfg.QuorumValue(func(id core.NodeID) (block.Height, bool) {
		if r, refuses := c.nacks[id]; refuses {
			return r.Height, true
		}
		return never, true
	})
	if h == never {
		return
	}
	for _, id := range c.status.Cfg.Voters() {
		if acked, ok := c.ackedHeight(id); id != c.opt.ID && ok && acked >= h {
			// Another voter computed the same state root as the leader, so a fault on the leader's machine does not
			// explain the mismatch. The application is probably nondeterministic. Keep the block, because only an
			// operator can decide which result is correct.
			c.alarm("determinism fault: %s reproduced block %d, but other voters cannot", id, h)
			c.stepDown(reasonNacked)
			return
		}
	}
	if h <= c.truncationFloor() {
		// The block must not be truncated. Either it is committed, or this leader inherited it and an earlier leader
		// may have committed it.
		c.alarm("a majority cannot reproduce block %d, but the block was inherited from an earlier leader and "+
			"cannot be dropped", h)
		c.stepDown(reasonNacked)
		return
	}
	c.truncateAndStepDown(h-1, reasonNacked)
}

// truncationFloor returns the height of the last block that this leader must keep in its chain. Each block up to that
// height is either known to be committed, or was inherited from an earlier leader that may have committed it.
func (c *Chain) truncationFloor() block.Height { return max(c.takeoverBlock.Height, c.commit.Height) }

// truncateAndStepDown removes the blocks above height to from the leader's chain, and steps down. The height must be at
// least [Chain.truncationFloor] (R13).
//
// Removing these blocks cannot lose a commit. This leader proposed them, and only this leader counts acknowledgements
// in this term, so it knows that it has not committed them. A later leader may still find them on another node and
// commit them, but that commit will rely only on acknowledgements from its own term.
func (c *Chain) truncateAndStepDown(to block.Height, reason string) {
	c.write(Write{Cut: &to})
	// Stop proposing and committing immediately, because the step-down takes effect only at the end of the step. A new
	// proposal could otherwise reuse the term and height of a truncated block, and a term and height must identify a
	// single block (R9).
	c.leading = false
	c.stepDown(reason)
}

const reasonNacked = "too many voters cannot reproduce this leader's block"

// stepDown asks the election core to give up leadership, and not to campaign for a number of election timeouts. That
// number starts at 2 and doubles after each failure. Without the pause, a node that cannot catch up or commit a block
// could keep winning elections ahead of the healthy nodes (R6).
func (c *Chain) stepDown(reason string) {
	n := 2
	for range c.status.Backoff {
		if time.Duration(4*n)*c.opt.MinElection > maxBackoff {
			// Doubling again could exceed the limit, because each of the 2n randomized timeouts lasts up to twice the
			// minimum election timeout.
			break
		}
		n *= 2
	}
	c.cmds = append(c.cmds, core.Command{Kind: core.CmdStepDown, Term: c.status.Term, Holdoff: n, Reason: reason})
}

// withBackoff returns the timeout d, doubled for each failed attempt to lead since the last commit, up to [maxBackoff].
// With fixed timeouts, a cluster whose disks or links are too slow to meet them would replace its leader forever (R6).
func (c *Chain) withBackoff(d time.Duration) time.Duration {
	for range min(c.status.Backoff, 10) {
		d = min(2*d, maxBackoff)
	}
	return d
}

// commitTimeouts is how long a leader waits for a commit before it steps down, in election timeouts.
const commitTimeouts = 4

// ReasonCommitTimeout is the reason that a leader gives for stepping down when a majority has not acknowledged its
// blocks in time.
const ReasonCommitTimeout = "no commit in time"

// tickLeader makes the leader step down if commits or its own disk writes have stalled. Otherwise it probes the
// followers whose acknowledgements are overdue.
//
// The election timeout does not catch such a stall. Heartbeats travel separately from blocks and do not wait for the
// disk, so a leader that cannot commit anything would still keep its followers from campaigning (R19).
func (c *Chain) tickLeader() {
	limit := c.withBackoff(commitTimeouts * c.opt.MinElection)
	stuck := ""
	// Extend the timeout by the time that the oldest uncommitted block needs on a slow link.
	var transfer time.Duration
	if b, ok := c.BlockAt(c.commit.Height + 1); ok {
		transfer = TransferTime(b.Size())
	}
	if c.tip.Height > c.commit.Height && c.now.SinceMax(c.lastCommit) > limit+transfer {
		stuck = ReasonCommitTimeout
	}
	if len(c.writes) > 0 && c.now.SinceMax(c.writes[0].at) > limit {
		stuck = "local disk write is stalled"
	}
	// Handle commits that have stalled after a follower refused a block because it computed a different state root.
	// With three voters, for example, this happens if one follower refuses the block and the other is down. Truncate
	// this leader's own uncommitted blocks before stepping down. Otherwise later leaders would inherit them, and would
	// be neither able to commit them nor allowed to drop them (R13).
	if stuck == ReasonCommitTimeout && len(c.nacks) > 0 && c.tip.Height > c.truncationFloor() {
		c.truncateAndStepDown(c.truncationFloor(), stuck)
		return
	}
	if stuck != "" {
		c.stepDown(stuck)
		return
	}
	for _, m := range c.status.Cfg.Members {
		if p := c.peers[m.ID]; p != nil && c.now.SinceMin(p.at) >= c.opt.MinElection {
			c.sendProbe(m.ID, p)
		}
	}
}
