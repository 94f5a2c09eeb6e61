package replication

import (
	"errors"
	"slices"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/raftify/core"
)

// syncJob is one SYNC (PROTOCOL R7): it makes the own chain end at target, or contain it, and sets the synced term. One
// job runs at a time, and scheduleSync selects it.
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
	jobCommit                      // a certificate is newer than the own position (R11)
	jobRepair                      // the node fetches missing blocks of its own chain (R25)
)

// scheduleSync selects the next job and advances it. It is called after every change that may affect the choice.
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

func (c *Chain) nextSyncJob() *syncJob {
	own := Position{c.synced, c.tip}
	if c.takeover != nil {
		// A certified block shortens the takeover and may be newer than every vote. After the SYNC write the chain
		// grows only by proposals.
		if c.takeover.writeSeq != 0 {
			return nil
		}
		if j := c.commitSyncJob(own); j != nil {
			return j
		}
		if c.takeover.awaitingVotes {
			return nil
		}
		j := syncJob{kind: jobTakeover, target: c.best.Tip, term: c.takeover.term, prefer: c.sources}
		if c.best.Less(own) {
			j.target = own.Tip // certificates have extended the chain since the vote
		}
		return &j
	}
	if c.leading {
		return nil
	}
	if j := c.commitSyncJob(own); j != nil {
		return j
	}
	if c.status.Role != core.RoleLeader && c.takeoverBlock != nil && c.synced < c.status.Term && !c.refusing() {
		if j := c.followerSyncJob(); j != nil {
			return j
		}
	}
	if c.promised != nil && own.Less(*c.promised) &&
		(!c.repairFailed || c.now.SinceMin(c.repairFailedAt) >= 2*c.opt.MinElection) {
		return &syncJob{
			kind: jobRepair, target: c.promised.Tip, term: c.promised.SyncedTerm,
			prefer: []core.NodeID{c.status.Leader},
		}
	}
	return nil
}

// followerSyncJob returns the job of adopting the leader's chain. The commit is above the takeover block only if this
// node's chain was imported. Then the leader must have committed the same block (I12).
func (c *Chain) followerSyncJob() *syncJob {
	if c.atEndOfCode() && c.takeoverBlock.Height > c.commit.Height {
		return nil
	}
	j := syncJob{kind: jobSync, target: *c.takeoverBlock, term: c.status.Term, prefer: []core.NodeID{c.status.Leader}}
	if c.commit.Height > j.target.Height {
		if c.leaderCommitRef != c.commit {
			return nil
		}
		j.target = c.commit
	}
	return &j
}

