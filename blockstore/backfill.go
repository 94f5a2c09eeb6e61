package blockstore

import (
	"errors"
	"fmt"

	"github.com/baton-ha/baton/blockstore/block"
)

// ErrNotParent is returned by [Store.PrependBlocks] for blocks that do not end with the parent of the lowest stored
// block, or when the store can take no older blocks.
var ErrNotParent = errors.New("not the blocks below the lowest stored one")

// PrependBlocks adds older blocks, with their signatures, certificates and transaction indexes, below the lowest stored
// block. It restores the history that a [SnapshotInstall] has skipped.
//
// The blocks are ascending, each with the hash of its parent, and the last one is the parent of the lowest stored
// block. So they can only be of this chain. The caller has verified the signatures. Block 1 must be a child of genesis.
//
// It writes one batch without an fsync and blocks until the batch is applied. After a crash [Store.Base] says how far
// it got. It refuses blocks when retention has deleted blocks and kept their receipts.
func (s *Store) PrependBlocks(finals []block.Final) error {
	s.maintenance.Lock()
	defer s.maintenance.Unlock()
	if err := s.prependBlocks(finals); err != nil {
		return fmt.Errorf("add older blocks: %w", err)
	}
	return nil
}

func (s *Store) prependBlocks(finals []block.Final) error {
	st := s.summary.Load()
	base := st.base.blocks
	if len(finals) == 0 || base <= 1 || st.base.receipts != base || base > st.commit.Height {
		return ErrNotParent
	}
	lowest, err := s.storedBlock(base)
	if err != nil {
		return err
	}
	want, h := lowest.Header.Parent, base
	w := &backgroundWrite{}
	for i := len(finals) - 1; i >= 0; i-- {
		f := &finals[i]
		b := f.Block
		hash := b.Hash()
		if h--; h == 0 || b.Header.Height != h || hash != want {
			return fmt.Errorf("block %d/%s, want %d/%s: %w", b.Header.Height, hash, h, want, ErrNotParent)
		}
		w.setFinal(f)
		if f.CTerm != 0 {
			w.set = append(w.set, pair{heightKey(spaceCTerm, h), encodeUint64(f.CTerm)})
		}
		want = b.Header.Parent
	}
	if h == 1 {
		genesis, err := s.storedHash(0)
		if err != nil {
			return err
		}
		if genesis != want {
			return fmt.Errorf("the parent of block 1 is %s, genesis is %s: %w", want, genesis, ErrNotParent)
		}
	}
	w.base, w.extendsDown = &bases{blocks: h, receipts: h}, true
	return s.writeBackground(w, false)
}
