package blockstore

import (
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/merkle"
)

// Batch is a set of changes that become durable together or not at all. Zero fields are absent. The changes apply in
// the order of the fields. The caller must not modify the referenced data after Enqueue.
//
// A batch that violates a rule stated at a field panics in the writer, because the caller has a bug.
type Batch struct {
	// Election is the opaque hard state of the election layer.
	Election []byte
	// Cut deletes the blocks above this height. It must not be below the commit (R7, I12).
	Cut *block.Height
	// Append extends the chain from the tip (after Cut), in ascending order, each block on its parent. The first block
	// of an empty store is genesis: height 0, zero parent. Genesis is committed as soon as it is stored.
	Append []*block.Block
	// Install replaces the chain above genesis by one committed block, whose state a [SnapshotWriter] has written (R7,
	// R11). The block must be above the commit. With Synced, the new position must not be below the promised position.
	Install *SnapshotInstall
	// Synced is the new synced term. It never falls.
	Synced *uint64
	// Nacked is the term in which this node sent a Nack (R13).
	Nacked *uint64
	// Commit raises the commit height.
	Commit *Commit
	// Signed stores signatures of committed blocks. The highest signed block becomes the signer's record of R12.
	Signed []Signed
	// Results stores the results of blocks of the chain, committed or not. A cut deletes them with their blocks. Events
	// stay as long as the receipts. A write set stays until there are two checkpoints at or above its block.
	Results []block.Result
	// Recovery is the opaque state of package node/admin/recovery.
	Recovery []byte
	// Recertify replaces the certificates of all blocks that are committed now by certificates of this term. It is for
	// the first member of a recovered cluster, whose blocks have certificates of another cluster or none.
	Recertify uint64
	// NoSync skips the fdatasync. done is called when the batch is applied, and a crash may lose the batch together
	// with everything after it. The next synced batch makes it durable. A NoSync batch that has only Commit, Signed and
	// Results is applied together with the next batch, after 20 ms at the latest; reads do not see it before.
	NoSync bool

	// background holds the changes of checkpoints, pruning and repairs. It applies last.
	background *backgroundWrite
}

// Commit is a commit height and its certificate.
type Commit struct {
	// Height and Hash name the highest committed block.
	Height block.Height
	Hash   block.Hash
	// CTerm is the term whose leader counted the commit (R11). 0 means that there is no certificate to store.
	CTerm uint64
	// From is the lowest height that the certificate covers; it is stored for From..Height. Genesis has no certificate,
	// so 0 means 1.
	From block.Height
}

// Signed is the processor's signature of a block.
type Signed struct {
	Height    block.Height
	Hash      block.Hash
	Signature block.Signature
}

// Checkpoint names a completely stored state.
type Checkpoint struct {
	// Seq numbers the checkpoints of a store, starting with 1.
	Seq    uint64
	Height block.Height
	Hash   block.Hash // of the block
	Root   block.Hash // state root after that block
	// RootNode is the id of the state's root node, 0 for the empty state.
	RootNode merkle.NodeID
	// NextNode is the lowest free node id: later checkpoints use the ids from here on.
	NextNode merkle.NodeID
}

// canWait reports whether nobody waits for the batch, so that it can be written together with the next one. Such a
// batch holds only commits, signatures and results.
func (b *Batch) canWait() bool {
	return b.NoSync && b.Election == nil && b.Cut == nil && len(b.Append) == 0 && b.Install == nil && b.Synced == nil &&
		b.Nacked == nil && b.Recovery == nil && b.Recertify == 0 && b.background == nil
}

// clone copies the pointers' targets, so that the caller may reuse its variables.
func (b Batch) clone() Batch {
	b.Cut = cloned(b.Cut)
	b.Synced = cloned(b.Synced)
	b.Nacked = cloned(b.Nacked)
	b.Commit = cloned(b.Commit)
	return b
}

func cloned[T any](p *T) *T {
	if p == nil {
		return nil
	}
	v := *p
	return &v
}
