package blockstore

import (
	"bytes"
	"encoding/binary"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/baton-ha/baton/blockstore/block"
)

// ScrubPosition records how far the background check for corruption has come, so that it can resume after a restart.
type ScrubPosition struct {
	// Pass is the number of completed passes.
	Pass uint64
	// Height is the next block to check, or 0 to start with the latest block.
	Height block.Height
	// State is the tree position of the next state node to check; see [Store.WalkState]. It is empty unless a check
	// of the state is in progress.
	State []byte
}

// ScrubPosition returns the position that was last saved. If there is none, or it is unreadable, it returns the zero
// value, which merely repeats some work.
func (s *Store) ScrubPosition() ScrubPosition {
	rec, err := get(s.db, "load scrub position", []byte(metaScrub))
	if err != nil || len(rec) < 16 {
		return ScrubPosition{}
	}
	return ScrubPosition{binary.BigEndian.Uint64(rec), block.Height(binary.BigEndian.Uint64(rec[8:])), rec[16:]}
}

// SaveScrubPosition queues a write of p, without an fsync, and returns immediately.
func (s *Store) SaveScrubPosition(p ScrubPosition) {
	rec := slices.Concat(encodeUint64(p.Pass), encodeUint64(uint64(p.Height)), p.State)
	s.enqueueBackground(&backgroundWrite{set: []keyValue{{[]byte(metaScrub), rec}}}, false)
}

// ScanBlocks checks the final blocks from first to last and their events, where want is the hash of block last. It is
// much cheaper than [Store.CheckBlock], because it reads sequentially: it skips the indexes that are keyed by hash, and
// relies on Pebble's checksums instead of verifying signatures.
//
// It returns the hash of the block before first, and the number of bytes checked, after decompression. ok is false if
// any record is missing, unreadable or corrupt, in which case CheckBlock can identify the problem.
func (s *Store) ScanBlocks(first, last block.Height, want block.Hash) (parent block.Hash, size int, ok bool) {
	// scan passes the records of one key space to valid, and returns their number, or -1 if any is bad.
	scan := func(space byte, valid func(i int, rec []byte) bool) (n int) {
		it, err := s.db.NewIter(&pebble.IterOptions{
			LowerBound: heightKey(space, first), UpperBound: heightKey(space, last+1),
		})
		if err != nil {
			return -1
		}
		more := it.First()
		for ; more && first+block.Height(n) <= last && valid(n, it.Value()); more = it.Next() {
			size += len(it.Key()) + len(it.Value())
			n++
		}
		if it.Close() != nil || more {
			return -1
		}
		return n
	}
	count := int(last - first + 1)
	hashes := make([]block.Hash, count)
	validBlock := func(i int, rec []byte) bool {
		b, err := decodeBlock(first+block.Height(i), rec)
		if err != nil {
			return false
		}
		events, err := loadEvents(s.db, &b.Header)
		if err != nil {
			return false
		}
		size += block.HashBytes + b.Size() + events.Size() - len(rec) // scan adds the size of rec
		hashes[i] = block.Hash(rec)                                   // verified by decodeBlock
		if i == 0 {
			parent = b.Header.Parent
		}
		return i == 0 || b.Header.Parent == hashes[i-1]
	}
	validHash := func(i int, rec []byte) bool { return bytes.Equal(rec, hashes[i][:]) }
	validSignature := func(_ int, rec []byte) bool {
		sig, err := decodeSignature(rec)
		return err == nil && !sig.IsZero()
	}
	validTerm := func(_ int, rec []byte) bool {
		_, err := decodeUint64(rec)
		return err == nil
	}
	ok = scan(spaceBlock, validBlock) == count && hashes[count-1] == want && scan(spaceHash, validHash) == count &&
		scan(spaceSignature, validSignature) == count && scan(spaceCTerm, validTerm) >= 0 // certificates are optional
	return parent, size, ok
}
