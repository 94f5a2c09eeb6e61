package replication

import (
	"errors"
	"slices"

	"github.com/baton-ha/baton/raftify/core"
)

// This file fetches the blocks that a node needs in order to adopt another node's chain. In Raft, the leader pushes
// missing entries to each follower. Here, the node that lacks the blocks pulls them from any member, because that node
// may itself be the newly elected leader.

// fetch requests the missing blocks of job j from a peer. Only one request is in flight at a time, and a failed request
// is retried after a short delay.
func (c *Chain) fetch(j *syncJob) {
	wait := c.opt.MinElection / 8
	if j.kind == jobRepair {
		wait = c.opt.MinElection // a repair is not urgent, and may have to wait for another node to come back
	}
	if (j.kind == jobSync || j.kind == jobCommit) && c.isAwaitingSnapshot() {
		return // the snapshot will make the blocks unnecessary
	}
	if c.fetching != 0 {
		return
	}
	if c.fetchWait && c.now.SinceMin(c.fetchAt) < wait {
		return
	}
	// Try the job's preferred peers first, and then all other members. Any member will do, because
	// [Chain.missingBlocks] verifies the blocks by their hashes.
	var from []core.NodeID
	add := func(id core.NodeID) {
		if id != "" && id != c.opt.ID && !slices.Contains(from, id) {
			from = append(from, id)
		}
	}
	for _, id := range j.prefer {
		add(id)
	}
	for _, m := range c.status.Cfg.Members {
		add(m.ID)
	}
	if len(from) == 0 || j.target.Height <= c.commit.Height {
		return
	}
	c.fetchWait = false
	c.fetchID++
	c.fetching = c.fetchID
	c.fetchPeer = c.pickPeer(from)
	// Request everything above the commit rather than above the tip, because the uncommitted local blocks may differ
	// from the target's chain. If this peer's last response stopped short, continue where it ended instead.
	after := c.fetchCursors[c.fetchPeer]
	if after.Height <= c.commit.Height || after.Height >= j.target.Height {
		delete(c.fetchCursors, c.fetchPeer)
		after = c.commit
	}
	c.fetchTarget = j.target.Height
	c.out.Fetches = append(c.out.Fetches, Fetch{
		ID: c.fetchID, Peer: c.fetchPeer, From: after.Height + 1, To: j.target,
		Within: c.withBackoff(4 * c.opt.MinElection),
	})
}

// pickPeer returns the first peer in from that has not failed a fetch recently. If all of them have, it returns the
// peer whose failure is oldest. Failures are remembered across jobs, because catching up takes many jobs, and each job
// would otherwise wait for the same dead peer to time out.
func (c *Chain) pickPeer(from []core.NodeID) core.NodeID {
	oldest := from[0]
	for _, id := range from {
		at, bad := c.fetchFailures[id]
		if !bad || c.now.SinceMin(at) > 4*c.opt.MinElection {
			return id
		}
		if at.Mono < c.fetchFailures[oldest].Mono {
			oldest = id
		}
	}
	return oldest
}

// Fetched delivers the outcome of the [Fetch] with the given id: either consecutive blocks of the peer's chain in
// ascending order, or an error. A [PrunedError] means that the peer has pruned the requested blocks. The driver does
// not need to validate the blocks.
func (c *Chain) Fetched(now core.Instant, id uint64, blocks []CertifiedBlock, err error) {
	c.now = now
	if id != c.fetching {
		return
	}
	c.fetching = 0
	last, news := c.cacheFetchedBlocks(blocks)
	more := err == nil && c.advanceFetchCursor(last)
	// The peer has pruned the next block that this node needs. Notify the driver, which may fetch a snapshot instead.
	if gone := (*PrunedError)(nil); errors.As(err, &gone) && c.commit.Height+1 < gone.Base {
		c.emitEvent(Event{Kind: EventPruned, Ref: Ref{Height: gone.Base}, Peer: c.fetchPeer})
		if t := c.takeover; t != nil && t.writeSeq == 0 {
			c.abortTakeover(reasonPruned) // an election winner cannot install a snapshot, so let another node lead
		}
	}
	if err != nil || !news && !more {
		c.fetchFailures[c.fetchPeer] = now
		c.fetchWait = true
		c.fetchAt = now
	} else {
		delete(c.fetchFailures, c.fetchPeer)
		if more && (len(c.bodies) >= maxBodies/2 || c.bodyBytes >= maxBodyBytes/2) {
			// Imported history has no certificates. Try another peer before all of that history ends up in memory.
			c.fetchFailures[c.fetchPeer] = now
		}
		if c.takeover != nil && news {
			// This node has won an election and is catching up. Restart its timeouts, because it may take any amount of
			// time as long as blocks keep arriving (R6).
			c.takeover.progressAt = now
			c.queueCommand(core.CmdProgress, c.takeover.term)
		}
	}
	c.scheduleSync()
}

