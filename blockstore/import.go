package blockstore

import (
	"bytes"
	"errors"
	"fmt"

	"github.com/baton-ha/baton/blockstore/block"
)

// ErrImporting is returned by programs that open a directory with an incomplete import.
var ErrImporting = errors.New(
	"the import into this directory is incomplete: run the same import again, or import into another directory")

// ImportState says whether the chain of a directory was imported, and how a node may use it.
type ImportState byte

const (
	// ImportNone means that nothing was imported.
	ImportNone ImportState = iota
	// Importing means that the import is incomplete.
	Importing
	// ImportedJoins means that the chain was imported and must not be used to form a cluster.
	ImportedJoins
)

// Import returns the import state of the directory.
func (s *Store) Import() ImportState { return s.summary.Load().imported }

// SetImport stores the import state and blocks until it is durable.
func (s *Store) SetImport(i ImportState) error {
	if err := s.writeBackground(&backgroundWrite{imported: &i}, true); err != nil {
		return fmt.Errorf("note import: %w", err)
	}
	return nil
}

func (g *group) setImport(i ImportState) {
	g.next.imported = i
	g.set([]byte(metaImport), []byte{byte(i)})
}

func decodeImport(b []byte) (ImportState, error) {
	if len(b) != 1 || b[0] > byte(ImportedJoins) {
		return 0, errRecord
	}
	return ImportState(b[0]), nil
}

// Recovery returns a copy of the value of [Batch.Recovery] that was written last, nil if there is none.
func (s *Store) Recovery() []byte { return bytes.Clone(s.summary.Load().recovery) }

// addRecovery applies the fields Recovery and Recertify of a batch.
func (g *group) addRecovery(b Batch) {
	if b.Recovery != nil {
		g.next.recovery = bytes.Clone(b.Recovery)
		g.set([]byte(metaRecovery), b.Recovery)
	}
	if b.Recertify == 0 || g.next.commit.Height == 0 {
		return
	}
	c := Commit{Height: g.next.commit.Height, Hash: g.next.commit.Hash, CTerm: b.Recertify, From: g.next.commit.Height}
	g.next.recertified = c
	g.setCommit(c)
	g.set([]byte(metaRecertified), c.encode())
}

// Uncommit lowers the commit to the newest signed block, and blocks until that is durable. The blocks above stay in the
// chain. It is for a recovery, and nothing else may write meanwhile.
func (s *Store) Uncommit() error {
	st := s.summary.Load()
	to := max(st.signer.height, st.checkpoint.Height)
	if to >= st.commit.Height {
		return nil
	}
	hash, hashErr := s.HashAt(to)
	term, err := s.CTermAt(to)
	if err := errors.Join(hashErr, err); err != nil {
		return err
	}
	w := &backgroundWrite{uncommit: &Commit{Height: to, Hash: hash, CTerm: term, From: to}}
	for h := to + 1; h <= st.commit.Height; h++ {
		b, err := s.Block(h)
		if err != nil {
			return err
		}
		w.del = append(w.del, heightKey(spaceCTerm, h), heightKey(spaceSignature, h))
		for _, tx := range b.Txs {
			w.del = append(w.del, hashKey(spaceTx, tx.Hash()))
		}
	}
	return s.writeBackground(w, true)
}

// Replacing returns the batch that puts consecutive blocks above the commit into the chain. The batch skips the blocks
// that the chain has, and cuts the chain at the first block that differs. Nothing else may write in between.
func (s *Store) Replacing(blocks []*block.Block) (Batch, error) {
	for i, b := range blocks {
		have, err := s.HashAt(b.Header.Height)
		if err != nil && !errors.Is(err, ErrNotFound) {
			return Batch{}, err
		}
		if have != b.Hash() {
			return Batch{Cut: new(b.Header.Height - 1), Append: blocks[i:]}, nil
		}
	}
	return Batch{}, nil
}
