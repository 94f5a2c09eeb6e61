package replication

import (
	"errors"
	"slices"

	"github.com/baton-ha/baton/raftify/core"
)

// This file fetches the blocks that a SYNC lacks. A Raft leader pushes missing entries to each follower. Here the node
// that lacks blocks pulls them, and from any member, because the winner of an election may be that node.

// fetch requests the blocks that the job lacks. One request runs at a time, and the request after a failure waits a
// little.
func (c *Chain) fetch(j *syncJob) {
	wait := c.opt.MinElection / 8
	if j.kind == jobRepair {
		wait = c.opt.MinElection // it is not urgent, and may last until another node is back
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
	// Any member will do if the preferred peers fail, because missingBlocks checks the blocks by their hashes.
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
	// The request begins above the commit, because any uncommitted block of the local chain may be on another fork.
	c.out.Fetches = append(c.out.Fetches, Fetch{
		ID: c.fetchID, Peer: c.fetchPeer, From: c.commit.Height + 1, To: j.target,
		Within: c.withBackoff(4 * c.opt.MinElection),
	})
}

// pickPeer returns the first peer without a recent failure, or else the one with the oldest failure. Failures are
// remembered across jobs, because catching up takes many jobs, and each would wait for the same dead peer.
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

// Fetched reports the answer to a Fetch: blocks of the peer's chain from the requested height, in ascending order, or
// an error. A *PrunedError means that the peer has pruned them. The driver has only decoded the blocks.
func (c *Chain) Fetched(now core.Instant, id uint64, blocks []CertifiedBlock, err error) {
	c.now = now
	if id != c.fetching {
		return
	}
	c.fetching = 0
	news := c.cacheFetchedBlocks(blocks)
	// A peer that has pruned the next block cannot help. The driver may fetch a snapshot instead.
	if gone := (*PrunedError)(nil); errors.As(err, &gone) && c.commit.Height+1 < gone.Base {
		c.emitEvent(Event{Kind: EventPruned, Ref: Ref{Height: gone.Base}, Peer: c.fetchPeer})
		if t := c.takeover; t != nil && t.writeSeq == 0 {
			c.abortTakeover(reasonPruned) // a leader cannot install a snapshot, and another node may be able to lead
		}
	}
	if err != nil || !news {
		c.fetchFailures[c.fetchPeer] = now
		c.fetchWait = true
		c.fetchAt = now
	} else {
		delete(c.fetchFailures, c.fetchPeer)
		if c.takeover != nil {
			// A takeover may take long, as long as its blocks keep arriving (R6).
			c.takeover.progressAt = now
			c.queueCommand(core.CmdProgress, c.takeover.term)
		}
	}
	c.scheduleSync()
}

// cacheFetchedBlocks caches the blocks of an answer as far as they form a chain, and records their certificates. It
// reports whether any block or certificate was new.
func (c *Chain) cacheFetchedBlocks(blocks []CertifiedBlock) bool {
	news := false
	// Consecutive blocks with certificates of one term form a run, which needs only one SYNC. A run also ends where the
	// code version changes, so that a node without the next version can commit the blocks before it.
	var runs []CommitRecord
	parent, version := c.commit, ""
	for i, b := range blocks {
		if i == 0 && b.Block.Header.Height != parent.Height+1 {
			// The commit has moved since the request. An answer that begins below it is still useful, but one that
			// leaves a gap is not.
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
		if !c.has(parent) && c.bodies[parent.Hash] == nil {
			news = true
			c.cacheBody(b.Block)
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
	return news
}
