package statemachine

import (
	"encoding/binary"
	"sync"

	"github.com/baton-ha/baton/blockstore/block"
)

// sigCacheKey identifies a verified signature. It includes the signature itself, because the transaction hash does not
// cover it: a block that pairs a known hash with a bad signature must fail on every node.
type sigCacheKey struct {
	hash      block.Hash
	signature block.Signature
}

func (t *Tx) sigCacheKey() sigCacheKey { return sigCacheKey{t.raw.SignedHash(), t.raw.Signature} }

// sigCache caches recently verified signatures. A node usually sees each transaction twice: when it is submitted,
// and when its block is applied. The set is safe for concurrent use.
//
// Every transaction passes through the set, so it is laid out for CPU cache efficiency: keys are written sequentially
// to a ring buffer, and looking up an unknown key usually reads only one slot of the hash table. A slot collision
// evicts the older key early. That happens to about one key in a hundred within the next thousand insertions, and only
// costs an extra verification.
type sigCache struct {
	mu    sync.Mutex
	keys  []sigCacheKey // ring buffer that grows to size keys
	size  int
	next  int // index in keys of the next insertion
	slots []sigCacheSlot
}

// sigCacheSlot is a hash table slot, which points to the most recent key that hashed to it.
type sigCacheSlot struct {
	tag      uint16 // additional hash bits, to detect most misses without reading keys
	position uint16 // index into keys
}

// newSigCache returns a set that holds up to size keys. size must not exceed 65,536.
func newSigCache(size int) *sigCache { return &sigCache{size: size} }

// slot returns the slot and the tag of a key. The caller holds the lock.
func (s *sigCache) slot(k *sigCacheKey) (*sigCacheSlot, uint16) {
	const slotsPerKey = 4
	if s.slots == nil {
		s.slots = make([]sigCacheSlot, slotsPerKey*s.size)
	}
	return &s.slots[binary.BigEndian.Uint32(k.hash[:])%uint32(len(s.slots))], binary.BigEndian.Uint16(k.hash[4:])
}

// has reports whether the signature is in the cache.
func (s *sigCache) has(k sigCacheKey) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	slot, tag := s.slot(&k)
	return slot.tag == tag && int(slot.position) < len(s.keys) && s.keys[slot.position] == k
}

func (s *sigCache) add(k sigCacheKey) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.next == len(s.keys) {
		s.keys = append(s.keys, k)
	} else {
		s.keys[s.next] = k
	}
	slot, tag := s.slot(&k)
	*slot = sigCacheSlot{tag: tag, position: uint16(s.next)}
	s.next = (s.next + 1) % s.size
}
