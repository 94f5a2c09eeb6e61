package replication

import (
	"slices"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/raftify/core"
)

// This file implements SYNC, the operation with which a node adopts blocks from another node's chain. A node performs a
// SYNC when it wins an election, follows a new leader, learns of a commit that it has missed, or repairs its disk.
//
// A Raft follower repairs its log entry by entry, and each entry carries its own term. Here, a single term labels the
// whole chain. This term, [Position.SyncedTerm], claims that the chain is a prefix of the chain of that term's leader,
// and contains every block that was committed in earlier terms.
//
// That claim would be false if a crash left only some of the new blocks on disk, or left old blocks after them. The
// next election winner could then adopt this chain although it lacks a committed block. A node therefore first collects
// and executes all the blocks in a cache. A single atomic write then truncates its chain where the two chains diverge,
// appends the blocks, and sets the synced term (R7).

// syncJob describes an attempt to adopt another node's chain: the node fetches and executes the blocks up to a target
// block, and then adopts them in one atomic write. Only one job runs at a time, and [Chain.nextSyncJob] selects it.
type syncJob struct {
	kind   jobKind
	target Ref       // the last block to adopt
	term   core.Term // the term of the leader whose chain is being adopted
	// prefer lists the peers to ask first for missing blocks.
	prefer []core.NodeID
	// cert is the announced commit that a [jobCommit] catches up to.
	cert CommitRecord
}

type jobKind uint8

const (
	jobTakeover jobKind = iota + 1 // an election winner adopts the most up-to-date chain of its voters (R6)
	jobSync                        // a follower adopts the chain that a new leader has inherited (R7)
	jobCommit                      // a node catches up to a block that it has learned is committed (R11)
	jobRepair                      // a node fetches acknowledged blocks that its disk has lost (R25)
)

// scheduleSync selects the [syncJob] that the current state requires, and advances it as far as possible. It is called
// after every change that may affect the selection. Finishing one job may enable another, so it loops, but with a bound
// that keeps a single step short.
func (c *Chain) scheduleSync() {
	for range 64 {
		j := c.nextSyncJob()
		if j == nil {
			c.job = nil
			return
		}
		if c.job == nil || c.job.kind != j.kind || c.job.target != j.target || c.job.term != j.term {
			c.job = j
		}
		if !c.advanceSync() {
			return
		}
	}
}

// nextSyncJob returns the [syncJob] that the current state requires, or nil. Catching up to a known commit takes
// priority over the other jobs, because no later job will ever have to truncate committed blocks.
func (c *Chain) nextSyncJob() *syncJob {
	own := Position{c.synced, c.tip}
	if c.takeover != nil {
		// The winner has already adopted a chain for its term. From now on, only its own proposals may extend that
		// chain (R9).
		if c.takeover.writeSeq != 0 {
			return nil
		}
		// Apply known commits first, which leaves fewer blocks to adopt from the voters.
		if j := c.commitSyncJob(own); j != nil {
			return j
		}
		if c.synced > c.takeover.term {
			// This node has applied a commit from a later term, so it has already been replaced as leader. The election
			// core will step down at the end of this step. Do not adopt a chain for the old term, because the term that
			// this node reports with its chain ([Position.SyncedTerm]) must never decrease (I4).
			return nil
		}
		if c.takeover.awaitingVotes {
			return nil // too few votes are usable, so the best of them may lack a committed block
		}
		j := syncJob{kind: jobTakeover, target: c.best.Tip, term: c.takeover.term, prefer: c.sources}
		if c.best.Less(own) {
			// Commits that arrived since the vote have advanced the local chain beyond the chosen chain. Keep the local
			// chain, because going back would truncate committed blocks.
			j.target = own.Tip
		}
		return &j
	}
	if c.leading {
		return nil // a leader never adopts another chain in its term (R9)
	}
	if j := c.commitSyncJob(own); j != nil {
		return j
	}
	if c.mustAdoptLeader() {
		if j := c.followerSyncJob(); j != nil {
			return j
		}
	}
	repairPaused := c.repairFailed && c.now.SinceMin(c.repairFailedAt) < 2*c.opt.MinElection
	if c.promised != nil && own.Less(*c.promised) && !repairPaused {
		return &syncJob{
			kind: jobRepair, target: c.promised.Tip, term: c.promised.SyncedTerm,
			prefer: []core.NodeID{c.status.Leader},
		}
	}
	return nil
}

