package protocol

import (
	"fmt"
	"slices"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/consensus/replication"
	"github.com/baton-ha/baton/raftify/core"
)

// storedBlock is one block of a durable chain. cterm is the term of its commit certificate, or 0.
type storedBlock struct {
	blk   *block.Block
	hash  block.Hash
	cterm core.Term
}

// diskImage is the chain data stored on a simulated disk.
type diskImage struct {
	blocks []storedBlock // by height, genesis at 0; pruned entries have no block
	synced core.Term
	commit replication.CommitRecord
	signer replication.Ref
	// promised is the chain position before a block became corrupt, or nil if none is corrupt. aboveGap holds the
	// readable blocks above the corrupt block.
	promised *replication.Position
	aboveGap []*block.Block
	// previous is the image before the last synced write of the chain, for loseLastWrite. It is kept only if
	// keepPrevious is set.
	previous     *diskImage
	keepPrevious bool
}

// HashAt implements replication.Reader.
func (i *diskImage) HashAt(h block.Height) (block.Hash, bool) {
	if int(h) >= len(i.blocks) || i.blocks[h].blk == nil {
		return block.Hash{}, false
	}
	return i.blocks[h].hash, true
}

func (i *diskImage) tip() replication.Ref {
	top := len(i.blocks) - 1
	return replication.Ref{Height: block.Height(top), Hash: i.blocks[top].hash}
}

func (i *diskImage) holds(r replication.Ref) bool {
	h, ok := i.HashAt(r.Height)
	return ok && h == r.Hash
}

func (i *diskImage) clone() *diskImage {
	c := *i
	c.blocks = slices.Clone(i.blocks)
	return &c
}

// Backup implements raftifytest.Application.
func (n *node) Backup() core.Position {
	n.backup = n.disk.clone()
	pos := n.backup.promisedPosition()
	return core.Position{Synced: pos.SyncedTerm, Height: uint64(pos.Tip.Height)}
}

// Restore implements raftifytest.Application.
func (n *node) Restore() { n.disk = *n.backup.clone() }

// Erase implements raftifytest.Application.
func (n *node) Erase() {
	zero := n.s.led.zero
	n.disk = diskImage{
		blocks:       []storedBlock{{blk: n.s.led.blocks[zero.Hash], hash: zero.Hash}},
		commit:       replication.CommitRecord{Ref: zero, From: 1},
		keepPrevious: slices.Contains(n.s.set.faults, faultRot),
	}
}

// failFsync makes the next fsync fail. Under the driverRetryFsync mutation, the driver retries the fsync and sees it
// succeed, but a crash then loses all later writes.
func (n *node) failFsync() {
	if n.s.opt.ruleOff(driverRetryFsync) {
		n.afterCrash = n.disk.clone()
	} else {
		n.Disk.FailNext = true
	}
}

// record is a chain write in the disk's queue. It implements raftifytest.Record.
type record struct {
	n      *node
	w      *replication.Write
	signer replication.Ref // latest signed block; piggybacks on any write
	before *commitState    // previous commit state, so that a crash can undo the commit
}

// commitState is the part of an image that an unsynced write can change.
type commitState struct {
	commit replication.CommitRecord
	signer replication.Ref
	from   block.Height
	cterms []core.Term // certificate terms of the blocks starting at height from
}

func (r *record) NeedsSync() bool { return !r.w.NoSync }

func (r *record) Apply() {
	if err := r.n.disk.apply(r); err != nil {
		r.n.s.violate("%v (%s)", err, r.n.ID)
	}
	r.n.recorder.chainApplied(r)
}

func (r *record) Done(now core.Instant) {
	r.n.recorder.Done(r)
	r.n.ch.Durable(now, r.w.Seq)
	r.n.Core().Process(now)
}

func (r *record) Lost() {
	if r.w.Install != nil {
		r.n.s.reached("snapshot lost in a crash")
	}
	if b := r.before; b != nil {
		disk := &r.n.disk
		disk.commit = b.commit
		disk.signer = b.signer
		for k, t := range b.cterms {
			disk.blocks[b.from+block.Height(k)].cterm = t
		}
	}
}

// apply applies a write to the image. If the write is illegal, the error identifies the rule or invariant that it
// violates.
func (i *diskImage) apply(r *record) error {
	i.savePrevious(r.w)
	w := r.w
	signer := i.signer
	if r.signer != (replication.Ref{}) {
		i.signer = r.signer
	}
	if w.Cut != nil {
		if *w.Cut < i.commit.Ref.Height {
			return fmt.Errorf("I12: cut to %d below the commit %v", *w.Cut, i.commit.Ref)
		}
		if int(*w.Cut) >= len(i.blocks) {
			return fmt.Errorf("R7: cut to %d of %d blocks", *w.Cut, len(i.blocks))
		}
		i.blocks = i.blocks[:*w.Cut+1]
	}
	if w.Install != nil {
		if w.Install.Header.Height <= i.commit.Ref.Height {
			return fmt.Errorf("I12: snapshot at %d, the commit is %v", w.Install.Header.Height, i.commit.Ref)
		}
		i.install(w.Install)
	}
	for _, b := range w.Append {
		tip := i.tip()
		if b.Header.Height != tip.Height+1 || b.Header.Parent != tip.Hash {
			return fmt.Errorf("R8: block %d/%x written on %v", b.Header.Height, hash4(b), tip)
		}
		i.blocks = append(i.blocks, storedBlock{blk: b, hash: b.Hash()})
	}
	if w.Synced != nil {
		i.synced = *w.Synced
	}
	i.clearPromised()
	if w.Commit == nil {
		return nil
	}
	c := *w.Commit
	if !i.holds(c.Ref) {
		return fmt.Errorf("I8: commit %v written where the chain has %v", c.Ref, i.tip())
	}
	if c.Ref.Height < i.commit.Ref.Height {
		return fmt.Errorf("I12: commit written as %v after %v", c.Ref, i.commit.Ref)
	}
	r.before = &commitState{commit: i.commit, signer: signer, from: max(c.From, 1)}
	for h := r.before.from; h <= c.Ref.Height; h++ {
		r.before.cterms = append(r.before.cterms, i.blocks[h].cterm)
		i.blocks[h].cterm = c.CTerm
	}
	i.commit = c
	return nil
}

func hash4(b *block.Block) []byte {
	h := b.Hash()
	return h[:4]
}
