package blockstore

import (
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"github.com/baton-ha/baton/blockstore/block"
)

// RecordGenesis records that the stored genesis block was built from a source with the given hash. Later starts can
// then skip rebuilding the block, which is slow for a large genesis file. The write is not synced: if a crash loses it,
// the block is simply rebuilt.
func (s *Store) RecordGenesis(source [32]byte) error {
	hash, err := s.HashAt(0)
	if err != nil {
		return fmt.Errorf("record genesis: %w", err)
	}
	rec := append(source[:], hash[:]...)
	if err := s.writeBackground(&backgroundWrite{set: []keyValue{{[]byte(metaGenesis), rec}}}, false); err != nil {
		return fmt.Errorf("record genesis: %w", err)
	}
	return nil
}

// GenesisFrom returns the genesis block if [Store.RecordGenesis] recorded it for this source hash, and nil otherwise.
// It reads from disk.
func (s *Store) GenesisFrom(source [32]byte) (*block.Block, error) {
	return genesisFrom(s.db, s, source)
}

// GenesisFrom returns the genesis block that was recorded for this source hash; see [Store.GenesisFrom].
func (r *Reader) GenesisFrom(source [32]byte) (*block.Block, error) {
	return genesisFrom(r.db, r, source)
}

type blockReader interface {
	Block(h block.Height) (*block.Block, error)
}

func genesisFrom(db pebble.Reader, blocks blockReader, source [32]byte) (*block.Block, error) {
	noted, ok, err := readOptional(db, "load recorded genesis", metaGenesis, decodeGenesisRecord)
	if err != nil || !ok || noted.source != source {
		return nil, err
	}
	b, err := blocks.Block(0)
	if err != nil || b.Hash() != noted.hash {
		return nil, err
	}
	return b, nil
}

// genesisRecord is the record that [Store.RecordGenesis] writes.
type genesisRecord struct{ source, hash block.Hash }

func decodeGenesisRecord(rec []byte) (n genesisRecord, err error) {
	if len(rec) != len(n.source)+len(n.hash) {
		return n, errors.Join(errMalformedRecord, fmt.Errorf("%d bytes", len(rec)))
	}
	copy(n.source[:], rec)
	copy(n.hash[:], rec[len(n.source):])
	return n, nil
}