// mustAdoptLeader reports whether this node is a follower that still has to adopt the current leader's chain.
func (c *Chain) mustAdoptLeader() bool {
	if c.status.Role == core.RoleLeader || c.takeoverBlock == nil {
		return false // this node leads, or no leader has announced yet which chain its followers must copy
	}
	// A node that refuses one of the leader's blocks does not try again, because it would fail on the same block.
	return c.synced < c.status.Term && !c.isRefusing()
}

// followerSyncJob returns the job in which a follower adopts the leader's chain up to [Chain.takeoverBlock], the last
// block that the leader inherited from earlier terms. It returns nil if that is not possible at the moment.
//
// The job truncates any local blocks beyond the takeover block. No earlier term can have committed them, because every
// block committed in an earlier term is at or below the takeover block (I9).
func (c *Chain) followerSyncJob() *syncJob {
	if c.needsNewerBinary() && c.takeoverBlock.Height > c.commit.Height {
		return nil // this binary lacks the application version for the missing blocks
	}
	j := syncJob{kind: jobSync, target: *c.takeoverBlock, term: c.status.Term, prefer: []core.NodeID{c.status.Leader}}
	if c.commit.Height > j.target.Height {
		// This node has committed more blocks than the leader inherited, although it has not adopted the leader's chain
		// yet. That happens only if an operator has imported the chain.
		//
		// Committed blocks must never be truncated (I12), so adopt the leader's chain up to the local commit instead.
		// First wait for the leader to announce the same commit, which proves that the block is in the leader's chain.
		if c.leaderCommitRef != c.commit {
			return nil
		}
		j.target = c.commit
	}
	return &j
}

// commitSyncJob returns the job that catches up to one of the commits that other nodes have announced ([Chain.certs]),
// or nil if none of them can be applied now. own is the position of the local chain.
func (c *Chain) commitSyncJob(own Position) *syncJob {
	if c.certFailed && c.now.SinceMin(c.certFailedAt) < 2*c.opt.MinElection {
		// A committed block recently failed to execute, so pause before retrying. See [Chain.onNotReproducible].
		return nil
	}
	if c.needsNewerBinary() {
		return nil // this binary lacks the application version for the blocks after the commit
	}
	var best *certificate
	for i := range c.certs {
		r := &c.certs[i]
		if !c.has(r.Ref) {
			if !own.Less(Position{r.CTerm, r.Ref}) && !c.isLostBlock(r.Ref) {
				// The announced commit is not ahead of the local chain by term and height, so adopting its chain could
				// truncate blocks that this node has acknowledged. A later vote would then report less than an earlier
				// Ack promised (R11, I4).
				continue
			}
			if r.CTerm == c.status.Term && c.receivesProposals() {
				continue // the block should arrive as a proposal, so fetching it would transfer it twice
			}
		}
		if best == nil || c.appliesBefore(r, best) {
			best = r
		}
	}
	if best == nil {
		return nil
	}
	return &syncJob{
		kind: jobCommit, target: best.Ref, term: best.CTerm, cert: best.CommitRecord,
		prefer: []core.NodeID{best.from, c.status.Leader},
	}
}

// receivesProposals reports whether this node accepts the current leader's proposals, and has recently received or
// requested some.
func (c *Chain) receivesProposals() bool {
	return c.synced == c.status.Term && !c.isRefusing() && c.now.SinceMin(c.lastProposalAt) < c.opt.MinElection/2
}

