package replication

import (
	"slices"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/raftify/core"
)

// This file manages the node's own chain: the recent blocks that are kept in memory, the writes that change the chain,
// and the cache of blocks that are not part of it.

// entry is a block of the local chain that is kept in memory.
type entry struct {
	hash block.Hash
	blk  *block.Block // nil for a block from before startup, of which only the hash was loaded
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
	position Position     // the node's durable position once this write completes
	fork     block.Height // until this write completes, disk and memory may differ above this height
	at       core.Instant // when the write was queued
}

// hashAt returns the hash of the block at height h in the local chain. It returns false if h is above the tip, was
// skipped by a snapshot, or cannot be read from the store.
//
// The last two cases occur only at committed heights. Callers can do without those hashes, because committed blocks are
// never truncated and only one block is ever committed at each height (I8).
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

// LacksBlock reports whether block r is definitely not in the local chain: either the chain ends below r's height, or
// it contains a different block at that height. It returns false for a committed height whose hash is unavailable.
func (c *Chain) LacksBlock(r Ref) bool {
	hash, ok := c.hashAt(r.Height)
	return r.Height > c.tip.Height || ok && hash != r.Hash
}

// BlockAt returns the block at height h of the local chain if that block is in memory. It never reads from the store.
func (c *Chain) BlockAt(h block.Height) (*block.Block, bool) {
	if h <= c.base || h > c.tip.Height || c.recent[h-c.base-1].blk == nil {
		return nil, false
	}
	return c.recent[h-c.base-1].blk, true
}

// write queues an atomic change for the store, and returns its sequence number. It updates the chain in memory
// immediately, so that later steps can build on the change. [Chain.durable] is not updated until the driver calls
// [Chain.Durable].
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
	f := pendingWrite{seq: c.seq, position: Position{c.synced, c.tip}, fork: fork, at: c.now}
	c.writes = append(c.writes, f)
	c.out.Writes = append(c.out.Writes, w)
	return c.seq
}

// truncateTo removes the blocks above height h from the chain in memory. It moves them to the block cache, because the
// node may later adopt a chain that contains them.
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

// Durable tells the chain that the write with sequence number seq, and all earlier writes, are durable. The driver
// reports a [Write.NoSync] write as soon as the store has applied it.
//
// Durable then performs the actions that were waiting for the fsync: it acknowledges the leader's blocks, lets an
// election winner start leading, and counts the leader's own copy of a block towards a commit.
func (c *Chain) Durable(now core.Instant, seq uint64) {
	c.now = now
	for len(c.writes) > 0 && c.writes[0].seq <= seq {
		w := c.writes[0]
		c.writes = c.writes[1:]
		c.durable = w.position
		c.maybeClearPromise()
		if t := c.takeover; t != nil && w.seq == t.writeSeq {
			t.chainDurable = true
			c.queueCommand(core.CmdProgress, t.term)
		}
	}
	c.maybeFinishTakeover()
	if c.leading {
		c.lastAcker = c.opt.ID
		c.maybeCommit()
	}
	c.maybeSendAck()
	c.evictOldBlocks()
	c.sendToSubscribers()
}

// maybeClearPromise ends the repair of a chain that had lost acknowledged blocks, once the chain on disk has caught up
// with what this node acknowledged before the loss ([Chain.promised]). By then the lost blocks have been fetched again,
// or a later leader's chain has replaced them.
func (c *Chain) maybeClearPromise() {
	if c.promised == nil || c.durable.Less(*c.promised) {
		return
	}
	if c.durable.SyncedTerm == c.promised.SyncedTerm && c.durable.Tip.Height == c.promised.Tip.Height &&
		c.durable.Tip.Hash != c.promised.Tip.Hash {
		// A leader proposes only one block at each height, so the repair should have restored the same block.
		c.alarm("I6: block %v has replaced the acknowledged block %v within term %d", c.durable.Tip, c.promised.Tip,
			c.promised.SyncedTerm)
	}
	c.promised = nil
	c.emitEvent(Event{Kind: EventRepaired, Ref: c.durable.Tip, CTerm: c.durable.SyncedTerm})
}

// durableMatchHeight returns the height up to which the chain on disk matches the chain in memory. Above that height,
// the store either has no blocks yet or has blocks that a queued write will replace.
func (c *Chain) durableMatchHeight() block.Height {
	h := c.durable.Tip.Height
	for _, w := range c.writes {
		h = min(h, w.fork)
	}
	return h
}

// evictOldBlocks removes the oldest blocks from memory while they exceed [Options.KeepEntries] or [Options.KeepBytes].
// It evicts only blocks that are both committed and durable, because those are never truncated and can be read from the
// store.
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
	// Evicting copies the remaining entries, so wait until enough blocks can be evicted at once.
	if n > c.opt.KeepEntries/8 || size > c.opt.KeepBytes/8 {
		c.recent = slices.Clone(c.recent[n:])
		c.base += block.Height(n)
		c.bytes -= size
	}
}

// cacheBody caches a block that is not in the local chain. When the cache is full it is simply emptied, because its
// blocks can be fetched again.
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
	c.addBody(b)
}

// addBody adds a block to the cache regardless of the cache's limits. The block must not be cached already.
func (c *Chain) addBody(b *block.Block) {
	c.bodies[b.Hash()] = b
	c.bodyBytes += b.Size()
}

func (c *Chain) evictBody(h block.Hash) {
	if b, ok := c.bodies[h]; ok {
		c.bodyBytes -= b.Size()
		delete(c.bodies, h)
	}
}
