package chain

import (
	"encoding/binary"
	"sync"

	"github.com/baton-ha/baton/blockstore/block"
)

// verifiedKey identifies a verified signature. It contains the signature, because the transaction's hash does not cover
// it. A block with a bad signature for a known hash must fail on every node.
type verifiedKey struct {
	hash      block.Hash
	signature block.Signature
}

func (t *Tx) verifiedKey() verifiedKey { return verifiedKey{t.raw.SignedHash(), t.raw.Signature} }

// verifiedSet remembers the newest valid signatures. A node mostly sees a transaction twice: when it is submitted and
// when its block is applied. It is safe for concurrent use.
//
// Every transaction passes through the set, so it is made for the processor's caches: the keys are written one behind
// the other, and the search for an unknown key mostly reads only one slot. A key is also forgotten when a newer one
// gets its slot. That happens to about one in a hundred within the next thousand keys, and costs one verification.
type verifiedSet struct {
	mu    sync.Mutex
	keys  []verifiedKey // grows to size keys; then the newest replaces the oldest
	size  int
	next  int // position in keys for the next one
	slots []verifiedSlot
}

// verifiedSlot refers to the newest key whose hash selects the slot.
type verifiedSlot struct {
	tag      uint16 // further bits of the hash
	position uint16 // in keys
}

// newVerifiedSet returns a set of up to size keys, at most 65,536.
func newVerifiedSet(size int) *verifiedSet { return &verifiedSet{size: size} }

// slot returns the slot and the tag of a key. The caller holds the lock.
func (s *verifiedSet) slot(k *verifiedKey) (*verifiedSlot, uint16) {
	const slotsPerKey = 4
	if s.slots == nil {
		s.slots = make([]verifiedSlot, slotsPerKey*s.size)
	}
	return &s.slots[binary.BigEndian.Uint32(k.hash[:])%uint32(len(s.slots))], binary.BigEndian.Uint16(k.hash[4:])
}

// has reports whether the signature is remembered.
func (s *verifiedSet) has(k verifiedKey) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	slot, tag := s.slot(&k)
	return slot.tag == tag && int(slot.position) < len(s.keys) && s.keys[slot.position] == k
}

func (s *verifiedSet) add(k verifiedKey) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.next == len(s.keys) {
		s.keys = append(s.keys, k)
	} else {
		s.keys[s.next] = k
	}
	slot, tag := s.slot(&k)
	*slot = verifiedSlot{tag: tag, position: uint16(s.next)}
	s.next = (s.next + 1) % s.size
}
