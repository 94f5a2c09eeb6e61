package replication

import (
	"errors"
	"fmt"
	"slices"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/raftify/core"
)

var (
	// ErrLeaderOrCandidate is returned by [Chain.InstallSnapshot] on a leader or candidate. The caller may try again
	// later.
	ErrLeaderOrCandidate = errors.New("a leader or candidate cannot install a snapshot")
	// ErrNotNewer is returned by [Chain.InstallSnapshot] if the snapshot's block is not ahead of the local chain, is
	// behind what this node has acknowledged, or lacks the term in which it was committed.
	ErrNotNewer = errors.New("snapshot is not newer than the local chain")
)

// PrunedError is the result of a [Fetch] if the peer has pruned the first requested block.
type PrunedError struct {
	// Base is the lowest height from which the peer stores all blocks.
	Base block.Height
}

// Error implements error.
func (e *PrunedError) Error() string {
	return fmt.Sprintf("the peer has pruned the blocks below %d", e.Base)
}

// InstallSnapshot replaces the local chain with the committed block b, whose application state the driver has fetched.
// cterm is the term of the leader that committed b (see [CommitRecord.CTerm]).
//
// The replacement is a single atomic write. Afterwards the local chain starts at b, as if the older blocks had been
// pruned, and execution continues from the state after b (R11).
//
// It returns [ErrNotNewer] or [ErrLeaderOrCandidate] if the snapshot must not be installed.
//
// The snapshot argument is opaque to the chain, which hands it back to the driver in [Write.Snapshot].
func (c *Chain) InstallSnapshot(now core.Instant, b *block.Block, cterm core.Term, snapshot any) error {
	c.now = now
	ref := Ref{b.Header.Height, b.Hash()}
	if cterm == 0 {
		return fmt.Errorf("install snapshot of %v without a certificate: %w", ref, ErrNotNewer)
	}
	if c.status.Role == core.RoleLeader || c.status.Role == core.RoleCandidate || c.takeover != nil {
		// The chain must not be replaced in these roles. An election winner chooses a chain from those that the votes
		// describe, including its own (R6). A leader's chain may grow only through its own proposals (R9).
		return fmt.Errorf("install snapshot of %v: %w", ref, ErrLeaderOrCandidate)
	}
	cert := CommitRecord{Ref: ref, CTerm: cterm, From: ref.Height}
	if ref.Height <= c.commit.Height || c.has(ref) {
		// The node already has this block or has committed at least this height, and the commit must never move
		// backwards (I12). Skip the snapshot, but record that its block is committed, which may still advance the local
		// commit.
		c.addCertificate(cert, "")
		c.scheduleSync()
		return fmt.Errorf("install snapshot of block %v (the local commit is %v): %w", ref, c.commit, ErrNotNewer)
	}
	if !c.isNewerPosition(Position{cterm, ref}) {
		// By term and height, the snapshot is not ahead of the local chain, or is behind acknowledged blocks that the
		// disk has lost. Installing it could make a later vote report less than this node has acknowledged (I4).
		return fmt.Errorf("install snapshot (term %d, block %v) over the local chain (term %d, block %v): %w",
			cterm, ref, c.synced, c.tip, ErrNotNewer)
	}
	c.observeTerm(cterm)
	c.installSnapshot(b, cert, snapshot)
	c.scheduleSync()
	c.maybeSendAck()
	return nil
}

// isNewerPosition reports whether r is greater than the local position, both in memory and on disk. If the disk has
// lost acknowledged blocks, r must also be at least the position that this node acknowledged before the loss (R25).
func (c *Chain) isNewerPosition(r Position) bool {
	return Position{c.synced, c.tip}.Less(r) && c.durable.Less(r) && (c.promised == nil || !r.Less(*c.promised))
}