// appliesBefore reports whether the announced commit a should be applied before b. Any order is safe, but this order
// avoids unnecessary work.
func (c *Chain) appliesBefore(a, b *certificate) bool {
	aInChain, bInChain := c.has(a.Ref), c.has(b.Ref)
	aHere := aInChain || c.bodies[a.Ref.Hash] != nil
	bHere := bInChain || c.bodies[b.Ref.Hash] != nil
	switch {
	case aInChain && bInChain:
		// Both blocks are in the chain, and committing the higher block also commits the lower block.
		return a.Ref.Height > b.Ref.Height
	case aHere && bHere:
		// Neither block needs a fetch. Apply the lower commit first, so that each range of blocks is stored with the
		// term that committed it.
		return a.Ref.Height < b.Ref.Height
	case aHere != bHere:
		// Prefer the commit whose block does not have to be fetched.
		return aHere
	default:
		// Both blocks must be fetched. Prefer the newer commit, because fetching its chain also delivers the older
		// block.
		return Position{b.CTerm, b.Ref}.Less(Position{a.CTerm, a.Ref})
	}
}

// isLostBlock reports whether this node is repairing a chain that has lost blocks on disk, and the given committed
// block is above what remains of that chain.
//
// A node normally does not fetch a block that was committed before the term of the leader whose chain it has adopted. A
// lost block is an exception. That leader had every block that was committed in older terms (I9), so the block belongs
// to the chain that is being repaired (R25).
func (c *Chain) isLostBlock(committed Ref) bool {
	return c.promised != nil && committed.Height > c.tip.Height
}

// advanceSync performs the next step of the current [syncJob]: it fetches the missing blocks, requests their execution,
// or finally writes them to the chain. It returns true if the job has ended and another job may be able to start.
func (c *Chain) advanceSync() bool {
	j := c.job
	if c.has(j.target) {
		return c.writeSync(j, j.target.Height, nil)
	}
	path, complete := c.missingBlocks(j.target)
	if !complete {
		c.fetch(j)
		return false
	}
	// Request all executions at once. Nothing is written until every block has produced the expected state root.
	ok := true
	for _, b := range path {
		reproduced, known := c.requestExecution(b)
		if known && !reproduced {
			return c.onNotReproducible(j, b)
		}
		ok = ok && known
	}
	if !ok {
		return false
	}
	return c.writeSync(j, path[0].Header.Height-1, path)
}

// missingBlocks returns the blocks that the local chain lacks on the way to target, in ascending order, starting where
// the two chains diverge. It returns false if any of them is not in the cache yet. It follows the parent hashes down
// from target, so it does not matter which peers supplied the blocks.
func (c *Chain) missingBlocks(target Ref) ([]*block.Block, bool) {
	var rev []*block.Block
	at := target
	for !c.has(at) {
		if at.Height <= c.commit.Height {
			// The target's chain conflicts with a block that this node has committed. The protocol makes that
			// impossible unless a node is faulty, so raise an alarm and keep the local chain.
			c.alarm("I8: the chain ending at block %v forks below the locally committed block %v", target, c.commit)
			return nil, false
		}
		b := c.bodies[at.Hash]
		if b == nil || b.Header.Height != at.Height {
			return nil, false
		}
		rev = append(rev, b)
		at = Ref{at.Height - 1, b.Header.Parent}
	}
	slices.Reverse(rev)
	return rev, true
}

