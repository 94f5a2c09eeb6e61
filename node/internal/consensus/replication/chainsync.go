package replication

import (
	"slices"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/raftify/core"
)

// This file has the SYNC, by which a node adopts a chain from elsewhere: as the winner of an election, as the follower
// of a new leader, after a commit certificate, or to repair its disk.
//
// A Raft follower repairs its log entry by entry, and each entry carries its own term. Here one synced term describes
// the whole chain, and claims that it is a prefix of that term's chain up to at least the takeover block. With half of
// the new blocks, or with an old tail left in place, the claim would be false, and the node's vote could win a takeover
// with a chain that lacks a committed block. So a node first gathers and executes all blocks in a cache. Then one
// atomic write cuts its chain at the fork, appends the blocks and sets the synced term (R7).

// syncJob is one SYNC in progress: it brings the block target into the local chain, and term becomes the synced term.
// One job runs at a time, and nextSyncJob selects it.
type syncJob struct {
	kind   jobKind
	target Ref
	term   core.Term
	// prefer lists the peers that are asked for blocks first.
	prefer []core.NodeID
	// cert is the certificate of a jobCommit.
	cert CommitRecord
}

type jobKind uint8

const (
	jobTakeover jobKind = iota + 1 // the winner adopts the greatest position (R6)
	jobSync                        // a follower adopts the leader's chain up to the takeover block (R7)
	jobCommit                      // a certificate is newer than the local position (R11)
	jobRepair                      // the node fetches missing blocks of its own chain (R25)
)

// scheduleSync selects the next job and advances it. It is called after every change that may affect the choice. A
// finished job may enable another one; the bound on the loop keeps a single step short.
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