// installSnapshot queues the write that installs a snapshot, and resets the chain in memory to the snapshot's block b.
func (c *Chain) installSnapshot(b *block.Block, cert CommitRecord, snapshot any) {
	ref := cert.Ref
	syncedTerm := max(cert.CTerm, c.synced)
	c.seq++
	c.out.Writes = append(c.out.Writes, Write{
		Seq: c.seq, Install: b, Snapshot: snapshot, Synced: &syncedTerm,
		Commit: &cert,
	})
	// Until the write is durable, the store may still contain a different block at the snapshot's height, so
	// [pendingWrite.fork] is the height below it.
	c.writes = append(c.writes, pendingWrite{
		seq: c.seq, position: Position{syncedTerm, ref}, fork: ref.Height - 1,
		at: c.now,
	})
	c.recent = []entry{{ref.Hash, b}}
	c.base = ref.Height - 1
	c.snapshotHeight = ref.Height
	c.bytes = b.Size()
	c.tip = ref
	c.synced = syncedTerm
	c.commit = ref
	c.commitTerm = cert.CTerm
	c.lastCommit = c.now
	c.highestTipSeen = max(c.highestTipSeen, ref.Height)

	// Discard all work in progress and all execution results, because they belong to the replaced chain.
	c.job = nil
	c.executing = nil
	clear(c.executed)
	clear(c.notReproducible)
	clear(c.executionRequested)
	c.certFailed = false
	c.repairFailed = false
	c.forgetUpTo(ref.Height)
	c.emitEvent(Event{Kind: EventSnapshotInstalled, Ref: ref, CTerm: cert.CTerm})
	c.queueCommand(core.CmdCommitted, c.status.Term)
}

// isInstalling reports whether a snapshot above the durable tip has been queued for writing and is not durable yet.
//
// The node sends no Acks during that time. An Ack also reports whether this binary can execute the block after the
// durable tip, and the node can no longer tell, because it has discarded that tip's state. A wrong answer could make
// the leader promote a learner that cannot execute the next block (U9).
func (c *Chain) isInstalling() bool { return c.durable.Tip.Height < c.snapshotHeight }

// forgetUpTo discards the cached blocks and queued commits up to the committed height h. They are no longer needed,
// because the chain never changes at or below the commit.
func (c *Chain) forgetUpTo(h block.Height) {
	c.certs = slices.DeleteFunc(c.certs, func(k certificate) bool { return k.Ref.Height <= h })
	for hash, b := range c.bodies {
		if b.Header.Height <= h {
			c.evictBody(hash)
		}
	}
}

// PauseFetch tells the chain whether the driver is downloading a snapshot. During the download, a follower does not
// fetch blocks to catch up, because the snapshot will make them unnecessary.
//
// An election winner, or a node that is replacing blocks that its disk has lost, continues to fetch. Catching up also
// resumes if the leader stops committing, because the leader may need this node's acknowledgement to reach a majority
// (R11).
func (c *Chain) PauseFetch(now core.Instant, on bool) {
	c.now = now
	c.snapshotPending = on
	if !on {
		c.scheduleSync()
	}
}

// HoldCampaign tells the chain whether a snapshot download is making progress. While it is, this node does not
// campaign, and steps down if it has won an election but still lacks blocks. A winner cannot install a snapshot, so it
// would have to execute every block that it has missed, and nobody would be served in the meantime (R11).
//
// The driver must release the hold when the download stalls, because this node may be the only one that can be elected.
func (c *Chain) HoldCampaign(on bool) { c.campaignHeld = on }

// isAwaitingSnapshot reports whether this node can wait for a snapshot instead of fetching blocks. That is the case
// while the driver is downloading a snapshot and the leader is making progress without this node.
func (c *Chain) isAwaitingSnapshot() bool {
	return c.snapshotPending && c.takeover == nil && c.now.SinceMin(c.leaderProgressAt) < c.opt.MinElection
}

// CertificateOf returns the term in which block r was committed, according to the leader's last heartbeat or a commit
// that is queued in [Chain.certs]. It returns 0 if neither of them names r.
func (c *Chain) CertificateOf(r Ref) core.Term {
	if c.leaderCommitRef == r {
		return c.status.Term
	}
	for _, k := range c.certs {
		if k.Ref == r {
			return k.CTerm
		}
	}
	return 0
}