// writeSync completes a job whose blocks have all been executed. It queues the atomic write that truncates the local
// chain above height fork, appends path and sets [Position.SyncedTerm].
func (c *Chain) writeSync(j *syncJob, fork block.Height, path []*block.Block) bool {
	syncedTerm := j.term
	switch j.kind {
	case jobTakeover:
		c.takeover.writeSeq = c.write(Write{Cut: cutAt(fork, c.tip.Height), Append: path, Synced: &syncedTerm})
		c.emitEvent(Event{Kind: EventSynced, Ref: c.tip, CTerm: syncedTerm})
		c.queueCommand(core.CmdProgress, syncedTerm)
		// Tell the election core to store the membership configuration with the new term. This node starts leading once
		// both the configuration and the adopted chain are durable (see [Chain.maybeFinishTakeover]).
		c.queueCommand(core.CmdTakeoverWriting, syncedTerm)
	case jobSync:
		c.queueSyncWrite(fork, path, syncedTerm)
		c.emitEvent(Event{Kind: EventSynced, Ref: c.tip, CTerm: syncedTerm})
		c.ackDue = true // the leader sends no proposals until it has received the first Ack
	case jobCommit:
		// The target block was committed by the leader of j.term, and a leader's commits always include all the blocks
		// that it inherited. Catching up to the target therefore counts as adopting that leader's chain, so
		// [Position.SyncedTerm] may advance to j.term.
		//
		// If the local chain is already at least that up to date, only advance the commit. Rewriting the chain would
		// truncate later blocks that this node may have acknowledged (R11).
		syncedTerm = max(syncedTerm, c.synced)
		if (Position{c.synced, c.tip}).Less(Position{syncedTerm, j.target}) {
			c.queueSyncWrite(fork, path, syncedTerm)
			c.emitEvent(Event{Kind: EventSynced, Ref: c.tip, CTerm: syncedTerm})
		}
		c.setCommit(j.cert)
	case jobRepair:
		c.queueSyncWrite(fork, path, syncedTerm)
		c.emitEvent(Event{Kind: EventSynced, Ref: c.tip, CTerm: syncedTerm})
	}
	return true
}

// queueSyncWrite truncates the chain above height fork, appends path and sets [Position.SyncedTerm], which records
// whose chain this node has adopted. All three changes form one write, so that a crash cannot leave the node claiming a
// chain that it has only partly stored (R7).
func (c *Chain) queueSyncWrite(fork block.Height, path []*block.Block, syncedTerm core.Term) {
	c.write(Write{Cut: cutAt(fork, c.tip.Height), Append: path, Synced: &syncedTerm})
}

// cutAt returns the value of [Write.Cut] that removes the blocks above h, or nil if the tip is not above h.
func cutAt(h, tip block.Height) *block.Height {
	if h >= tip {
		return nil
	}
	return &h
}

// onNotReproducible ends a job because this node cannot reproduce the state root of its block b. A node never appends
// such a block (R13). The result is true if another job may be able to start immediately.
func (c *Chain) onNotReproducible(j *syncJob, b *block.Block) bool {
	ref := Ref{b.Header.Height, b.Hash()}
	if c.lastNotReproducible != ref && !c.lacksVersionFor(b) {
		c.lastNotReproducible = ref
		c.alarm("state root of block %v cannot be reproduced on this node", ref)
	}
	switch j.kind {
	case jobTakeover:
		// Choose a chain again without this one. The votes of a different majority may not require the block.
		if c.takeover.notReproducible == nil {
			c.takeover.notReproducible = map[Ref]bool{}
		}
		c.takeover.notReproducible[j.target] = true
		c.chooseBestChain()
		c.job = nil
		return true
	case jobSync:
		// Tell the leader that this node refuses the block, unless the block is known to be committed. No leader may
		// drop a committed block, so refusing it would achieve nothing (A2).
		certified := slices.ContainsFunc(c.certs, func(k certificate) bool { return k.Ref.Height >= ref.Height })
		if !c.lacksVersionFor(b) && !certified {
			c.nack(ref)
		}
	case jobCommit:
		// The block is committed, so a majority has reproduced it and the fault is probably on this node. Retry after a
		// pause. The event lets the driver look for a snapshot that skips the block.
		c.certFailed = true
		c.certFailedAt = c.now
		if !c.lacksVersionFor(b) {
			c.emitEvent(Event{Kind: EventNotReproduced, Ref: ref})
		}
	case jobRepair:
		// This node executed the block successfully before its disk lost it, so the failure may be temporary. Retry
		// after a pause.
		c.repairFailed = true
		c.repairFailedAt = c.now
	}
	c.job = nil
	return false
}

