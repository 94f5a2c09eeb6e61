package replication

import (
	"slices"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/raftify/core"
)

// This file has the node's own chain: its latest blocks in memory, the writes that change it, and the cache of blocks
// that are not part of it.

// entry is a block of the local chain that is kept in memory.
type entry struct {
	hash block.Hash
	blk  *block.Block // nil if only the hash was read
}

func (e entry) size() int {
	if e.blk == nil {
		return 0
	}
	return e.blk.Size()
}

// pendingWrite is a write that was handed to the driver and is not durable yet.
type pendingWrite struct {
	seq      uint64
	position Position     // own position once this write is durable
	fork     block.Height // until then the durable chain may differ above this height
	nack     *Ref         // the refused block, if a Nack waits for this write
	at       core.Instant // when the write was queued
}

// hashAt returns the hash of the local chain at h. It returns false above the tip, for a height that a snapshot has
// skipped, and for one that the store cannot read. The last two are committed heights, where all chains have the same
// block (I8). They are never cut, and LacksBlock accepts any hash there.
func (c *Chain) hashAt(h block.Height) (block.Hash, bool) {
	switch {
	case h > c.tip.Height:
		return block.Hash{}, false
	case h == c.tip.Height:
		return c.tip.Hash, true
	case h > c.base:
		return c.recent[h-c.base-1].hash, true
	case h == c.commit.Height:
		return c.commit.Hash, true
	case h < c.snapshotHeight && h > 0:
		return block.Hash{}, false
	}
	return c.opt.Reader.HashAt(h)
}

// has reports whether the local chain contains r.
func (c *Chain) has(r Ref) bool {
	h, ok := c.hashAt(r.Height)
	return ok && h == r.Hash
}