// nextSyncJob returns the job that the current state calls for, or nil. A certificate comes first in every role that
// may sync, because its blocks are certainly committed and no later job will have to cut them.
func (c *Chain) nextSyncJob() *syncJob {
	own := Position{c.synced, c.tip}
	if c.takeover != nil {
		// After the SYNC of the takeover, the chain may grow only by this leader's proposals (R9).
		if c.takeover.writeSeq != 0 {
			return nil
		}
		// A certified block shortens the takeover.
		if j := c.commitSyncJob(own); j != nil {
			return j
		}
		if c.synced > c.takeover.term {
			// The certificate was of a later term. The election core steps down at the end of this step, and a SYNC of
			// the old term would lower the local position (I4).
			return nil
		}
		if c.takeover.awaitingVotes {
			return nil // c.best is not the choice of a majority
		}
		j := syncJob{kind: jobTakeover, target: c.best.Tip, term: c.takeover.term, prefer: c.sources}
		if c.best.Less(own) {
			// Certificates have moved the local chain beyond the chosen position. Going back would cut committed
			// blocks.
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

// mustAdoptLeader reports whether this node has yet to sync its chain to the leader of the current term.
func (c *Chain) mustAdoptLeader() bool {
	if c.status.Role == core.RoleLeader || c.takeoverBlock == nil {
		return false // no other node has announced a takeover in this term
	}
	// A node that has refused one of the leader's blocks would only fail on it again.
	return c.synced < c.status.Term && !c.hasRejectedBlock()
}

// followerSyncJob returns the job of adopting the leader's chain up to the takeover block, or nil if that is impossible
// now. Any own blocks beyond the takeover block are cut. They are not committed, because the takeover block covers all
// commits of earlier terms (I9).
func (c *Chain) followerSyncJob() *syncJob {
	if c.needsNewerBinary() && c.takeoverBlock.Height > c.commit.Height {
		return nil // this program cannot execute the blocks
	}
	j := syncJob{kind: jobSync, target: *c.takeoverBlock, term: c.status.Term, prefer: []core.NodeID{c.status.Leader}}
	if c.commit.Height > j.target.Height {
		// Only a chain that an operator has imported can be committed beyond the takeover block without being synced to
		// this term. Committed blocks are never cut (I12), so the node syncs to its own commit instead. It waits until
		// the leader announces the same commit, which proves that the block is in the leader's chain.
		if c.leaderCommitRef != c.commit {
			return nil
		}
		j.target = c.commit
	}
	return &j
}

// commitSyncJob returns the job for the certificate that should be applied next, or nil if there is none.
func (c *Chain) commitSyncJob(own Position) *syncJob {
	if c.certFailed && c.now.SinceMin(c.certFailedAt) < 2*c.opt.MinElection {
		return nil // a certified block has just failed here, see onNotReproducible
	}
	if c.needsNewerBinary() {
		return nil // this program cannot execute any later block
	}
	var best *certificate
	for i := range c.certs {
		r := &c.certs[i]
		if !c.has(r.Ref) {
			if !own.Less(Position{r.CTerm, r.Ref}) && !c.isLostBlock(r.Ref) {
				// Adopting the block could cut blocks that this node has acknowledged. A SYNC must lead to a greater
				// position, so that no vote reports less than an earlier Ack (R11, I4).
				continue
			}
			if r.CTerm == c.status.Term && c.receivesProposals() {
				continue // a proposal will bring the block, and a fetch would transfer it twice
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

// receivesProposals reports whether the local chain is synced to the current leader, and its proposals are arriving.
func (c *Chain) receivesProposals() bool {
	return c.synced == c.status.Term && c.now.SinceMin(c.lastProposalAt) < c.opt.MinElection/2
}

// appliesBefore reports whether the certificate a should be applied before b. Any order is safe; this one saves work.
func (c *Chain) appliesBefore(a, b *certificate) bool {
	aInChain, bInChain := c.has(a.Ref), c.has(b.Ref)
	aHere := aInChain || c.bodies[a.Ref.Hash] != nil
	bHere := bInChain || c.bodies[b.Ref.Hash] != nil
	switch {
	case aInChain && bInChain:
		// The higher commit includes the lower one.
		return a.Ref.Height > b.Ref.Height
	case aHere && bHere:
		// In ascending order, each run of fetched blocks is stored with its own certificate.
		return a.Ref.Height < b.Ref.Height
	case aHere != bHere:
		// A block that is here needs no fetch.
		return aHere
	default:
		// A fetch towards the newer block brings the older one too.
		return Position{b.CTerm, b.Ref}.Less(Position{a.CTerm, a.Ref})
	}
}

// isLostBlock reports whether a committed block is one that this node's disk has lost. Its certificate is accepted even
// if its term is older than the synced term. The leader of the synced term had the block at its takeover (I9), so the
// block belongs to the local chain (R25).
func (c *Chain) isLostBlock(committed Ref) bool {
	return c.promised != nil && committed.Height > c.tip.Height
}

// advanceSync takes the next step of the job: it fetches the missing blocks, has them executed, and finally writes the
// SYNC. It returns true when the job has ended and another one may be due.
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
	// All executions are requested at once. The SYNC waits until each block has reproduced its state root.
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

// missingBlocks returns the blocks from the fork with the local chain up to target, in ascending order. It returns
// false if one of them has to be fetched. It follows the parent hashes down from target, so the result is the right
// chain whichever peers the blocks came from.
func (c *Chain) missingBlocks(target Ref) ([]*block.Block, bool) {
	var rev []*block.Block
	at := target
	for !c.has(at) {
		if at.Height <= c.commit.Height {
			// The target contradicts a committed block. The protocol rules that out, so this is a fault, and the node
			// keeps its chain.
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

// writeSync ends a job whose blocks are all executed. It queues the SYNC, which cuts the local chain above fork,
// appends path and sets the synced term.
func (c *Chain) writeSync(j *syncJob, fork block.Height, path []*block.Block) bool {
	syncedTerm := j.term
	switch j.kind {
	case jobTakeover:
		c.takeover.writeSeq = c.write(Write{Cut: cutAt(fork, c.tip.Height), Append: path, Synced: &syncedTerm})
		c.emitEvent(Event{Kind: EventSynced, Ref: c.tip, CTerm: syncedTerm})
		c.queueCommand(core.CmdProgress, syncedTerm)
		// The election core now stores its part of the takeover. maybeFinishTakeover waits for both writes.
		c.queueCommand(core.CmdTakeoverWriting, syncedTerm)
	case jobSync:
		c.queueSyncWrite(fork, path, syncedTerm)
		c.emitEvent(Event{Kind: EventSynced, Ref: c.tip, CTerm: syncedTerm})
		c.ackDue = true // the leader sends no proposals before the first Ack
	case jobCommit:
		// A certified block is at or above the takeover block of the certificate's term, so the chain up to it is
		// synced to that term. If the local position is that far already, only the commit moves: a SYNC would cut later
		// blocks that this node may have acknowledged (R11).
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

// queueSyncWrite queues the cut, the blocks and the synced term as one write, so that a crash leaves all of them or
// none (R7).
func (c *Chain) queueSyncWrite(fork block.Height, path []*block.Block, syncedTerm core.Term) {
	c.write(Write{Cut: cutAt(fork, c.tip.Height), Append: path, Synced: &syncedTerm})
}

// cutAt returns the Write.Cut that drops the blocks above h, or nil if the chain has none.
func cutAt(h, tip block.Height) *block.Height {
	if h >= tip {
		return nil
	}
	return &h
}

// onNotReproducible ends a job because one of its blocks cannot be reproduced here. A node never appends such a block
// (R13). It returns true if another job may be due at once.
func (c *Chain) onNotReproducible(j *syncJob, b *block.Block) bool {
	ref := Ref{b.Header.Height, b.Hash()}
	if c.lastNotReproducible != ref && !c.lacksVersionFor(b) {
		c.lastNotReproducible = ref
		c.alarm("state root of block %v cannot be reproduced on this node", ref)
	}
	switch j.kind {
	case jobTakeover:
		// The votes of another majority may lead to a chain without the block.
		if c.takeover.notReproducible == nil {
			c.takeover.notReproducible = map[Ref]bool{}
		}
		c.takeover.notReproducible[j.target] = true
		c.chooseBestChain()
		c.job = nil
		return true
	case jobSync:
		// A block that is known to be committed gets no Nack. No leader may drop it, and the Nack would keep this node
		// from acknowledging after a snapshot has taken it past the block.
		certified := slices.ContainsFunc(c.certs, func(k certificate) bool { return k.Ref.Height >= ref.Height })
		if !c.lacksVersionFor(b) && !certified {
			c.nack(ref)
		}
	case jobCommit:
		// The block is committed, so a majority has reproduced it and the fault is here. The job is tried again after a
		// while, and the event lets the driver look for a snapshot.
		c.certFailed = true
		c.certFailedAt = c.now
		if !c.lacksVersionFor(b) {
			c.emitEvent(Event{Kind: EventNotReproduced, Ref: ref})
		}
	case jobRepair:
		// The block was reproduced before the disk lost it, so the fault may pass. The job is tried again after a
		// while.
		c.repairFailed = true
		c.repairFailedAt = c.now
	}
	c.job = nil
	return false
}

// addCertificate records a certificate until commitSyncJob applies it. It returns false if the certificate adds nothing
// to the local commit and the recorded ones.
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
		// Keep the oldest half, which is needed first, and the latest one.
		c.certs = slices.Delete(c.certs, maxCerts/2, len(c.certs)-1)
	}
	return true
}

// observeTerm passes the term of a certificate to the election core. The certificate proves that the term has had a
// leader. So the node enters that term if it is behind, and gives no vote in it any more, which could only help to
// elect a second leader (R11).
func (c *Chain) observeTerm(t core.Term) {
	mayStillVote := t == c.status.Term && c.status.Vote.Kind == core.VoteNone
	if t > c.status.Term || mayStillVote {
		c.queueCommand(core.CmdObserveTerm, t)
	}
}

// setCommit moves the commit up to a block of the local chain. The leader calls it when it has counted a majority
// (R10), and any node when it applies a certificate (R11).
func (c *Chain) setCommit(r CommitRecord) {
	if r.Ref.Height <= c.commit.Height {
		c.forgetUpTo(r.Ref.Height)
		return
	}
	invariant(c.has(r.Ref), "I8: commit %v is not in the local chain", r.Ref)
	// The certificate is stored for the newly committed heights, so that this node can pass it on. It is not valid
	// below the takeover block of its term, see CommitRecord. For the current term that block is known, so the range
	// may reach down to it.
	rec := r
	if c.takeoverBlock != nil && r.CTerm == c.status.Term {
		rec.From = max(c.takeoverBlock.Height, c.commit.Height+1)
	}
	rec.From = max(rec.From, c.commit.Height+1)
	c.commit = r.Ref
	c.commitTerm = r.CTerm
	c.lastCommit = c.now
	c.status.Backoff = 0 // the election core does the same for CmdCommitted
	// Like Raft's commit index, the commit needs no fsync. The blocks are durable on a majority, so a node that forgets
	// the commit in a crash learns it again.
	c.seq++
	c.writes = append(c.writes, pendingWrite{
		seq: c.seq, position: Position{c.synced, c.tip}, fork: c.tip.Height,
		at: c.now,
	})
	c.out.Writes = append(c.out.Writes, Write{Seq: c.seq, Commit: &rec, NoSync: true})
	c.emitEvent(Event{Kind: EventCommitted, Ref: r.Ref, CTerm: r.CTerm})
	c.queueCommand(core.CmdCommitted, c.status.Term)
	c.forgetUpTo(r.Ref.Height)
	if len(c.executed)+len(c.notReproducible) > 4*maxBodies {
		clear(c.executed) // blocks can be executed again
		clear(c.notReproducible)
	}
	c.evictOldBlocks()
}
