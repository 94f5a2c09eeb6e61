package replication

import (
	"cmp"
	"slices"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/raftify/core"
)

// Propose appends a block that was executed on the current tip. It returns an error if the term, the role or the tip
// has changed meanwhile (PROTOCOL R1, R8, R9).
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
		c.lastCommit = now
	}
	c.executed[b.Hash()] = true
	c.write(Write{Append: []*block.Block{b}})
	c.event(Event{Kind: EventAppended, Ref: c.tip})
	if c.CanPropose() {
		c.event(Event{Kind: EventTip, Ref: c.tip})
	}
	c.sendBlocksToAll()
	return nil
}

// TakeoverAcked reports whether this node leads and a majority has acknowledged its takeover block. After that no block
// outside its chain can become final.
func (c *Chain) TakeoverAcked() bool { return c.leading && c.takeoverAcked }

// CanPropose reports whether another block may be proposed.
func (c *Chain) CanPropose() bool {
	return c.leading && !c.transferring &&
		c.tip.Height-min(c.commit.Height, c.tip.Height) < block.Height(c.opt.MaxInflight)
}

// sendBlocksToAll sends each follower the blocks that it lacks, from memory. A follower that lacks older blocks fetches
// them.
func (c *Chain) sendBlocksToAll() {
	for _, m := range c.status.Cfg.Members {
		if p := c.peers[m.ID]; p != nil && m.ID != c.opt.ID {
			c.sendBlocks(m.ID, p)
		}
	}
}

// sendBlocks returns the size of the blocks that it has sent.
func (c *Chain) sendBlocks(id core.NodeID, p *followerProgress) (size int) {
	if !p.synced || p.noCode {
		return 0
	}
	for p.next <= c.tip.Height && p.next <= p.match.Height+sendWindow && size < sendWindowLen {
		b, ok := c.BlockAt(p.next)
		if !ok {
			break
		}
		if p.next == p.match.Height+1 {
			p.at = c.now
		}
		size += b.Size()
		m := Message{Type: MsgProp, Ref: Ref{b.Header.Height, b.Hash()}, Block: b, Commit: c.termCommit}
		if p.next <= c.commit.Height {
			m.Unsigned = 1 // the follower may have missed the commit
		}
		c.send(id, m)
		p.next++
	}
	return size
}

// PeerUp reports a new connection to a peer. Messages on the old one may be lost.
func (c *Chain) PeerUp(now core.Instant, id core.NodeID) {
	c.now = now
	if p := c.peers[id]; p != nil {
		p.resentFor = 0
		c.probe(id, p)
	} else if id == c.status.Leader {
		c.ackDue = true
		c.ack()
	}
}

// probe tells a follower which blocks were sent to it, if some are not acknowledged. Only the follower can tell lost
// blocks from slow ones: the probe arrives after them (PROTOCOL R8).
func (c *Chain) probe(id core.NodeID, p *followerProgress) {
	if p.synced && p.next > p.match.Height+1 {
		p.at = c.now
		hash, _ := c.hashAt(p.next - 1)
		c.send(id, Message{Type: MsgProbe, Ref: Ref{p.next - 1, hash}})
	}
}

func (c *Chain) stepAck(m Message) {
	if !c.leading {
		return
	}
	if m.Ref.Height < c.takeoverBlock.Height {
		c.alarm("I7: %s acknowledged %v, below the takeover %v", m.From, m.Ref, *c.takeoverBlock)
		return
	}
	// A height below the own chain's first block is committed, so the hash is the same (I8).
	if hash, ok := c.hashAt(m.Ref.Height); ok && hash != m.Ref.Hash || !ok && m.Ref.Height > c.commit.Height {
		c.alarm("I6: %s acknowledged %v, which this leader's chain does not hold", m.From, m.Ref)
		return
	}
	p := c.peers[m.From]
	if p == nil {
		p = &followerProgress{inc: m.Inc, next: m.Ref.Height + 1}
		c.peers[m.From] = p
	}
	if p.inc != m.Inc {
		return
	}
	if m.Ref.Height >= p.match.Height {
		p.noCode = m.NoCode
	}
	if !p.synced || m.Ref.Height > p.match.Height {
		p.match = m.Ref
		p.synced = true
		p.at, p.resentFor = c.now, 0
	}
	p.next = max(p.next, p.match.Height+1)
	c.tryCommit()
	if m.Resend {
		c.resend(m.From, p)
	}
	c.sendBlocks(m.From, p)
}

// resend sends the blocks that a follower has not acknowledged again, unless the last copy may still be on its way.
func (c *Chain) resend(id core.NodeID, p *followerProgress) {
	if p != nil && c.now.SinceMin(p.resentAt) >= p.resentFor {
		p.next = p.match.Height + 1
		p.resentAt, p.resentFor = c.now, TransferTime(c.sendBlocks(id, p))
	}
}

// tryCommit implements R10: it commits a height at or above the takeover block that a majority of the current
// configuration has acknowledged in this term. The leader acknowledges its own blocks by its fsync.
func (c *Chain) tryCommit() {
	h, ok := c.majorityAcked()
	c.takeoverAcked = c.takeoverAcked || ok
	if !ok || h < c.takeoverBlock.Height || h <= c.termCommit.Height && c.termCommit != (Ref{}) || h == 0 {
		return
	}
	hash, ok := c.hashAt(h)
	invariant(ok, "R10: acknowledged height %d is not in the own chain", h)
	unsigned := h - c.termCommit.Height
	c.termCommit = Ref{h, hash}
	if h > c.commit.Height {
		c.setCommit(CommitRecord{Ref: c.termCommit, CTerm: c.status.Term, From: c.takeoverBlock.Height})
	}
	for _, m := range c.status.Cfg.Members {
		if m.ID != c.opt.ID {
			c.send(m.ID, Message{Type: MsgCommitted, Ref: c.termCommit, CTerm: c.status.Term, Unsigned: unsigned})
		}
	}
	if c.CanPropose() {
		c.event(Event{Kind: EventTip, Ref: c.tip})
	}
}

