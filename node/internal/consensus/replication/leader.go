package replication

import (
	"cmp"
	"slices"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/raftify/core"
)

// This file has the leader after its takeover: it proposes blocks, counts acknowledgements and commits. maybeCommit has
// the commit rule, and the argument why it is safe.

// Propose appends a block that this leader has built on its tip, and sends it to the followers at once, in parallel
// with the local fsync.
//
// The block was built on another goroutine, so the term, the role or the tip may have changed meanwhile. Propose
// therefore checks them in the same step as the append, and returns [ErrNotLeading], [ErrStaleParent] or
// [ErrWindowFull] (R1). It only ever extends the tip, so a term has at most one block at each height (R9).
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
		// The chain was idle. The watchdog in tickLeader must not count that time against the new block.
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

// TakeoverAcked reports whether this node leads and a majority has acknowledged its takeover block. From then on every
// later leader adopts a chain that is synced to this term or a later one. So an earlier leader's block that is not in
// this chain can never be committed.
func (c *Chain) TakeoverAcked() bool { return c.leading && c.takeoverAcked }

// CanPropose reports whether another block may be proposed. A leader proposes nothing during a leadership transfer, so
// that the target can reach its tip, and nothing while Options.MaxInflight blocks are uncommitted.
func (c *Chain) CanPropose() bool {
	return c.leading && !c.transferring &&
		c.tip.Height-min(c.commit.Height, c.tip.Height) < block.Height(c.opt.MaxInflight)
}

// sendBlocksToAll calls sendBlocks for each follower that has acknowledged something in this term. The others are still
// adopting the takeover block, and could not append a proposal.
func (c *Chain) sendBlocksToAll() {
	for _, m := range c.status.Cfg.Members {
		if p := c.peers[m.ID]; p != nil && m.ID != c.opt.ID {
			c.sendBlocks(m.ID, p)
		}
	}
}

// sendBlocks sends a follower its next blocks, within a window of unacknowledged ones, and returns their size. It sends
// only blocks that are in memory, because the core must not wait for the disk. The follower fetches older ones itself.
func (c *Chain) sendBlocks(id core.NodeID, p *followerProgress) (size int) {
	if !p.synced || p.noCode {
		return 0 // the follower could not append the blocks
	}
	for p.next <= c.tip.Height && p.next <= p.match.Height+sendWindow && size < sendWindowLen {
		b, ok := c.BlockAt(p.next)
		if !ok {
			break
		}
		if p.next == p.match.Height+1 {
			p.at = c.now // the first unacknowledged block starts the timer for a probe
		}
		size += b.Size()
		m := Message{Type: MsgProp, Ref: Ref{b.Header.Height, b.Hash()}, Block: b, Commit: c.termCommit}
		if p.next <= c.commit.Height {
			// The follower may have missed the Committed message with the signature, so the block carries it.
			m.Unsigned = 1
		}
		c.send(id, m)
		p.next++
	}
	return size
}

// PeerUp reports a new connection to a peer. Messages on the old one may be lost, so a leader probes the follower, and
// a follower repeats its acknowledgement to the leader.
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

// sendProbe sends a follower the height of the latest block that was sent to it, if some blocks are not acknowledged.
//
// The leader cannot distinguish lost blocks from slow ones, and on a narrow link a second copy would only delay the
// first. The follower can: the probe travels behind the blocks, so a block that is missing when the probe arrives is
// lost. The follower then asks for it (R8).
func (c *Chain) sendProbe(id core.NodeID, p *followerProgress) {
	if p.synced && p.next > p.match.Height+1 {
		p.at = c.now
		hash, _ := c.hashAt(p.next - 1)
		c.send(id, Message{Type: MsgProbe, Ref: Ref{p.next - 1, hash}})
	}
}