// advanceFetchCursor decides where the next fetch from the same peer starts, given the last usable block of its
// response, if any. It returns true if that fetch will continue after the block.
//
// A response that ends with a certified block advances the commit, and with it the start of the next fetch. But a
// sequence of blocks without certificates may not fit in one response, and none of them can be adopted until the rest
// have arrived. Starting at the commit again would fetch the same blocks forever.
//
// The cursor is only a hint. If the peer has switched to another branch, or earlier blocks have left the cache, a
// response eventually fails to extend the cursor or reaches the target. The next fetch then starts at the commit.
func (c *Chain) advanceFetchCursor(last CertifiedBlock) bool {
	previous := c.fetchCursors[c.fetchPeer]
	delete(c.fetchCursors, c.fetchPeer)
	if last.Block == nil || last.CTerm != 0 {
		return false
	}
	height := last.Block.Header.Height
	if height <= previous.Height || height >= c.fetchTarget {
		return false
	}
	c.fetchCursors[c.fetchPeer] = Ref{height, last.Block.Hash()}
	return true
}

// cacheFetchedBlocks caches the blocks in a fetch response and queues the commits that it reports. It stops at the
// first block that does not extend the previous block. It returns the last block above the commit that it accepted, and
// whether any block or commit was new.
func (c *Chain) cacheFetchedBlocks(blocks []CertifiedBlock) (last CertifiedBlock, news bool) {
	// Combine consecutive blocks that were committed in the same term into one run with a single [CommitRecord], so
	// that they can be adopted in one write. Also start a new run where the application version changes, so that a node
	// whose binary lacks the new version can still commit the blocks before the change.
	var runs []CommitRecord
	parent, version := c.commit, ""
	cursor := c.fetchCursors[c.fetchPeer]
	continued := cursor.Height > c.commit.Height
	if continued {
		parent = cursor
	}
	for i, b := range blocks {
		if i == 0 && b.Block.Header.Height != parent.Height+1 {
			// The response does not start right above the commit, usually because the commit has advanced since the
			// request. A response that starts lower is still useful, but a response that leaves a gap is not.
			if b.Block.Header.Height == 0 || b.Block.Header.Height > parent.Height+1 {
				break
			}
			parent = Ref{b.Block.Header.Height - 1, b.Block.Header.Parent}
		}
		if b.Block.Header.Height != parent.Height+1 || b.Block.Header.Parent != parent.Hash {
			break
		}
		parent = Ref{b.Block.Header.Height, b.Block.Hash()}
		sameVersion := b.Block.Header.ChainVersion == version
		version = b.Block.Header.ChainVersion
		if parent.Height <= c.commit.Height {
			continue
		}
		last = b
		if !c.has(parent) && c.bodies[parent.Hash] == nil {
			news = true
			if continued {
				// Exceed the cache's limits if necessary, because this block is useless without the earlier ones.
				c.addBody(b.Block)
			} else {
				c.cacheBody(b.Block)
			}
		}
		switch {
		case b.CTerm == 0:
		case len(runs) > 0 && sameVersion && runs[len(runs)-1].CTerm == b.CTerm &&
			runs[len(runs)-1].Ref.Height+1 == parent.Height:
			runs[len(runs)-1].Ref = parent
		default:
			runs = append(runs, CommitRecord{Ref: parent, CTerm: b.CTerm, From: parent.Height})
		}
	}
	for _, r := range runs {
		news = c.addCertificate(r, c.fetchPeer) || news
	}
	return last, news
}
