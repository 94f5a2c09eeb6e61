package replication

import (
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/raftify/core"
)

// This file tracks what the leader has sent to each follower, and how promptly each member acknowledges it. The block
// rate varies a thousandfold, so both are measured in bytes or time, and never in blocks.

const (
	// maxInflightBytes limits the unacknowledged blocks that are in flight to one follower.
	maxInflightBytes = 16 << 20
	// minInflightCost is the least that a block counts towards [maxInflightBytes]. However small a block is, it takes
	// up a slot in the send queue and in the follower's caches.
	minInflightCost = maxInflightBytes / maxBodies
)

// followerProgress is the leader's record of one follower in the current term.
type followerProgress struct {
	inc      core.Inc     // identifies the follower's data directory, which its acknowledgements describe
	match    Ref          // the latest acknowledged block, like Raft's matchIndex
	next     block.Height // the next block to send, like Raft's nextIndex
	inflight inflights    // the blocks between match and next
	lag      ackLag
	at       core.Instant // when the wait for an acknowledgement started; a timeout triggers a probe
	synced   bool         // the follower has sent an Ack in this term, so [followerProgress.match] is valid
	noCode   bool         // the follower's binary lacks the application version for its next block
	// resentAt is when the unacknowledged blocks were last resent, and resentFor is how long they may take to arrive.
	// Further resend requests are ignored during that time.
	resentAt  core.Instant
	resentFor time.Duration
}

// inflights is the send window of one follower: the blocks that were sent to it, and that it has not acknowledged.
type inflights struct {
	blocks []inflightBlock // in ascending order
	cost   int             // the sum of the blocks' costs
}

type inflightBlock struct {
	height block.Height
	cost   int
}

func (w *inflights) isFull() bool { return w.cost >= maxInflightBytes }

func (w *inflights) add(b *block.Block) {
	cost := max(b.Size(), minInflightCost)
	w.blocks = append(w.blocks, inflightBlock{b.Header.Height, cost})
	w.cost += cost
}

// freeUpTo removes the blocks up to height h, which the follower has acknowledged.
func (w *inflights) freeUpTo(h block.Height) {
	for len(w.blocks) > 0 && w.blocks[0].height <= h {
		w.cost -= w.blocks[0].cost
		w.blocks = w.blocks[1:]
	}
}

// ackLag measures how long after a majority one member acknowledges the leader's blocks. Comparing with the majority
// rather than with the proposal excuses delays that all members share, such as a large block on a slow network.
//
// It times one block at a time: it notes the current commit, waits until the member has acknowledged that height, and
// starts again. The zero value has no measurement.
type ackLag struct {
	measured bool
	last     time.Duration // the latest measurement
	awaited  block.Height  // the commit that is being timed, or 0 if the member has acknowledged all committed blocks
	since    core.Instant  // when the timing of that commit started
}

// update records that the member has acknowledged height acked, while the leader has committed height commit.
func (l *ackLag) update(now core.Instant, acked, commit block.Height) {
	switch {
	case acked >= commit:
		*l = ackLag{measured: true}
	case l.awaited == 0:
		l.awaited, l.since = commit, now
	case acked >= l.awaited:
		*l = ackLag{measured: true, last: now.SinceMin(l.since), awaited: commit, since: now}
	}
}

// isWithin reports whether the member is known to trail the majority by no more than limit.
func (l *ackLag) isWithin(now core.Instant, limit time.Duration) bool {
	overdue := l.awaited > 0 && now.SinceMin(l.since) > limit
	return l.measured && l.last <= limit && !overdue
}

// updateLags updates the [ackLag] of this leader and of its followers, after an acknowledgement or a commit.
func (c *Chain) updateLags() {
	if acked, ok := c.ackedHeight(c.opt.ID); ok {
		c.ownLag.update(c.now, acked, c.commit.Height)
	}
	for _, p := range c.peers {
		p.lag.update(c.now, p.match.Height, c.commit.Height)
	}
}

// Acknowledges reports whether this node is the leader, and has seen member id do a voter's work in this term. The
// member must have acknowledged all committed blocks, or must trail the majority by so little that a majority that
// depended on it would commit before the leader's timeout (R19). The leader itself qualifies through its own fsyncs.
func (c *Chain) Acknowledges(now core.Instant, id core.NodeID) bool {
	if !c.leading {
		return false
	}
	limit := commitTimeouts * c.opt.MinElection
	if id == c.opt.ID {
		return c.ownLag.isWithin(now, limit)
	}
	_, refuses := c.nacks[id]
	p := c.peers[id]
	return p != nil && !refuses && p.lag.isWithin(now, limit)
}