// commitSyncJob returns the job for a certificate that is newer than the own position, if there is one. It prefers the
// lowest certificate whose block is here, so that each series of certificates becomes one record, and otherwise takes
// the greatest.
func (c *Chain) commitSyncJob(own Position) *syncJob {
	var best *certificate
	if c.certFailed && c.now.SinceMin(c.certFailedAt) < 2*c.opt.MinElection || c.atEndOfCode() {
		return nil
	}
	for i := range c.certs {
		r := &c.certs[i]
		have := c.has(r.Ref)
		if !have {
			if !own.Less(Position{r.CTerm, r.Ref}) && !c.lost(r.Ref) {
				continue // R11 accepts only newer positions
			}
			if r.CTerm == c.status.Term && c.synced == c.status.Term &&
				c.now.SinceMin(c.lastProposalAt) < c.opt.MinElection/2 {
				continue // the leader's proposals will bring it
			}
		}
		near := have || c.bodies[r.Ref.Hash] != nil
		switch {
		case best == nil:
			best = r
		case have && c.has(best.Ref):
			if r.Ref.Height > best.Ref.Height {
				best = r
			}
		case near && (c.bodies[best.Ref.Hash] == nil && !c.has(best.Ref) || r.Ref.Height < best.Ref.Height):
			best = r
		case !near && c.bodies[best.Ref.Hash] == nil && !c.has(best.Ref) &&
			(Position{best.CTerm, best.Ref}).Less(Position{r.CTerm, r.Ref}):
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

// lost reports whether this node has lost a committed block above its tip (PROTOCOL R25). The term of the certificate
// may be older than the synced term, because the chain of the synced term's leader had the block at its takeover (I9).
func (c *Chain) lost(committed Ref) bool {
	return c.promised != nil && committed.Height > c.tip.Height
}

// advanceSync advances the job. It returns true when the job is done and another one may be due.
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

// missingBlocks returns the blocks from the fork with the own chain up to target, in ascending order. It returns false
// if a block has to be fetched.
func (c *Chain) missingBlocks(target Ref) ([]*block.Block, bool) {
	var rev []*block.Block
	at := target
	for !c.has(at) {
		if at.Height <= c.commit.Height {
			c.alarm("I8: %v forks below the own commit %v", target, c.commit)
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

// writeSync writes SYNC, the atomic record of R7: cut at the fork, append, set the synced term.
func (c *Chain) writeSync(j *syncJob, fork block.Height, path []*block.Block) bool {
	syncedTerm := j.term
	switch j.kind {
	case jobTakeover:
		c.takeover.writeSeq = c.write(Write{Cut: cutAt(fork, c.tip.Height), Append: path, Synced: &syncedTerm})
		c.event(Event{Kind: EventSynced, Ref: c.tip, CTerm: syncedTerm})
		c.command(core.CmdProgress, syncedTerm)
		c.command(core.CmdTakeoverWriting, syncedTerm)
	case jobSync:
		c.syncRecord(fork, path, syncedTerm)
		c.event(Event{Kind: EventSynced, Ref: c.tip, CTerm: syncedTerm})
		c.ackDue = true
	case jobCommit:
		if syncedTerm = max(syncedTerm, c.synced); (Position{c.synced, c.tip}).Less(Position{syncedTerm, j.target}) {
			c.syncRecord(fork, path, syncedTerm)
			c.event(Event{Kind: EventSynced, Ref: c.tip, CTerm: syncedTerm})
		}
		c.setCommit(j.cert)
	case jobRepair:
		c.syncRecord(fork, path, syncedTerm)
		c.event(Event{Kind: EventSynced, Ref: c.tip, CTerm: syncedTerm})
	}
	return true
}

// syncRecord queues a SYNC: the cut, the blocks and the synced term are one write (PROTOCOL R7).
func (c *Chain) syncRecord(fork block.Height, path []*block.Block, syncedTerm core.Term) {
	c.write(Write{Cut: cutAt(fork, c.tip.Height), Append: path, Synced: &syncedTerm})
}

func cutAt(h, tip block.Height) *block.Height {
	if h >= tip {
		return nil
	}
	return &h
}

// onNotReproducible handles a block of a job that cannot be reproduced here (R13).
func (c *Chain) onNotReproducible(j *syncJob, b *block.Block) bool {
	ref := Ref{b.Header.Height, b.Hash()}
	if c.lastNotReproducible != ref && !c.lacksCode(b) {
		c.lastNotReproducible = ref
		c.alarm("state root of block %v cannot be reproduced here", ref)
	}
	switch j.kind {
	case jobTakeover:
		if c.takeover.notReproducible == nil {
			c.takeover.notReproducible = map[Ref]bool{}
		}
		c.takeover.notReproducible[j.target] = true
		c.chooseBestChain()
		c.job = nil
		return true
	case jobSync:
		// A Nack would keep this node from acknowledging after its snapshot, and no leader may cut a committed block.
		certified := slices.ContainsFunc(c.certs, func(k certificate) bool { return k.Ref.Height >= ref.Height })
		if !c.lacksCode(b) && !certified {
			c.nack(ref)
		}
	case jobCommit:
		// The block is committed, so the fault is here. The job is tried again after a while.
		c.certFailed, c.certFailedAt = true, c.now
		if !c.lacksCode(b) {
			c.event(Event{Kind: EventNotReproduced, Ref: ref})
		}
	case jobRepair:
		// Some node has executed the block before. The job is tried again after a while.
		c.repairFailed, c.repairFailedAt = true, c.now
	}
	c.job = nil
	return false
}

// fetch requests the blocks that the job lacks. One request runs at a time.
func (c *Chain) fetch(j *syncJob) {
	wait := c.opt.MinElection / 8
	if j.kind == jobRepair {
		wait = c.opt.MinElection // it is not urgent, and may last until another node is back
	}
	if (j.kind == jobSync || j.kind == jobCommit) && c.waitsForSnapshot() {
		return
	}
	if c.fetching != 0 || c.fetchWait && c.now.SinceMin(c.fetchAt) < wait {
		return
	}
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
	c.fetching, c.fetchPeer = c.fetchID, c.pickPeer(from)
	c.out.Fetches = append(c.out.Fetches, Fetch{
		ID: c.fetchID, Peer: c.fetchPeer, From: c.commit.Height + 1, To: j.target,
		Within: c.backedOff(4 * c.opt.MinElection),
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
func (c *Chain) Fetched(now core.Instant, id uint64, blocks []Certified, err error) {
	c.now = now
	if id != c.fetching {
		return
	}
	c.fetching = 0
	news := false
	// consecutive blocks with certificates of one term, and of one code version: this node may lack the next
	var runs []CommitRecord
	parent, version := c.commit, ""
	for i, b := range blocks {
		if i == 0 && b.Block.Header.Height != parent.Height+1 {
			// The commit has changed since the request. Only linked blocks are useful.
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
			c.keepBody(b.Block)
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
	if gone := (*PrunedError)(nil); errors.As(err, &gone) && c.commit.Height+1 < gone.Base {
		c.event(Event{Kind: EventPruned, Ref: Ref{Height: gone.Base}, Peer: c.fetchPeer})
		if t := c.takeover; t != nil && t.writeSeq == 0 {
			c.giveUp(reasonPruned) // a leader cannot install a snapshot, and another node may be able to lead
		}
	}
	if err != nil || !news {
		c.fetchFailures[c.fetchPeer] = now
		c.fetchWait, c.fetchAt = true, now
	} else {
		delete(c.fetchFailures, c.fetchPeer)
		if c.takeover != nil {
			c.takeover.progressAt = now
			c.command(core.CmdProgress, c.takeover.term)
		}
	}
	c.scheduleSync()
}

// addCertificate records a certificate. It returns false if it is not new.
func (c *Chain) addCertificate(r CommitRecord, from core.NodeID) bool {
	if r.Ref.Height <= c.commit.Height {
		if r.Ref.Height == c.commit.Height && r.Ref.Hash != c.commit.Hash {
			c.alarm("I8: another node committed %v, this node %v", r.Ref, c.commit)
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
		// Keep the oldest half, which is needed first, and the newest one.
		c.certs = slices.Delete(c.certs, maxCerts/2, len(c.certs)-1)
	}
	return true
}

// observeTerm reports to the election core that a leader of a term has committed a block.
func (c *Chain) observeTerm(t core.Term) {
	if t > c.status.Term || t == c.status.Term && c.status.Vote.Kind == core.VoteNone {
		c.command(core.CmdObserveTerm, t)
	}
}

// setCommit sets the commit according to a certificate whose block is in the own chain (PROTOCOL R10, R11).
func (c *Chain) setCommit(r CommitRecord) {
	if r.Ref.Height <= c.commit.Height {
		c.forgetUpTo(r.Ref.Height)
		return
	}
	invariant(c.has(r.Ref), "I8: commit %v is not in the own chain", r.Ref)
	rec := r
	if c.takeoverBlock != nil && r.CTerm == c.status.Term {
		rec.From = max(c.takeoverBlock.Height, c.commit.Height+1)
	}
	rec.From = max(rec.From, c.commit.Height+1)
	c.commit, c.commitTerm = r.Ref, r.CTerm
	c.lastCommit = c.now
	c.status.Backoff = 0 // the election core does the same for CmdCommitted
	c.seq++
	c.writes = append(c.writes, pendingWrite{
		seq: c.seq, position: Position{c.synced, c.tip}, fork: c.tip.Height,
		at: c.now,
	})
	c.out.Writes = append(c.out.Writes, Write{Seq: c.seq, Commit: &rec, NoSync: true})
	c.event(Event{Kind: EventCommitted, Ref: r.Ref, CTerm: r.CTerm})
	c.command(core.CmdCommitted, c.status.Term)
	c.forgetUpTo(r.Ref.Height)
	if len(c.executed)+len(c.notReproducible) > 4*maxBodies {
		clear(c.executed) // blocks can be executed again
		clear(c.notReproducible)
	}
	c.trim()
}
