package blockstore

import (
	"bytes"
	"errors"
	"fmt"

	"github.com/baton-ha/baton/blockstore/block"
)

// ErrImporting is returned by commands that open a data directory in which an import was started but not finished.
var ErrImporting = errors.New("the import into this directory is incomplete: run the same import again")

// ImportState records whether the chain in a data directory was imported, which restricts how a node may use it.
type ImportState byte

const (
	// ImportNone means that nothing was imported.
	ImportNone ImportState = iota
	// Importing means that the import is incomplete.
	Importing
	// ImportedJoinOnly means that the chain was imported, and must not be used to form a new cluster.
	ImportedJoinOnly
)

// ImportState returns the import state of the directory.
func (s *Store) ImportState() ImportState { return s.summary.Load().imported }

// SetImportState stores the import state and blocks until it is durable.
func (s *Store) SetImportState(i ImportState) error {
	if err := s.writeBackground(&backgroundWrite{imported: &i}, true); err != nil {
		return fmt.Errorf("record import: %w", err)
	}
	return nil
}

func (g *group) setImport(i ImportState) {
	g.next.imported = i
	g.set([]byte(metaImport), []byte{byte(i)})
}

func decodeImport(b []byte) (ImportState, error) {
	if len(b) != 1 || b[0] > byte(ImportedJoinOnly) {
		return 0, errMalformedRecord
	}
	return ImportState(b[0]), nil
}

// Recovery returns a copy of the most recently written [Batch.Recovery] value, or nil if there is none.
func (s *Store) Recovery() []byte { return bytes.Clone(s.summary.Load().recovery) }

// addRecovery applies [Batch.Recovery] and [Batch.Recertify].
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

// Uncommit lowers the commit height to the latest signed block, or to the latest checkpoint if that is higher, and
// blocks until the change is durable. The blocks above that height remain in the chain, uncommitted. Uncommit is only
// for disaster recovery, and must not run concurrently with any other write.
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

// ReplacementBatch returns a batch that writes the given consecutive blocks, all above the commit height, to the chain.
// The batch skips blocks that are already stored, and replaces the chain from the first block that differs. Nothing
// else may write to the store until the batch is applied.
func (s *Store) ReplacementBatch(blocks []*block.Block) (Batch, error) {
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