// addCertificate queues a commit that another node has announced, for [Chain.commitSyncJob] to apply. It returns false
// if that height is already committed locally, or an equivalent commit is already queued.
func (c *Chain) addCertificate(r CommitRecord, from core.NodeID) bool {
	if r.Ref.Height <= c.commit.Height {
		if r.Ref.Height == c.commit.Height && r.Ref.Hash != c.commit.Hash {
			c.alarm("I8: another node committed %v, but this node committed %v", r.Ref, c.commit)
		}
		return false
	}
	for _, k := range c.certs {
		if k.Ref == r.Ref && k.CTerm >= r.CTerm {
			return false
		}
	}
	c.observeTerm(r.CTerm)
	c.highestTipSeen = max(c.highestTipSeen, r.Ref.Height)
	c.certs = append(c.certs, certificate{r, from})
	if len(c.certs) > maxCerts {
		// The queue is full. Keep the older half, which is needed first, and the certificate that was just added.
		c.certs = slices.Delete(c.certs, maxCerts/2, len(c.certs)-1)
	}
	return true
}

// observeTerm tells the election core that term t has had a leader, as a commit from that term proves. A node in an
// older term then advances to t. It also grants no new vote in t, because such a vote could only help to elect a second
// leader in that term (R11).
func (c *Chain) observeTerm(t core.Term) {
	mayStillVote := t == c.status.Term && c.status.Vote.Kind == core.VoteNone
	if t > c.status.Term || mayStillVote {
		c.queueCommand(core.CmdObserveTerm, t)
	}
}

// setCommit advances the commit to a block in the local chain. The leader calls it when a majority has acknowledged the
// block (R10), and any node calls it when it applies a commit that another node has announced (R11).
func (c *Chain) setCommit(r CommitRecord) {
	if r.Ref.Height <= c.commit.Height {
		c.forgetUpTo(r.Ref.Height)
		return
	}
	invariant(c.has(r.Ref), "I8: commit %v is not in the local chain", r.Ref)
	// Record which term committed the new heights, so that this node can tell the peers that fetch those blocks.
	//
	// The record must not start below the last block that the committing leader inherited (see [CommitRecord.From]). If
	// this node does not know that block, or the commit is from another term, the record starts no lower than r.From.
	rec := r
	if c.takeoverBlock != nil && r.CTerm == c.status.Term {
		rec.From = max(c.takeoverBlock.Height, c.commit.Height+1)
	}
	rec.From = max(rec.From, c.commit.Height+1)
	c.commit = r.Ref
	c.commitTerm = r.CTerm
	c.lastCommit = c.now
	c.status.Backoff = 0 // a commit resets the backoff; the election core does the same on [core.CmdCommitted]
	// Like Raft's commit index, the commit does not need an fsync. The blocks are durable on a majority, so a node that
	// forgets the commit in a crash will learn it again.
	c.seq++
	c.writes = append(c.writes, pendingWrite{
		seq: c.seq, position: Position{c.synced, c.tip}, fork: c.tip.Height,
		at: c.now,
	})
	c.out.Writes = append(c.out.Writes, Write{Seq: c.seq, Commit: &rec, NoSync: true})
	c.emitEvent(Event{Kind: EventCommitted, Ref: r.Ref, CTerm: r.CTerm, Peer: c.lastAcker})
	c.queueCommand(core.CmdCommitted, c.status.Term)
	c.forgetUpTo(r.Ref.Height)
	if len(c.executed)+len(c.notReproducible) > 4*maxBodies {
		clear(c.executed) // bound the memory use; a block whose result is forgotten is simply executed again
		clear(c.notReproducible)
	}
	c.evictOldBlocks()
}