// majorityAcked returns the greatest height that a majority of the current configuration has acknowledged in this term.
// It returns false if no majority has acknowledged anything. A new configuration counts once it is durable here; before
// that no other node has it.
func (c *Chain) majorityAcked() (block.Height, bool) {
	voters := c.status.DurableCfg.Voters()
	heights := make([]block.Height, 0, len(voters))
	acked := 0
	for _, id := range voters {
		h, some := block.Height(0), false
		switch p := c.peers[id]; {
		case id == c.opt.ID:
			if c.durable.SyncedTerm == c.status.Term {
				h, some = c.durable.Tip.Height, true
			}
		case p != nil && p.synced:
			h, some = p.match.Height, true
		}
		if some {
			acked++
		}
		heights = append(heights, h)
	}
	maj := c.status.DurableCfg.Majority()
	if acked < maj {
		return 0, false
	}
	slices.SortFunc(heights, func(a, b block.Height) int { return cmp.Compare(b, a) })
	return heights[maj-1], true
}

// MaySign reports whether this node may sign a block of its own chain: it has won the election of the present term, and
// the block is committed (PROTOCOL R12). The takeover need not be complete.
func (c *Chain) MaySign(r Ref) bool {
	return c.status.Role == core.RoleLeader && r.Height <= c.commit.Height && !c.Lacks(r)
}

// Lacks reports whether the own chain ends below a block or has another one there. A committed height whose hash cannot
// be read does not count.
func (c *Chain) Lacks(r Ref) bool {
	hash, ok := c.hashAt(r.Height)
	return r.Height > c.tip.Height || ok && hash != r.Hash
}

// BlockAt returns the block at h if it is in memory. Otherwise the store has it.
func (c *Chain) BlockAt(h block.Height) (*block.Block, bool) {
	if h <= c.base || h > c.tip.Height || c.recent[h-c.base-1].blk == nil {
		return nil, false
	}
	return c.recent[h-c.base-1].blk, true
}

// stepNack implements R13: if so many voters refuse a block that it can never be committed, the leader drops it and
// steps down.
func (c *Chain) stepNack(m Message) {
	if m.Resend {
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
	spare := len(voters) - c.status.Cfg.Majority()
	if len(hs) <= spare {
		return
	}
	slices.Sort(hs)
	h := hs[spare]
	for _, id := range voters {
		if p := c.peers[id]; id != c.opt.ID && p != nil && p.synced && p.match.Height >= h {
			c.alarm("determinism fault: %s reproduced block %d, others cannot", id, h)
			c.stepDown(reasonNacked)
			return
		}
	}
	if h <= max(c.takeoverBlock.Height, c.commit.Height) {
		c.alarm("block %d is inherited and cannot be dropped although a majority cannot reproduce it", h)
		c.stepDown(reasonNacked)
		return
	}
	to := h - 1
	c.write(Write{Cut: &to})
	c.leading = false // R9
	c.stepDown(reasonNacked)
}

const reasonNacked = "too many cannot reproduce this leader's block"

// stepDown ends this node's leadership. The number of election timeouts in which it does not campaign doubles after
// each failure. Otherwise a node that can never complete a takeover would win each election against nodes that campaign
// later.
func (c *Chain) stepDown(why string) {
	n := 2
	for range c.status.Backoff {
		if time.Duration(4*n)*c.opt.MinElection > maxBackoff {
			break // a random timeout lasts up to twice MinElection
		}
		n *= 2
	}
	c.cmds = append(c.cmds, core.Command{Kind: core.CmdStepDown, Term: c.status.Term, StayOut: n, Reason: why})
}

// backedOff returns d, doubled for each failure since the last commit, at most maxBackoff.
func (c *Chain) backedOff(d time.Duration) time.Duration {
	for range min(c.status.Backoff, 10) {
		d = min(2*d, maxBackoff)
	}
	return d
}

// NoCommitInTime is the reason with which a leader steps down when a majority does not acknowledge its blocks.
const NoCommitInTime = "no commit in time"

func (c *Chain) tickLeader() {
	limit := c.backedOff(4 * c.opt.MinElection)
	stuck := ""
	var transfer time.Duration
	if b, ok := c.BlockAt(c.commit.Height + 1); ok {
		transfer = TransferTime(b.Size())
	}
	if c.tip.Height > c.commit.Height && c.now.SinceMax(c.lastCommit) > limit+transfer {
		stuck = NoCommitInTime
	}
	if len(c.writes) > 0 && c.now.SinceMax(c.writes[0].at) > limit {
		stuck = "own disk does not answer"
	}
	if stuck != "" {
		c.stepDown(stuck)
		return
	}
	for _, m := range c.status.Cfg.Members {
		if p := c.peers[m.ID]; p != nil && c.now.SinceMin(p.at) >= c.opt.MinElection {
			c.probe(m.ID, p)
		}
	}
}
