package blockstore

import (
	"errors"
	"fmt"

	"github.com/baton-ha/baton/blockstore/block"
)

// ErrNotOurs is returned by [Store.RepairBlock] for a block that is not the one of the own chain.
var ErrNotOurs = errors.New("not the block of the own chain at that height")

// TrustedHash returns the hash of the own chain at a committed height. It derives the hash from the commit or from the
// block above, and uses the index only if that block is damaged. It reads the disk.
func (s *Store) TrustedHash(h block.Height) (block.Hash, error) {
	st := s.summary.Load()
	switch {
	case !st.hasGenesis || h > st.commit.Height:
		return block.Hash{}, fmt.Errorf("hash at %d: %w", h, ErrNotFinal)
	case h == st.commit.Height:
		return st.commit.Hash, nil
	case h > 0 && h < st.base.blocks:
		return block.Hash{}, fmt.Errorf("hash at %d: %w", h, ErrPruned)
	}
	if above, err := loadIndexed(s.db, h+1); err == nil {
		return above.Header.Parent, nil
	}
	if hash, err := s.storedHash(h); err == nil {
		return hash, nil
	}
	if base, pruned := s.prunedTo(h); pruned {
		return block.Hash{}, fmt.Errorf("hash at %d, lowest kept is %d: %w", h, base, ErrPruned)
	}
	return block.Hash{}, corrupt("find hash", h, "the block above and the index are damaged: repair that block first")
}

// CheckBlock reads and verifies all data of a committed block with the hash want: the block, its entries in the
// indexes, its transactions' entries, its certificate, and its signature if it has one and signers is not nil.
// It returns [ErrPruned] when the block was deleted meanwhile, and a [*CorruptionError] for the first damage. It
// returns the block whenever the block itself is readable.
func (s *Store) CheckBlock(h block.Height, want block.Hash, signers *block.Signers) (*block.Block, error) {
	b, err := s.checkBlock(h, want, signers)
	if err != nil {
		if base, pruned := s.prunedTo(h); pruned {
			return nil, fmt.Errorf("block %d, lowest kept is %d: %w", h, base, ErrPruned)
		}
	}
	return b, err
}

func (s *Store) checkBlock(h block.Height, want block.Hash, signers *block.Signers) (*block.Block, error) {
	b, err := readBlock(s.db, "check block", h)
	if err != nil {
		return nil, missingAsDamage(h, err)
	}
	if b.Hash() != want {
		return nil, corrupt("check block", h, "the block is %s, the chain has %s", b.Hash(), want)
	}
	if _, err := loadIndexed(s.db, h); err != nil {
		return b, err
	}
	for i, tx := range b.Txs {
		if err := checkTxIndex(s.db, "check index", tx.Hash(), h, i); err != nil {
			return b, err
		}
	}
	if _, err := s.CTermAt(h); err != nil {
		return b, err
	}
	sig, err := s.Signature(h)
	if errors.Is(err, ErrNotFound) && !IsDamage(err) {
		return b, nil // it may not have arrived yet
	}
	if err == nil && signers != nil && !signers.Verify(h, want, sig) {
		err = corrupt("check signature", h, "not a signature of the processor key for this block")
	}
	return b, err
}

// RepairBlock writes all data of a committed block again, in one batch: the block, the indexes, the verified signature
// or zeros for none, and the transactions' entries. It drops a damaged certificate. want is the hash from
// [Store.TrustedHash], or from a chain of parents that begins there.
//
// It returns [ErrNotOurs] for a block with another hash, and [ErrPruned] when the height was deleted. It blocks until
// the repair is durable.
func (s *Store) RepairBlock(f block.Final, want block.Hash) error {
	s.maintenance.Lock()
	defer s.maintenance.Unlock()
	b := f.Block
	h, hash := b.Header.Height, b.Hash()
	st := s.summary.Load()
	switch {
	case hash != want:
		return fmt.Errorf("repair block %d with %s, the chain has %s: %w", h, hash, want, ErrNotOurs)
	case h > st.commit.Height || h == st.commit.Height && hash != st.commit.Hash:
		return fmt.Errorf("repair block %d: %w", h, ErrNotOurs)
	case h > 0 && h < st.base.blocks:
		return fmt.Errorf("repair block %d: %w", h, ErrPruned)
	}
	w := &backgroundWrite{}
	w.setFinal(&f)
	if _, err := s.CTermAt(h); IsDamage(err) {
		// The record is overwritten, not deleted: to read a deleted key, Pebble would continue into the damaged data.
		w.set = append(w.set, pair{heightKey(spaceCTerm, h), encodeUint64(0)})
	}
	if err := s.writeBackground(w, true); err != nil {
		return fmt.Errorf("repair block %d: %w", h, err)
	}
	return nil
}
