package archive

import (
	"fmt"
	"slices"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/merkle"
	"github.com/baton-ha/baton/node/chain"
)

// StoredSigners returns the list of the processor keys of a directory, at least up to a committed height. first is the
// list of the genesis file. It reads the newest intact state and the blocks above it, and executes nothing. If blocks
// are damaged, it returns the first error together with the list of the other blocks.
func StoredSigners(src Source, first block.Signers, upTo block.Height) (block.Signers, error) {
	signers, from := first, block.Height(1)
	checkpoints, _ := src.Checkpoints() // the blocks have the rotations, too
	for _, cp := range slices.Backward(checkpoints) {
		b, err := src.Block(0)
		if err != nil {
			break
		}
		if stored, err := stateSigners(src, cp, first, b.Hash()); err == nil {
			signers, from = stored, cp.Height+1
			break
		}
	}
	var damage error
	if base := src.Base(); from < base {
		damage = fmt.Errorf("read the processor keys: no state is intact: %w", blockstore.ErrPruned)
		from = base
	}
	for h := from; h <= min(upTo, src.Committed().Height); h++ {
		b, err := src.Block(h)
		if err == nil {
			signers = chain.FollowSigners(signers, b)
		} else if damage == nil {
			damage = fmt.Errorf("read the processor keys: %w", err)
		}
	}
	return signers, damage
}

// stateSigners merges the rotations of a stored state into a list.
func stateSigners(
	store merkle.NodeStore, cp blockstore.Checkpoint, known block.Signers, genesis block.Hash,
) (block.Signers, error) {
	st, err := chain.LoadState(store, cp.Root, cp.RootNode, cp.Height, cp.Hash, 0, merkle.WithCacheBytes(0))
	if err != nil {
		return known, err
	}
	return known.Merge(genesis, st.Signers().Rotations)
}

// verifyNext reports whether a block has the signature of its height's key. If so, it adds the block's rotation to the
// list.
func verifyNext(signers *block.Signers, b *block.Block, signature block.Signature) bool {
	next := chain.FollowSigners(*signers, b)
	if !next.Verify(b.Header.Height, b.Hash(), signature) {
		return false
	}
	*signers = next
	return true
}

// verifier checks the consecutive blocks of an export.
type verifier struct {
	signers block.Signers
	parent  block.Hash // zero before the first block
}

// accept reports whether a block is signed, and links to the one that was accepted before.
func (v *verifier) accept(b *block.Block, signature block.Signature) bool {
	if !v.parent.IsZero() && b.Header.Parent != v.parent || !verifyNext(&v.signers, b, signature) {
		return false
	}
	v.parent = b.Hash()
	return true
}