// LacksBlock reports whether the local chain ends below a block or has another one there. A committed height whose hash
// cannot be read does not count.
func (c *Chain) LacksBlock(r Ref) bool {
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

// write queues an atomic change for the store, and returns its sequence number. The chain in memory changes at once, so
// that later steps can build on the change. c.durable follows only in Durable.
func (c *Chain) write(w Write) uint64 {
	c.seq++
	w.Seq = c.seq
	if w.Cut != nil {
		c.truncateTo(*w.Cut)
	}
	fork := c.tip.Height
	for _, b := range w.Append {
		invariant(b.Header.Height == c.tip.Height+1 && b.Header.Parent == c.tip.Hash,
			"R8: block %d does not extend the tip %v", b.Header.Height, c.tip)
		c.recent = append(c.recent, entry{b.Hash(), b})
		c.bytes += b.Size()
		c.tip = Ref{b.Header.Height, b.Hash()}
		c.evictBody(b.Hash())
	}
	if w.Synced != nil {
		invariant(*w.Synced >= c.synced, "I4: synced would fall from %d to %d", c.synced, *w.Synced)
		c.synced = *w.Synced
	}
	if w.Nacked != nil {
		c.nacked = *w.Nacked
	}
	f := pendingWrite{seq: c.seq, position: Position{c.synced, c.tip}, fork: fork, at: c.now}
	c.writes = append(c.writes, f)
	c.out.Writes = append(c.out.Writes, w)
	return c.seq
}

// truncateTo drops the blocks above h from the chain in memory. They move to the cache, because a later SYNC may need
// them again.
func (c *Chain) truncateTo(h block.Height) {
	if h >= c.tip.Height {
		return
	}
	invariant(h >= c.commit.Height, "I12: cut to %d below the commit %v", h, c.commit)
	hash, ok := c.hashAt(h)
	invariant(ok, "local chain has no block %d", h)
	for len(c.recent) > 0 && c.base+block.Height(len(c.recent)) > h {
		e := c.recent[len(c.recent)-1]
		c.recent = c.recent[:len(c.recent)-1]
		c.bytes -= e.size()
		if e.blk != nil {
			c.cacheBody(e.blk)
		}
	}
	c.base = min(c.base, h)
	c.tip = Ref{h, hash}
	c.executing = nil
	c.emitEvent(Event{Kind: EventCut, Ref: c.tip})
}

// Durable reports that the write seq and all before it are durable. Everything that had to wait for the fsync follows
// from here: Acks, Nacks, the end of a takeover, and the leader's own part in a commit. A NoSync write is reported when
// it is applied.
func (c *Chain) Durable(now core.Instant, seq uint64) {
	c.now = now
	for len(c.writes) > 0 && c.writes[0].seq <= seq {
		w := c.writes[0]
		c.writes = c.writes[1:]
		c.durable = w.position
		c.maybeClearPromise()
		if w.nack != nil {
			c.nackRef = *w.nack
			c.nackDue = true
		}
		if t := c.takeover; t != nil && w.seq == t.writeSeq {
			t.chainDurable = true
			c.queueCommand(core.CmdProgress, t.term)
		}
	}
	if c.nackDue {
		c.sendNack()
	}
	c.maybeFinishTakeover()
	if c.leading {
		c.maybeCommit()
	}
	c.maybeSendAck()
	c.evictOldBlocks()
	c.sendToSubscribers()
}

// maybeClearPromise removes the promised position when the durable chain has reached it: the missing blocks are back,
// or a later leader's chain has replaced them.
func (c *Chain) maybeClearPromise() {
	if c.promised == nil || c.durable.Less(*c.promised) {
		return
	}
	if c.durable.SyncedTerm == c.promised.SyncedTerm && c.durable.Tip.Height == c.promised.Tip.Height &&
		c.durable.Tip.Hash != c.promised.Tip.Hash {
		// A term has only one block at each height, so the repair should have brought back the same block.
		c.alarm("I6: block %v has replaced the acknowledged block %v within term %d", c.durable.Tip, c.promised.Tip,
			c.promised.SyncedTerm)
	}
	c.promised = nil
	c.emitEvent(Event{Kind: EventRepaired, Ref: c.durable.Tip, CTerm: c.durable.SyncedTerm})
}

// durableMatchHeight returns the height up to which the stored chain equals the chain in memory. Above it the store has
// no blocks yet, or blocks that a queued write will replace.
func (c *Chain) durableMatchHeight() block.Height {
	h := c.durable.Tip.Height
	for _, w := range c.writes {
		h = min(h, w.fork)
	}
	return h
}

// evictOldBlocks drops the oldest blocks from memory while there are more than the options allow. It drops only blocks
// that are committed and durable: they are never cut, and the store can serve them.
func (c *Chain) evictOldBlocks() {
	limit := min(c.commit.Height, c.durableMatchHeight())
	n, size := 0, 0
	for len(c.recent)-n > 1 && c.base+block.Height(n)+1 <= limit {
		if len(c.recent)-n <= c.opt.KeepEntries && c.bytes-size <= c.opt.KeepBytes {
			break
		}
		size += c.recent[n].size()
		n++
	}
	// Dropping copies the remaining entries, so it waits until that is worth the cost.
	if n > c.opt.KeepEntries/8 || size > c.opt.KeepBytes/8 {
		c.recent = slices.Clone(c.recent[n:])
		c.base += block.Height(n)
		c.bytes -= size
	}
}

// cacheBody caches a block that is not in the local chain. A full cache is simply emptied, because its blocks can be
// fetched again.
func (c *Chain) cacheBody(b *block.Block) {
	if b.Header.Height <= c.commit.Height {
		return
	}
	if _, ok := c.bodies[b.Hash()]; ok {
		return
	}
	if len(c.bodies) >= maxBodies || c.bodyBytes+b.Size() > maxBodyBytes {
		clear(c.bodies)
		c.bodyBytes = 0
	}
	c.bodies[b.Hash()] = b
	c.bodyBytes += b.Size()
}

func (c *Chain) evictBody(h block.Hash) {
	if b, ok := c.bodies[h]; ok {
		c.bodyBytes -= b.Size()
		delete(c.bodies, h)
	}
}
