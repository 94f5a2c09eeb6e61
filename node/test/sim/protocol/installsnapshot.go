package protocol

import (
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/consensus/replication"
	"github.com/baton-ha/baton/raftify/core"
)

// base returns the height at which the image's contiguous run of blocks starts, or 0 if no block is missing.
func (i *diskImage) base() block.Height {
	for h := len(i.blocks) - 1; h > 0; h-- {
		if i.blocks[h].blk == nil {
			return block.Height(h + 1)
		}
	}
	return 0
}

// prune removes the blocks below height to, which must not exceed the committed height.
func (i *diskImage) prune(to block.Height) {
	for h := block.Height(1); h < to; h++ {
		i.blocks[h] = storedBlock{}
	}
}

// install simulates installing a snapshot at block b: it discards all blocks except genesis, and stores b.
func (i *diskImage) install(b *block.Block) {
	blocks := make([]storedBlock, b.Header.Height+1)
	blocks[0] = i.blocks[0]
	blocks[b.Header.Height] = storedBlock{blk: b, hash: b.Hash()}
	i.blocks = blocks
}

// prune removes some of the node's committed blocks. It keeps any blocks that a node with a corrupt disk may still
// need to fetch, as a real store would, because it retains at least a thousand blocks.
func (n *node) prune() {
	im := &n.disk
	if n.Disk.Pending() > 0 {
		return
	}
	to := im.commit.Ref.Height
	if r := n.s.nodeWithLostBlocks(); r != nil {
		to = min(to, r.disk.commit.Ref.Height)
	}
	if to <= im.base() {
		return
	}
	to -= block.Height(n.s.rng.Uint64N(min(uint64(to-im.base()), 4)))
	im.prune(to)
	n.s.reached("blocks pruned")
	n.s.Tracef("%s prunes blocks below %d", n.ID, to)
}

// pruned reports whether any node has pruned blocks at or above the given height. Such blocks must not be corrupted,
// because the affected node might be unable to fetch them again.
func (s *sim) pruned(above block.Height) bool {
	for _, o := range s.nodes {
		if o.disk.base() > above {
			return true
		}
	}
	return false
}

// offer returns the block whose state the node offers as a snapshot: its latest block with a commit certificate. Under
// the driverOfferTip mutation it returns its tip instead, which may be uncommitted.
func (n *node) offer() (b *block.Block, cterm core.Term) {
	im := &n.disk
	if n.s.opt.ruleOff(driverOfferTip) {
		return im.blocks[im.tip().Height].blk, im.synced
	}
	for h := im.commit.Ref.Height; h > 0 && im.blocks[h].blk != nil; h-- {
		if t := im.blocks[h].cterm; t > 0 {
			return im.blocks[h].blk, t
		}
	}
	return nil, 0
}

// maybeFetchSnapshot sometimes fetches a snapshot if the node lacks some committed blocks.
func (n *node) maybeFetchSnapshot() {
	if n.s.set.snapshotTime > 0 && n.ch.LeaderHeight() > n.ch.Commit().Height+2 && n.s.rng.IntN(6) == 0 ||
		n.isObserver() && n.ch.LeaderHeight() > n.ch.Commit().Height {
		n.fetchSnapshot()
	}
}

// fetchSnapshot asks all other nodes for a snapshot and installs the first suitable one after the transfer time.
func (n *node) fetchSnapshot() {
	s := n.s
	gen := n.gen
	if n.fetchingSnapshot || !n.Up() || len(s.nodes) < 2 {
		return
	}
	n.fetchingSnapshot = true
	done := func(now core.Instant) {
		if n.fetchingSnapshot {
			n.fetchingSnapshot = false
			n.ch.PauseFetch(now, false)
			n.Core().Process(now)
		}
	}
	n.Input(func(now core.Instant) { n.ch.PauseFetch(now, true) })
	offered := false
	for _, peer := range s.nodes {
		if peer == n {
			continue
		}
		s.send(&packet{from: n, to: peer, name: "SnapshotRequest", fn: func(core.Instant) {
			b, cterm := peer.offer()
			if b == nil {
				return
			}
			s.send(&packet{from: peer, to: n, name: "Offer", fn: func(core.Instant) {
				if gen != n.gen || !n.fetchingSnapshot || offered {
					return
				}
				if b.Header.Height <= n.ch.Commit().Height && s.rng.IntN(4) > 0 {
					return // usually the node waits for a newer snapshot
				}
				offered = true
				n.After(s.jitter(s.set.snapshotTime), func(now core.Instant) {
					n.installSnapshot(now, b, cterm)
					done(now)
				})
			}})
		}})
	}
	n.After(s.tm.MinElection/2, func(now core.Instant) {
		if !offered {
			done(now)
		}
	})
}

// installSnapshot installs the snapshot at block b. Sometimes the node crashes during the installation.
func (n *node) installSnapshot(now core.Instant, b *block.Block, cterm core.Term) {
	if !n.mayInstall(b) {
		n.s.reached("snapshot above the node's code")
		return
	}
	tail := n.queued.Tip.Height > n.ch.Commit().Height
	switch err := n.ch.InstallSnapshot(now, b, cterm, nil); {
	case err == nil:
		n.s.reached("snapshot installed")
		if tail {
			n.s.reached("snapshot replaced own blocks")
		}
		n.exec.known = map[block.Hash]bool{b.Hash(): true}
		n.exec.queue = nil
		n.exec.epoch++
		if n.s.rng.IntN(8) == 0 && n.s.Now() < n.s.set.chaos {
			gen := n.gen
			n.s.After(n.s.rng.Between(0, n.Disk.Rates.Max), func() {
				if gen == n.gen {
					n.s.Crash(n.ID)
					n.s.After(n.s.jitter(n.s.set.length), n.start)
				}
			})
		}
	case n.Status.Role == core.RoleLeader || n.Status.Role == core.RoleCandidate:
		n.s.reached("snapshot ignored by leader or candidate")
	default:
		n.s.reached("snapshot not newer than the commit")
	}
	n.Core().Process(now)
}

// snapshotInstalled completes a snapshot installation as the real driver does. The block's state and signature come
// from another node, so this node does not sign it.
func (n *node) snapshotInstalled(e replication.Event) {
	n.s.chk.Committed(n.ID, e.Ref, e.CTerm)
	n.signed = max(n.signed, e.Ref.Height)
	n.signer = e.Ref
	n.finalize()
}
