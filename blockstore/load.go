package blockstore

import (
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"github.com/baton-ha/baton/blockstore/block"
)

// load reads the store's summary from the database, and checks that it is consistent with the last blocks of the
// chain. It writes nothing.
func (s *Store) load() error {
	st, err := loadSummary(s.db)
	if err != nil {
		return err
	}
	tail, err := checkTail(s.db, st)
	if err != nil {
		return err
	}
	if st.missingTail != nil {
		s.opts.Logger.Error().Err(st.missingTail.cause).Uint64("height", uint64(st.position.height)).
			Uint64("acknowledged", uint64(st.missingTail.promised.height)).
			Msg("store: acknowledged blocks are corrupt or missing; the node will fetch them from its peers")
	}
	s.summary.Store(st)
	s.recent.update(nil, 0, tail)
	return nil
}

func isEmpty(db pebble.Reader) (bool, error) {
	it, err := db.NewIter(nil)
	if err != nil {
		return false, fmt.Errorf("scan: %w", err)
	}
	some := it.First()
	if err := errors.Join(it.Error(), it.Close()); err != nil {
		return false, fmt.Errorf("scan: %w", err)
	}
	return !some, nil
}

// readOptional reads a record that may be absent.
func readOptional[T any](db pebble.Reader, op, key string, decode func([]byte) (T, error)) (v T, ok bool, err error) {
	v, err = read(db, op, []byte(key), decode)
	if errors.Is(err, ErrNotFound) {
		return v, false, nil
	}
	return v, err == nil, err
}

// decodeOpaque is the decoder for records that this package stores without interpreting. It returns b unchanged.
func decodeOpaque(b []byte) ([]byte, error) { return b, nil }

// loadSummary builds a summary from the database's metadata records. The caller must have checked the format version.
func loadSummary(db pebble.Reader) (*summary, error) {
	var err error
	st := &summary{}
	if st.election, _, err = readOptional(db, "load election", metaElection, decodeOpaque); err != nil {
		return nil, err
	}
	if st.recovery, _, err = readOptional(db, "load recovery", metaRecovery, decodeOpaque); err != nil {
		return nil, err
	}
	if st.recertified, _, err = readOptional(db, "load certificate", metaRecertified, decodeCommit); err != nil {
		return nil, err
	}
	if st.signer, _, err = readOptional(db, "load signer record", metaSigner, decodeRef); err != nil {
		return nil, err
	}
	if st.checkpoint, st.hasCheckpoint, err = readOptional(db, "load checkpoint", metaCheckpoint,
		decodeCheckpoint); err != nil {
		return nil, err
	}
	if st.history, _, err = readOptional(db, "load base", metaBase, decodeHistory); err != nil {
		return nil, err
	}
	if st.imported, _, err = readOptional(db, "load import", metaImport, decodeImport); err != nil {
		return nil, err
	}
	if st.commit, st.hasGenesis, err = readOptional(db, "load commit", metaCommit, decodeCommit); err != nil {
		return nil, err
	}
	pos, _, err := readOptional(db, "load position", metaPosition, decodeGroupRecord)
	if err != nil {
		return nil, err
	}
	st.position = pos.position
	st.seq = pos.seq
	st.durable = pos.seq
	if pos.promised != nil {
		st.missingTail = &missingTail{promised: *pos.promised}
	}
	return st, nil
}

