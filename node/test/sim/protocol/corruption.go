package protocol

import (
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/consensus/replication"
)

// corruptDisk simulates disk corruption: it stops a node and makes one of its uncommitted blocks unreadable. It returns
// false if it could not corrupt anything. Only one disk is corrupt at a time, and only if the cluster can tolerate
// losing that disk, because no protocol can save a block once all its copies are gone.
func (s *sim) corruptDisk(n *node) bool {
	if s.nodeWithLostBlocks() != nil || s.set.members != nil && !s.MayLoseDisk(n.ID) {
		return false
	}
	n.stop(n.Disk.Pending())
	im := &n.disk
	if s.rng.IntN(2) == 0 && im.loseLastWrite(!s.opt.ruleOff(driverCutRot)) {
		s.reached("last write of a chain lost")
		return true
	}
	uncommitted := im.tip().Height - im.commit.Ref.Height
	if uncommitted == 0 || s.pruned(im.commit.Ref.Height+1) {
		return false
	}
	im.corrupt(im.commit.Ref.Height+1+block.Height(s.rng.Uint64N(uint64(uncommitted))), !s.opt.ruleOff(driverCutRot))
	s.reached("acknowledged block rots")
	return true
}

// nodeWithLostBlocks returns a node that has lost acknowledged blocks to disk corruption, or nil if there is none.
func (s *sim) nodeWithLostBlocks() *node {
	for _, n := range s.nodes {
		if n.disk.promised != nil {
			return n
		}
	}
	return nil
}

// promisedPosition returns the disk's chain position as it was before any corruption.
func (i *diskImage) promisedPosition() replication.Position {
	if i.promised != nil {
		return *i.promised
	}
	return replication.Position{SyncedTerm: i.synced, Tip: i.tip()}
}

// corrupt makes the uncommitted block at height h unreadable. As in the real store, the chain then ends below h. If
// remember is set, the disk keeps a record of its position before the corruption.
func (i *diskImage) corrupt(h block.Height, remember bool) {
	if remember {
		promised := i.promisedPosition()
		i.promised = &promised
		for _, b := range i.blocks[h+1:] {
			i.aboveGap = append(i.aboveGap, b.blk)
		}
	}
	i.blocks = i.blocks[:h:h]
}

// savePrevious copies the image before a synced write, so that loseLastWrite can restore it.
func (i *diskImage) savePrevious(w *replication.Write) {
	if !i.keepPrevious || w.NoSync {
		return
	}
	i.previous = nil
	if w.Install == nil && i.promised == nil {
		i.previous = i.clone()
	}
}

// loseLastWrite undoes the chain's last synced write, including its blocks and its synced term. The real store detects
// this kind of corruption when the end of its log is unreadable and the journal has no copy. The promised position
// survives, because it is stored in the journal. loseLastWrite returns false if there is no such write, or if undoing
// it would not change the position.
func (i *diskImage) loseLastWrite(remember bool) bool {
	before := i.previous
	promised := i.promisedPosition()
	if before == nil || i.promised != nil ||
		!(replication.Position{SyncedTerm: before.synced, Tip: before.tip()}).Less(promised) {
		return false
	}
	i.blocks = before.blocks
	i.synced = before.synced
	i.commit = before.commit
	i.signer = before.signer
	i.previous = nil
	if remember {
		i.promised = &promised
	}
	return true
}

// clearPromised removes the promised position once the chain has reached it again.
func (i *diskImage) clearPromised() {
	if i.promised != nil && !(replication.Position{SyncedTerm: i.synced, Tip: i.tip()}).Less(*i.promised) {
		i.promised = nil
		i.aboveGap = nil
	}
}
