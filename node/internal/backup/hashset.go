package backup

import (
	"errors"
	"hash/maphash"
	"io"
	"os"
	"slices"

	"github.com/baton-ha/baton/blockstore/block"
)

// hashSet is a set of nonzero hashes in a temporary file, so its size is not limited by memory. The file is a series of
// hash tables, each four times as large as the previous table. A full bucket overflows into the next table.
type hashSet struct {
	file   *os.File
	seed   maphash.Seed // keeps clients from choosing transactions that share a bucket
	bucket [4096]byte
}

func newHashSet(dir string) (*hashSet, error) {
	file, err := os.CreateTemp(dir, "hashes-")
	return &hashSet{file: file, seed: maphash.MakeSeed()}, err
}

// Close deletes the file.
func (s *hashSet) Close() error { return errors.Join(s.file.Close(), os.Remove(s.file.Name())) }

// add inserts h, and reports whether the set already contained it.
func (s *hashSet) add(h block.Hash) (bool, error) {
	offset, found, err := s.find(h)
	if err == nil && !found {
		_, err = s.file.WriteAt(h[:], offset)
	}
	return found, err
}

// find returns the offset at which h is stored, or at which it would be inserted.
func (s *hashSet) find(h block.Hash) (offset int64, found bool, _ error) {
	position := maphash.Bytes(s.seed, h[:])
	for first, buckets := uint64(0), uint64(1); ; first, buckets = first+buckets, 4*buckets {
		offset = int64(first+position%buckets) * int64(len(s.bucket))
		n, err := s.file.ReadAt(s.bucket[:], offset)
		if err != nil && !errors.Is(err, io.EOF) {
			return 0, false, err
		}
		clear(s.bucket[n:])
		for slot := range slices.Chunk(s.bucket[:], len(h)) {
			if stored := block.Hash(slot); stored == h || stored == (block.Hash{}) {
				return offset, stored == h, nil
			}
			offset += int64(len(h))
		}
	}
}