// checkTail checks that the chain ends at the stored position, and that each uncommitted block links to its parent. If
// an uncommitted block is corrupt, checkTail moves the tip in st to just below that block and sets st.missingTail. It
// returns the readable blocks from the commit height to the tip.
func checkTail(db pebble.Reader, st *summary) ([]*block.Block, error) {
	m := st.position
	switch {
	case !st.hasGenesis && m.tip.IsZero():
		return nil, checkNoBlocks(db) // no chain yet, although the directory may contain election hard state
	case !st.hasGenesis || m.tip.IsZero():
		return nil, corrupt("check tail", m.height,
			"commit record (present: %t) is inconsistent with the chain tip at height %d with hash %s",
			st.hasGenesis, m.height, m.tip)
	case st.commit.Height > m.height:
		return nil, corrupt("check tail", m.height, "commit height %d is above the chain tip at height %d",
			st.commit.Height, m.height)
	}
	if st.missingTail == nil {
		if err := checkNoneAboveTip(db, m.height); err != nil {
			return nil, err
		}
	}
	var tail []*block.Block
	parent := st.commit.Hash
	for h := st.commit.Height; h <= m.height; h++ {
		b, err := loadIndexedBlock(db, h)
		if IsCorruption(err) && h > st.commit.Height {
			st.truncateUnreadable(h-1, parent, err)
			break
		}
		if IsCorruption(err) {
			continue // committed block: a later read reports the corruption, so that the caller can repair it
		}
		if err != nil {
			return nil, err
		}
		switch {
		case h == st.commit.Height && b.Hash() != st.commit.Hash:
			return nil, corrupt("check tail", h, "the commit record has hash %s, but the stored block has hash %s",
				st.commit.Hash, b.Hash())
		case h > st.commit.Height && b.Header.Parent != parent:
			return nil, corrupt("check tail", h, "parent hash is %s, but the previous block has hash %s",
				b.Header.Parent, parent)
		}
		parent = b.Hash()
		tail = append(tail, b)
	}
	if parent != st.position.tip {
		return nil, corrupt("check tail", m.height, "the last block has hash %s, but the position record has hash %s",
			parent, m.tip)
	}
	if st.missingTail != nil {
		return tail, st.missingTail.readAboveTip(db, st.position.height)
	}
	return tail, nil
}

// checkNoBlocks returns a corruption error if any block is stored. It is called when no chain position is recorded.
func checkNoBlocks(db pebble.Reader) error {
	n, err := countKeys(db, []byte{spaceHash}, []byte{spaceHash + 1})
	if err == nil && n > 0 {
		err = corrupt("check tail", 0, "%d blocks are stored without a position record", n)
	}
	return err
}

// checkNoneAboveTip checks that no block is stored above the tip. It ignores corrupt data in that key range.
func checkNoneAboveTip(db pebble.Reader, tip block.Height) error {
	n, err := countKeys(db, heightKey(spaceHash, tip+1), []byte{spaceHash + 1})
	if pebble.IsCorruptionError(err) {
		return nil
	}
	if err == nil && n > 0 {
		err = corrupt("check tail", tip, "%d blocks are stored above the tip", n)
	}
	return err
}

// loadIndexedBlock reads a block and verifies its entries in the height-to-hash and hash-to-height indexes.
func loadIndexedBlock(db pebble.Reader, h block.Height) (*block.Block, error) {
	b, err := readBlock(db, "check tail", h)
	if err != nil {
		return nil, missingAsCorruption(h, err)
	}
	hash, err := read(db, "check tail", heightKey(spaceHash, h), decodeHash)
	if err != nil {
		return nil, missingAsCorruption(h, err)
	}
	if hash != b.Hash() {
		return nil, corrupt("check tail", h, "the hash index contains %s, but the block has hash %s", hash, b.Hash())
	}
	at, err := read(db, "check tail", hashKey(spaceHeight, hash), decodeHeight)
	if err != nil {
		return nil, missingAsCorruption(h, err)
	}
	if at != h {
		return nil, corrupt("check tail", h, "the height index maps this block to height %d", at)
	}
	return b, nil
}

// checkTxIndex checks that the transaction index maps tx to the given block height and index.
func checkTxIndex(db pebble.Reader, op string, tx block.Hash, h block.Height, index int) error {
	r, err := read(db, op, hashKey(spaceTx, tx), decodeTxRef)
	if err != nil {
		return missingAsCorruption(h, err)
	}
	if r != (txRef{height: h, index: uint32(index)}) {
		return corrupt(op, h, "transaction %s is wrongly indexed at height %d, position %d", tx, r.height, r.index)
	}
	return nil
}

// missingAsCorruption turns [ErrNotFound] for a record that must exist into a [CorruptionError].
func missingAsCorruption(h block.Height, err error) error {
	if errors.Is(err, ErrNotFound) {
		return &CorruptionError{Op: "check tail", Height: h, Err: err}
	}
	return wrapWithHeight(h, err)
}