// stepAck records that a follower's chain is durable up to m.Ref, and commits if that completes a majority. The message
// is of this leader's term, because Deliver drops those of other terms.
func (c *Chain) stepAck(m Message) {
	if !c.leading {
		return
	}
	// A follower acknowledges only after it has adopted this chain up to the takeover block. A lower or a foreign block
	// shows a fault of that node, and must not count towards a commit (I6, I7).
	if m.Ref.Height < c.takeoverBlock.Height {
		c.alarm("I7: %s acknowledged block %v, which is below the takeover block %v", m.From, m.Ref, *c.takeoverBlock)
		return
	}
	// A committed height whose hash is not stored here is accepted: all nodes have the same block there (I8).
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
		// An acknowledgement describes one data directory. Those of two directories of a node must not be mixed.
		return
	}
	// Acknowledgements may be reordered, and an older one must not undo a newer one.
	if m.Ref.Height >= p.match.Height {
		p.noCode = m.NoCode
	}
	if !p.synced || m.Ref.Height > p.match.Height {
		p.match = m.Ref
		p.synced = true
		p.at = c.now
		p.resentFor = 0
	}
	p.next = max(p.next, p.match.Height+1)
	c.maybeCommit()
	if m.Resend {
		c.resend(m.From, p)
	}
	c.sendBlocks(m.From, p)
}

// resend sends a follower its unacknowledged blocks again, at its request. It ignores the request while the previous
// copy may still be on its way, because further copies would fill a narrow link.
func (c *Chain) resend(id core.NodeID, p *followerProgress) {
	if p == nil || c.now.SinceMin(p.resentAt) < p.resentFor {
		return
	}
	p.next = p.match.Height + 1
	size := c.sendBlocks(id, p)
	p.resentAt = c.now
	p.resentFor = TransferTime(size)
}

// maybeCommit applies the commit rule: a height is committed when it is at or above the takeover block, and a majority
// of the voters has acknowledged it in this term (R10).
//
// The rule is safe because no later leader can miss such a block. Suppose that height h is committed in term T.
//
//  1. A follower acknowledges in T only when its durable chain is synced to T (see maybeSendAck). So a majority has a
//     durable [Position] of at least (T, h).
//  2. The winner of a later term has the votes of a majority, so one of its voters is among those nodes. That voter
//     acknowledged before it voted, because a vote ends its part in T. Its vote reports at least (T, h).
//  3. The winner adopts the greatest position of its votes (see chooseBestChain). If that position is of term T, it is
//     a prefix of this leader's chain that reaches h. If it is of a later term U, it contains the takeover block of U.
//     By induction over the terms after T, the leader of U adopted the block at h, so this chain has it too.
//
// MayReconfigure keeps step 2 true when the voters change.
//
// It is not enough that a majority merely stores a block. Those nodes may still be synced to an old term, and a
// different chain of a newer term would then win the next takeover. This is figure 8 of the Raft paper. Raft's answer
// is to count replicas only for an entry of the current term, so a new leader appends an empty entry. Here the synced
// term does the work of that entry, and a new leader commits the blocks that it has inherited without adding one.
func (c *Chain) maybeCommit() {
	h, ok := c.quorumAckedHeight()
	if !ok {
		return
	}
	c.takeoverAcked = true
	if h < c.takeoverBlock.Height {
		// Other nodes adopt the certificate (term, h) as their position. Below the takeover block, that position would
		// outrank all older ones and still lack blocks that older terms may have committed. No lower acknowledgement is
		// ever recorded, so this is a second guard.
		return
	}
	if h <= c.termCommit.Height {
		// This leader has announced h already, or h is the genesis block, which needs no commit.
		return
	}
	hash, ok := c.hashAt(h)
	invariant(ok, "R10: acknowledged height %d is not in the local chain", h)
	unsigned := h - c.termCommit.Height
	c.termCommit = Ref{h, hash}
	// An earlier leader may have committed h already. It is announced in any case, because some followers may have
	// missed that commit.
	if h > c.commit.Height {
		c.setCommit(CommitRecord{Ref: c.termCommit, CTerm: c.status.Term, From: c.takeoverBlock.Height})
	}
	for _, m := range c.status.Cfg.Members {
		if m.ID != c.opt.ID {
			c.send(m.ID, Message{Type: MsgCommitted, Ref: c.termCommit, CTerm: c.status.Term, Unsigned: unsigned})
		}
	}
	if c.CanPropose() {
		// The commit may have made room for another uncommitted block.
		c.emitEvent(Event{Kind: EventTip, Ref: c.tip})
	}
}

