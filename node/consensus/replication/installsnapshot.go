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
	// ErrNotNewer is returned by InstallSnapshot for a block that is not newer than the own chain or the promised
	// position.
	ErrNotNewer = errors.New("not newer than the own chain")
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

// InstallSnapshot replaces the own chain by a committed block whose state the driver has fetched. cterm is the term of
// its certificate. The change is one atomic write, like SYNC, but without the blocks in between. Afterwards the own
// chain begins at b, as if the older blocks were pruned, and the executor continues from the state of b.
//
// As in R11, the block must be newer than the own position, so that no later vote reports less than was acknowledged
// (I4). It must be above the commit (I12), and not below the promised position of a damaged chain (R25). Otherwise
// InstallSnapshot returns ErrNotNewer or ErrLeaderOrCandidate and changes nothing.
//
// snapshot is passed on to the driver in Write.Snapshot. The chain does not read it.
func (c *Chain) InstallSnapshot(now core.Instant, b *block.Block, cterm core.Term, snapshot any) error {
	c.now = now
	ref := Ref{b.Header.Height, b.Hash()}
	if cterm == 0 {
		return fmt.Errorf("install snapshot of %v without a certificate: %w", ref, ErrNotNewer)
	}
	if c.status.Role == core.RoleLeader || c.status.Role == core.RoleCandidate || c.takeover != nil {
		return fmt.Errorf("install snapshot of %v: %w", ref, ErrLeaderOrCandidate)
	}
	cert := CommitRecord{Ref: ref, CTerm: cterm, From: ref.Height}
	if ref.Height <= c.commit.Height || c.has(ref) {
		c.addCertificate(cert, "")
		c.scheduleSync()
		return fmt.Errorf("install snapshot of %v, commit is %v: %w", ref, c.commit, ErrNotNewer)
	}
	if !c.newer(Position{cterm, ref}) {
		return fmt.Errorf("install snapshot of (%d, %v) over (%d, %v): %w", cterm, ref, c.synced, c.tip, ErrNotNewer)
	}
	c.observeTerm(cterm)
	c.installSnapshot(b, cert, snapshot)
	c.scheduleSync()
	c.ack()
	return nil
}

// newer reports whether a position is greater than the own one, durable or not, and not below the promised position.
func (c *Chain) newer(r Position) bool {
	return Position{c.synced, c.tip}.Less(r) && c.durable.Less(r) && (c.promised == nil || !r.Less(*c.promised))
}

func (c *Chain) installSnapshot(b *block.Block, cert CommitRecord, snapshot any) {
	ref, syncedTerm := cert.Ref, max(cert.CTerm, c.synced)
	c.seq++
	c.out.Writes = append(c.out.Writes, Write{
		Seq: c.seq, Install: b, Snapshot: snapshot, Synced: &syncedTerm,
		Commit: &cert,
	})
	// Until the write is durable, the reader returns the old block at this height.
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

	c.job, c.executing = nil, nil
	clear(c.executed)
	clear(c.notReproducible)
	clear(c.executionRequested)
	c.certFailed, c.repairFailed = false, false
	c.forgetUpTo(ref.Height)
	c.event(Event{Kind: EventSnapshotInstalled, Ref: ref, CTerm: cert.CTerm})
	c.command(core.CmdCommitted, c.status.Term)
}

// installing reports whether a snapshot is not durable yet. Meanwhile this node does not know which code the block
// after its durable chain needs: an acknowledgement could give a vote to an observer (PROTOCOL U9).
func (c *Chain) installing() bool { return c.durable.Tip.Height < c.snapshotHeight }

// forgetUpTo drops the blocks and certificates of committed heights.
func (c *Chain) forgetUpTo(h block.Height) {
	c.certs = slices.DeleteFunc(c.certs, func(k certificate) bool { return k.Ref.Height <= h })
	for hash, b := range c.bodies {
		if b.Header.Height <= h {
			c.forgetBody(hash)
		}
	}
}

// PauseFetch reports whether the driver is fetching a snapshot. Meanwhile the node fetches no blocks to follow the
// leader, as long as the leader commits without it. It still fetches blocks for a takeover, for a repair, and when no
// new commit is announced, because then the majority may need its acknowledgement.
func (c *Chain) PauseFetch(now core.Instant, on bool) {
	c.now = now
	if c.snapshotPending = on; !on {
		c.scheduleSync()
	}
}

// waitsForSnapshot reports whether fetching blocks is unnecessary: a snapshot is being fetched, and the leader commits
// without this node.
func (c *Chain) waitsForSnapshot() bool {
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
