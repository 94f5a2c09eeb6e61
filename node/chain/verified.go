package chain

import (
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
// when its block is applied.
//
// The set holds at least generation signatures and at most twice as many. When the young generation is full, it
// replaces the old one. It is safe for concurrent use.
type verifiedSet struct {
	mu         sync.Mutex
	generation int
	young, old map[verifiedKey]struct{}
}

func newVerifiedSet(generation int) *verifiedSet {
	return &verifiedSet{generation: generation, young: map[verifiedKey]struct{}{}, old: map[verifiedKey]struct{}{}}
}

// has reports whether the signature is remembered, and extends its time.
func (s *verifiedSet) has(k verifiedKey) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, ok := s.young[k]; ok {
		return true
	}
	if _, ok := s.old[k]; ok {
		s.addLocked(k)
		return true
	}
	return false
}

func (s *verifiedSet) add(k verifiedKey) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.addLocked(k)
}

func (s *verifiedSet) addLocked(k verifiedKey) {
	if len(s.young) >= s.generation {
		clear(s.old) // keeps its memory
		s.old, s.young = s.young, s.old
	}
	s.young[k] = struct{}{}
}