// quorumAckedHeight returns the greatest height that a majority of the voters has acknowledged in this term. It returns
// false if no majority has acknowledged anything yet.
//
// It counts the voters of the latest configuration that is durable here. A configuration that is still being written
// has reached no other node. A crash would erase that configuration, and the next election would use the majorities of
// the durable one (R10).
func (c *Chain) quorumAckedHeight() (block.Height, bool) {
	voters := c.status.DurableCfg.Voters()
	heights := make([]block.Height, 0, len(voters))
	acked := 0
	for _, id := range voters {
		h, some := c.ackedHeight(id)
		if some {
			acked++
		}
		heights = append(heights, h)
	}
	maj := c.status.DurableCfg.Majority()
	if acked < maj {
		return 0, false
	}
	// In descending order, the first maj voters all have at least the height of the last of them.
	slices.SortFunc(heights, func(a, b block.Height) int { return cmp.Compare(b, a) })
	return heights[maj-1], true
}

// ackedHeight returns the height that a voter has acknowledged in this term. It returns false if there is none.
func (c *Chain) ackedHeight(id core.NodeID) (block.Height, bool) {
	if id == c.opt.ID {
		// The leader counts like any other voter: only with blocks that would survive its crash.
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

// LaggingVoters returns the other voters that have not acknowledged a height to this leader. It is for diagnostics.
func (c *Chain) LaggingVoters(h block.Height) (voters []core.NodeID) {
	for _, id := range c.status.DurableCfg.Voters() {
		if acked, _ := c.ackedHeight(id); id != c.opt.ID && acked < h {
			voters = append(voters, id)
		}
	}
	return voters
}

// MaySign reports whether this node may sign a block: it has won the election of the current term, and the block is a
// committed one of its own chain (R12).
//
// A signature cannot be taken back, so the block must be one that no later leader can replace. A deposed leader that
// has not noticed its successor does no harm, because it can only sign the same blocks.
//
// The takeover need not be complete. Execution stops when too many committed blocks wait for their signatures, so a
// winner that did not sign might never finish its takeover.
//
// If the hash of that height cannot be read, only the height is checked. So the caller must take r from the committed
// chain.
func (c *Chain) MaySign(r Ref) bool {
	return c.status.Role == core.RoleLeader && r.Height <= c.commit.Height && !c.LacksBlock(r)
}

// stepNack handles a follower's report that it cannot reproduce the state root of a block. That follower acknowledges
// nothing more in this term. If the remaining voters are no majority, the block cannot be committed in this term, and
// this leader is probably the corrupt node. It then steps down. If possible it first drops the block, because otherwise
// a later takeover would adopt the block and fail on it again (R13).
func (c *Chain) stepNack(m Message) {
	if m.Resend {
		// The follower has restarted and needs the refused block again, see stepProbe.
		c.resend(m.From, c.peers[m.From])
	}
	if !c.leading || !c.has(m.Ref) {
		return
	}
	if c.nacks[m.From] != m.Ref {
		c.nacks[m.From] = m.Ref
		c.alarm("%s cannot reproduce block %v of this leader", m.From, m.Ref)
	}
	voters := c.status.Cfg.Voters()
	var hs []block.Height
	for _, id := range voters {
		if r, ok := c.nacks[id]; ok {
			hs = append(hs, r.Height)
		}
	}
	// A majority can do without spare voters. With one refusal more than that, h is the lowest height that can no
	// longer get a majority.
	spare := len(voters) - c.status.Cfg.Majority()
	if len(hs) <= spare {
		return
	}
	slices.Sort(hs)
	h := hs[spare]
	for _, id := range voters {
		if acked, ok := c.ackedHeight(id); id != c.opt.ID && ok && acked >= h {
			// A second node has the same result as the leader, so this is not the damage of one machine. The
			// application is probably not deterministic, and only an operator can decide which result is right.
			c.alarm("determinism fault: %s reproduced block %d, but other voters cannot", id, h)
			c.stepDown(reasonNacked)
			return
		}
	}
	if h <= c.truncationFloor() {
		// The block is committed, or it came with the takeover and an earlier leader may have committed it.
		c.alarm("a majority cannot reproduce block %d, but the block was inherited from an earlier leader and "+
			"cannot be dropped", h)
		c.stepDown(reasonNacked)
		return
	}
	c.truncateAndStepDown(h-1, reasonNacked)
}

// truncationFloor returns the height below which this leader may never cut its chain. It has committed the blocks up to
// there, or they came with the takeover and an earlier leader may have committed them.
func (c *Chain) truncationFloor() block.Height { return max(c.takeoverBlock.Height, c.commit.Height) }

// truncateAndStepDown drops the blocks above a height, which must be at least truncationFloor, and ends the leadership
// (R13).
//
// No commit rests on this node's copies of these blocks. This leader has proposed them, and only it counts the
// acknowledgements of this term, so they are not committed in this term. A later leader may still find them on another
// node and commit them, but it counts this node only after a new SYNC.
func (c *Chain) truncateAndStepDown(to block.Height, reason string) {
	c.write(Write{Cut: &to})
	// Two different blocks must never have the same term and height, so a leader that has cut its chain proposes and
	// commits no more in this term (R9). The step-down alone would take effect only at the end of the step.
	c.leading = false
	c.stepDown(reason)
}

const reasonNacked = "too many voters cannot reproduce this leader's block"

// stepDown asks the election core to end this node's leadership, and not to campaign for some election timeouts. Their
// number doubles after each failure. Otherwise a node that can never complete a takeover or a commit would win every
// election against healthy nodes that campaign later (R6).
func (c *Chain) stepDown(reason string) {
	n := 2
	for range c.status.Backoff {
		if time.Duration(4*n)*c.opt.MinElection > maxBackoff {
			break // a random timeout lasts up to twice MinElection
		}
		n *= 2
	}
	c.cmds = append(c.cmds, core.Command{Kind: core.CmdStepDown, Term: c.status.Term, Holdoff: n, Reason: reason})
}

// withBackoff returns the time limit d, doubled for each failure since the last commit, and at most maxBackoff. With
// fixed limits, a cluster whose disks or links are slower than the limits would replace its leaders for ever (R6).
func (c *Chain) withBackoff(d time.Duration) time.Duration {
	for range min(c.status.Backoff, 10) {
		d = min(2*d, maxBackoff)
	}
	return d
}

// ReasonCommitTimeout is the reason with which a leader steps down when a majority does not acknowledge its blocks.
const ReasonCommitTimeout = "no commit in time"

// tickLeader runs the leader's watchdog, and probes the followers whose acknowledgements are overdue.
//
// Heartbeats use another connection than blocks, and do not wait for the disk. So a leader can keep its followers from
// campaigning although it cannot commit anything. The watchdog makes such a leader step down (R19).
func (c *Chain) tickLeader() {
	limit := c.withBackoff(4 * c.opt.MinElection)
	stuck := ""
	// A large block gets the time that it needs on a slow link.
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
	// A follower has refused a block, and the voters that could outvote it are silent. If this leader kept its blocks,
	// every later takeover would inherit them, and could neither commit nor drop them (R13).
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
