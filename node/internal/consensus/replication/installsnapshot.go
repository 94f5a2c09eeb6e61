package replication

import (
	"errors"
	"fmt"
	"slices"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/raftify/core"
)

var (
	// ErrLeaderOrCandidate is returned by InstallSnapshot on a leader or candidate. The caller may try again later.
	ErrLeaderOrCandidate = errors.New("a leader or candidate cannot install a snapshot")
	// ErrNotNewer is returned by InstallSnapshot for a block that is not newer than the local chain or the promised
	// position.
	ErrNotNewer = errors.New("snapshot is not newer than the local chain")
)

// PrunedError is the answer to a Fetch if the peer has pruned the first block of the request.
type PrunedError struct {
	// Base is the first height of the peer's gapless range of blocks.
	Base block.Height
}

// Error implements error.
func (e *PrunedError) Error() string {
	return fmt.Sprintf("the peer has pruned the blocks below %d", e.Base)
}

// InstallSnapshot replaces the local chain by a committed block whose state the driver has fetched. cterm is the term
// of the block's certificate. The change is one atomic write, like a SYNC, but without the blocks in between.
// Afterwards the local chain begins at b, as if the older blocks were pruned, and the executor continues from the state
// of b (R11).
//
// It returns [ErrNotNewer] or [ErrLeaderOrCandidate] if the snapshot must not be installed.
//
// snapshot is passed on to the driver in Write.Snapshot. The chain does not read it.
func (c *Chain) InstallSnapshot(now core.Instant, b *block.Block, cterm core.Term, snapshot any) error {
	c.now = now
	ref := Ref{b.Header.Height, b.Hash()}
	if cterm == 0 {
		return fmt.Errorf("install snapshot of %v without a certificate: %w", ref, ErrNotNewer)
	}
	if c.status.Role == core.RoleLeader || c.status.Role == core.RoleCandidate || c.takeover != nil {
		// A takeover works with the position that the local vote has reported, and a leader's chain grows only by its
		// proposals. Neither may be replaced underneath (R6, R9).
		return fmt.Errorf("install snapshot of %v: %w", ref, ErrLeaderOrCandidate)
	}
	cert := CommitRecord{Ref: ref, CTerm: cterm, From: ref.Height}
	if ref.Height <= c.commit.Height || c.has(ref) {
		// The node has the block, or has committed a later one, and a commit never goes back (I12). The certificate may
		// still advance the commit.
		c.addCertificate(cert, "")
		c.scheduleSync()
		return fmt.Errorf("install snapshot of block %v (the local commit is %v): %w", ref, c.commit, ErrNotNewer)
	}
	if !c.isNewerPosition(Position{cterm, ref}) {
		// The install replaces the local tip. A later vote must not report less than this node has acknowledged (I4).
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
// lost acknowledged blocks, r must also reach the position that included them (R25).
func (c *Chain) isNewerPosition(r Position) bool {
	return Position{c.synced, c.tip}.Less(r) && c.durable.Less(r) && (c.promised == nil || !r.Less(*c.promised))
}

// installSnapshot queues the write, and resets the chain in memory to the single block b.
func (c *Chain) installSnapshot(b *block.Block, cert CommitRecord, snapshot any) {
	ref := cert.Ref
	syncedTerm := max(cert.CTerm, c.synced)
	c.seq++
	c.out.Writes = append(c.out.Writes, Write{
		Seq: c.seq, Install: b, Snapshot: snapshot, Synced: &syncedTerm,
		Commit: &cert,
	})
	// Until the write is durable, the store may still have another block at this height, hence the fork below it.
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

	// All work in progress and all results of the executor belong to the replaced chain.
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

// isInstalling reports whether a snapshot is queued and not durable yet. The node sends no Ack meanwhile. It has
// dropped the state of its old tip, so the Ack could wrongly claim that it has the code of the next block, and the
// leader could promote a learner that cannot execute anything (U9).
func (c *Chain) isInstalling() bool { return c.durable.Tip.Height < c.snapshotHeight }

// forgetUpTo drops the cached blocks and the certificates up to a committed height. No SYNC can need them any more.
func (c *Chain) forgetUpTo(h block.Height) {
	c.certs = slices.DeleteFunc(c.certs, func(k certificate) bool { return k.Ref.Height <= h })
	for hash, b := range c.bodies {
		if b.Header.Height <= h {
			c.evictBody(hash)
		}
	}
}

// PauseFetch reports whether the driver is fetching a snapshot. Meanwhile the node fetches no blocks to follow the
// leader, because the snapshot will replace them. It still fetches blocks for a takeover and for a repair. It also
// fetches them when the leader stops committing, because the majority may then need this node's acknowledgement (R11).
func (c *Chain) PauseFetch(now core.Instant, on bool) {
	c.now = now
	c.snapshotPending = on
	if !on {
		c.scheduleSync()
	}
}

// isAwaitingSnapshot reports whether fetching blocks is unnecessary: a snapshot is being fetched, and the leader
// commits without this node.
func (c *Chain) isAwaitingSnapshot() bool {
	return c.snapshotPending && c.takeover == nil && c.now.SinceMin(c.leaderProgressAt) < c.opt.MinElection
}

// CertificateOf returns the term of a known certificate for a block, 0 for none.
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
