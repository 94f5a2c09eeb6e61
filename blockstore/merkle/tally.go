package merkle

import (
	"encoding/binary"
	"fmt"
	"hash/maphash"
)

// Tally verifies a stored map from its nodes in any order, using constant memory.
//
// Every node of an intact map is referenced exactly once, by id and hash: the root by the caller, and any other node by
// its parent. A Tally sums a randomly keyed 64-bit hash of each node's id and hash, and subtracts the same value for
// each reference. A missing, corrupt or extra node leaves a remainder, except with a probability of about 2^-64. This
// detects faults, but it is no defense against an attacker, and it does not identify the node.
type Tally struct {
	seed maphash.Seed
	sum  uint64
}

// NewTally returns a [Tally] for the map with the given root hash and root id.
func NewTally(root Hash, id NodeID) *Tally {
	t := &Tally{seed: maphash.MakeSeed()}
	if root != EmptyRoot() {
		t.sum -= t.tag(id, root)
	}
	return t
}

// Add counts a node in the form that [Map.Save] stores. It returns an error if rec is malformed.
func (t *Tally) Add(id NodeID, rec []byte) error {
	weight, err := t.netTag(id, rec)
	t.sum += weight
	return err
}

// Remove cancels an Add with the same arguments.
func (t *Tally) Remove(id NodeID, rec []byte) error {
	weight, err := t.netTag(id, rec)
	t.sum -= weight
	return err
}

// Balanced reports whether the counted nodes are exactly the nodes of the map.
func (t *Tally) Balanced() bool { return t.sum == 0 }

// netTag returns the tag of a node minus the tags of its references to its children.
func (t *Tally) netTag(id NodeID, rec []byte) (uint64, error) {
	n, hashed, err := decodeStored(rec, id)
	if err != nil {
		return 0, fmt.Errorf("read state node %d: %w", id, err)
	}
	weight := t.tag(id, HashNode(rec[:hashed]))
	for i, ids := 0, rec[hashed:]; len(ids) > 0; i++ {
		below, size := binary.Uvarint(ids)
		weight -= t.tag(id-NodeID(below), Hash(n.hashOf(i)))
		ids = ids[size:]
	}
	return weight, nil
}

func (t *Tally) tag(id NodeID, hash Hash) uint64 {
	type reference struct {
		id   NodeID
		hash Hash
	}
	return maphash.Comparable(t.seed, reference{id, hash})
}
