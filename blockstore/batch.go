package blockstore

import (
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/merkle"
)

// Batch is a set of changes that become durable atomically. Fields with zero values are ignored, and the others are
// applied in the order in which they are declared. The caller must not modify the referenced data after Enqueue.
//
// Violating a precondition that is documented on a field is a bug in the caller, and makes the writer goroutine panic.
type Batch struct {
	// Election is the opaque hard state of the election layer.
	Election []byte
	// Cut truncates the chain by deleting all blocks above this height. It must not be below the commit height,
	// because committed blocks are never replaced (R7, I12).
	Cut *block.Height
	// Append adds blocks at the tip of the chain, after Cut is applied. Each block must be the child of the preceding
	// block. The first block in an empty store must be genesis (height 0, zero parent hash), which counts as committed
	// as soon as it is stored.
	Append []*block.Block
	// Install replaces the chain above genesis with a single committed block, whose state was written by a
	// [SnapshotWriter] (R7, R11). The block must be above the commit height. The resulting position, including any
	// change to Synced, must not be below the promised position (see [Store.Position]).
	Install *SnapshotInstall
	// Synced sets the synced term, the latest term whose leader's chain this node has adopted. It must never decrease.
	Synced *uint64
	// Results stores the execution results (events and write sets) of blocks in the chain, committed or not.
	// Truncating the chain deletes the results along with their blocks. Events are retained as long as their block. A
	// write set is retained until there are two checkpoints at or above its height.
	Results []block.Result
	// Commit raises the commit height.
	Commit *Commit
	// Signed stores signatures of committed blocks, whose events must already be stored. The highest signed block is
	// also recorded for [Store.SignerRecord] (R12).
	Signed []Signed
	// Recovery is the opaque state of package node/internal/recovery.
	Recovery []byte
	// Recertify, if not zero, replaces the commit certificates of all currently committed blocks with certificates for
	// this term. It is used by the first member of a recovered cluster, whose blocks have no certificates, or
	// certificates issued by the old cluster.
	Recertify uint64
	// NoSync skips the fdatasync. done is called as soon as the batch is applied, and a crash may lose this batch and
	// all later ones until the next synced batch makes them durable. A NoSync batch that sets only Commit, Signed and
	// Results is held back for up to 20 ms so that it can be written with the next batch, and is not visible to reads
	// until then.
	NoSync bool

	// background holds changes made by checkpoints, pruning and repairs. It is applied last.
	background *backgroundWrite
}

// Commit identifies the highest committed block, and the term whose leader committed it (the commit certificate).
type Commit struct {
	// Height and Hash identify the highest committed block.
	Height block.Height
	Hash   block.Hash
	// CTerm is the term of the leader that committed the block (R11). 0 means that there is no certificate to store.
	CTerm uint64
	// From is the lowest height that the certificate covers: CTerm is stored for every height from From to Height.
	// Genesis has no certificate, so 0 is treated as 1.
	From block.Height
}

// Signed is the processor's signature of a block.
type Signed struct {
	Height    block.Height
	Hash      block.Hash
	Signature block.Signature
}

// Checkpoint describes a complete copy of the application state on disk, as of a committed block.
type Checkpoint struct {
	// Seq is the checkpoint's sequence number within this store, starting at 1.
	Seq    uint64
	Height block.Height
	Hash   block.Hash // hash of the block at Height
	Root   block.Hash // state root after that block
	// RootNode is the id of the state's root node, 0 for the empty state.
	RootNode merkle.NodeID
	// NextNode is the lowest unused node id. Later checkpoints allocate ids starting from it.
	NextNode merkle.NodeID
}

// canWait reports whether the write of b may be delayed and combined with the next batch. That is the case for a
// NoSync batch that contains only commits, signatures and results, because nothing is waiting for it.
func (b *Batch) canWait() bool {
	return b.NoSync && b.Election == nil && b.Cut == nil && len(b.Append) == 0 && b.Install == nil && b.Synced == nil &&
		b.Recovery == nil && b.Recertify == 0 && b.background == nil
}

// clone copies the values behind Cut, Synced and Commit, so that the caller may reuse those variables.
func (b Batch) clone() Batch {
	b.Cut = clonePtr(b.Cut)
	b.Synced = clonePtr(b.Synced)
	b.Commit = clonePtr(b.Commit)
	return b
}

func clonePtr[T any](p *T) *T {
	if p == nil {
		return nil
	}
	v := *p
	return &v
}
