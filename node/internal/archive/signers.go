package archive

import (
	"fmt"
	"slices"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/merkle"
	"github.com/baton-ha/baton/node/chain/statemachine"
)

// StoredSigners returns the processor keys of a stored chain, including at least all rotations up to the committed
// height upTo. first contains the keys from the genesis file. StoredSigners reads the latest intact state and the
// blocks above it, without executing them. If some blocks are corrupt, it returns the first error together with the
// keys found in the remaining blocks.
func StoredSigners(src Source, first block.Signers, upTo block.Height) (block.Signers, error) {
	signers, from := first, block.Height(1)
	checkpoints, _ := src.Checkpoints() // on error, fall back to reading the rotations from the blocks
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
	var corruption error
	if base := src.Base(); from < base {
		corruption = fmt.Errorf("read the processor keys: no intact state checkpoint found: %w", blockstore.ErrPruned)
		from = base
	}
	for h := from; h <= min(upTo, src.Committed().Height); h++ {
		b, err := src.Block(h)
		if err == nil {
			signers = statemachine.ApplyRotation(signers, b)
		} else if corruption == nil {
			corruption = fmt.Errorf("read the processor keys: %w", err)
		}
	}
	return signers, corruption
}

// OpenRange returns the range of a directory that contains height h (see [blockstore.Reader.RangeAt]), and the keys
// that verify it. signers are the keys of the directory's latest blocks. A detached range may be on a fork that lacks
// their latest rotations, because a recovery often replaces the processor key.
func OpenRange(dir *blockstore.Reader, h block.Height, signers block.Signers) (*blockstore.Reader, block.Signers) {
	view := dir.RangeAt(h)
	last, err := view.FinalWithoutEvents(view.SignedHeight())
	if view == dir || err != nil {
		return view, signers
	}
	for n := len(signers.Rotations); n >= 0; n-- {
		older := signers
		older.Rotations = signers.Rotations[:n:n]
		if older.Verify(view.SignedHeight(), last.Block.Hash(), last.Signature) {
			return view, older
		}
	}
	return view, signers
}

// stateSigners returns known, extended with the key rotations recorded in the state at checkpoint cp.
func stateSigners(
	store merkle.NodeStore, cp blockstore.Checkpoint, known block.Signers, genesis block.Hash,
) (block.Signers, error) {
	st, err := statemachine.LoadState(store, cp.Root, cp.RootNode, cp.Height, cp.Hash, 0, merkle.WithCacheBytes(0))
	if err != nil {
		return known, err
	}
	return known.Merge(genesis, st.Signers().Rotations)
}

// verifyNext reports whether b is signed by the processor key that is valid at its height. If so, and b contains a key
// rotation, it adds that rotation to signers.
func verifyNext(signers *block.Signers, b *block.Block, signature block.Signature) bool {
	next := statemachine.ApplyRotation(*signers, b)
	if !next.Verify(b.Header.Height, b.Hash(), signature) {
		return false
	}
	*signers = next
	return true
}

// verifier checks the signatures and parent links of consecutive blocks during an export.
type verifier struct {
	signers block.Signers
	parent  block.Hash // hash of the last accepted block; zero before the first
}

// accept reports whether b is correctly signed and links to the previously accepted block.
func (v *verifier) accept(b *block.Block, signature block.Signature) bool {
	if !v.parent.IsZero() && b.Header.Parent != v.parent || !verifyNext(&v.signers, b, signature) {
		return false
	}
	v.parent = b.Hash()
	return true
}
