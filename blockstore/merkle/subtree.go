package merkle

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math/bits"
	"slices"
)

// A node's position is the sequence of nibbles that leads to it from the root, one nibble per byte, excluding the
// node's own path. The root's position is empty. Sorting positions bytewise yields the nodes in pre-order. An
// inline node is stored and transferred as part of its parent, so it has no position.

// Child is an encoded node's reference to one of its hashed children.
type Child struct {
	Nibble byte
	Hash   Hash
}

// NodeHeader is the structural part of a node: its path and its references to other nodes.
type NodeHeader struct {
	// Path is the node's own path, one nibble per byte. It is only needed to locate the children, so it is nil if
	// there are none.
	Path []byte
	// Children are the node's children that are not inline, lowest nibble first.
	Children []Child
}

// Below returns the tree position of child c, given that h describes the node at position pos.
func (h *NodeHeader) Below(pos []byte, c Child) []byte {
	below := make([]byte, 0, len(pos)+len(h.Path)+1)
	below = append(append(below, pos...), h.Path...)
	return append(below, c.Nibble)
}

// ReadNode decodes a node and checks that it is valid at the given depth, in nibbles. It does not verify the node's
// hash. It never panics, and allocates at most a small multiple of len(enc).
func ReadNode(enc []byte, depth int) (NodeHeader, error) {
	rec, err := decodeNode(enc)
	n := node{encodedNode: rec}
	if err == nil {
		err = n.validate(depth)
	}
	if err != nil {
		return NodeHeader{}, fmt.Errorf("read state node: %w", err)
	}
	if n.hashed == 0 {
		return NodeHeader{}, nil
	}
	out := NodeHeader{Path: n.path().nibbles(), Children: make([]Child, 0, bits.OnesCount16(n.hashed))}
	for nibble, child := range n.hashedChildren() {
		out.Children = append(out.Children, Child{Nibble: nibble, Hash: Hash(child.hash)})
	}
	return out, nil
}

// AppendStored appends a node's stored form to buf: its encoding enc, followed by its children's ids, which must be
// lower than id.
func AppendStored(buf, enc []byte, id NodeID, children []NodeID) []byte {
	buf = append(buf, enc...)
	for _, k := range children {
		invariant(k > 0 && k < id, "child %d of node %d", k, id)
		buf = binary.AppendUvarint(buf, uint64(id-k))
	}
	return buf
}

// At returns the hash and id of the node at tree position pos, or false if there is none. The id is 0 if the node is
// not stored yet.
func (m *Map) At(pos []byte) (hash Hash, id NodeID, ok bool, err error) {
	r, ok, err := m.refAt(pos)
	if !ok || err != nil {
		return Hash{}, 0, false, err
	}
	return r.nodeHash(), r.storedID(), true, nil
}

// NodeAt returns the encoding of the node at tree position pos, or nil if there is none.
func (m *Map) NodeAt(pos []byte) ([]byte, error) {
	r, ok, err := m.refAt(pos)
	if !ok || err != nil {
		return nil, err
	}
	n, err := m.tree.load(r, len(pos))
	if err != nil {
		return nil, err
	}
	return bytes.Clone(n.encoded()), nil
}

// refAt returns the reference to the node at a position, and false if there is none.
func (m *Map) refAt(pos []byte) (ref, bool, error) {
	if m.root == nil {
		return ref{}, false, nil
	}
	p, err := m.tree.descend(refAtDepth{ref: ref{link: m.root}}, pos)
	return p.ref, err == nil && p.depth == len(pos), err
}

// refAtDepth is a node reference together with the node's depth in nibbles.
type refAtDepth struct {
	ref
	depth int
}

// descend returns the deepest node whose position is pos or a prefix of pos. The search starts at p, whose position
// must be such a prefix.
func (t *tree) descend(p refAtDepth, pos []byte) (refAtDepth, error) {
	for p.depth < len(pos) {
		n, err := t.load(p.ref, p.depth)
		if err != nil {
			return refAtDepth{}, err
		}
		end := p.depth + int(n.pathLen)
		if end >= len(pos) || !bytes.Equal(pos[p.depth:end], n.path().nibbles()) {
			break
		}
		child, ok := n.child(pos[end] & 0x0f)
		if !ok || child.inline != nil {
			break
		}
		p = refAtDepth{child, end + 1}
	}
	return p, nil
}

// Walk calls fn for each node of the subtree at pos, in pre-order, until fn returns false. It skips nodes whose
// position sorts before from, which may be nil. fn must not modify or retain enc.
func (m *Map) Walk(pos, from []byte, fn func(pos, enc []byte) bool) error {
	r, ok, err := m.refAt(pos)
	if !ok || err != nil {
		return err
	}
	_, err = m.tree.walk(r, pos, from, fn)
	return err
}

func (t *tree) walk(r ref, pos, from []byte, fn func(pos, enc []byte) bool) (bool, error) {
	above := bytes.HasPrefix(from, pos) && len(from) > len(pos)
	if !above && bytes.Compare(pos, from) < 0 {
		return true, nil // the whole subtree is before from
	}
	n, err := t.read(r, len(pos), skipCache)
	if err != nil {
		return false, err
	}
	if !above && !fn(pos, n.encoded()) {
		return false, nil
	}
	for nibble, child := range n.hashedChildren() {
		more, err := t.walk(child, n.childPosition(pos, nibble), from, fn)
		if !more || err != nil {
			return false, err
		}
	}
	return true, nil
}

// childPosition returns the position of a child of the node at pos.
func (n *node) childPosition(pos []byte, nibble byte) []byte {
	return slices.Concat(pos, n.path().nibbles(), []byte{nibble})
}

// RetiredBy calls fn with the id of each stored node of m that next does not contain with the same id at the same
// position. It stops at the first error, and does not read subtrees that the two maps share.
func (m *Map) RetiredBy(next *Map, fn func(id NodeID) error) error {
	switch {
	case m.root == nil:
		return nil
	case next.root == nil:
		return m.tree.forEachNode(ref{link: m.root}, 0, fn)
	}
	return m.tree.retiredBy(ref{link: m.root}, nil, next.tree, refAtDepth{ref: ref{link: next.root}}, fn)
}

// retiredBy implements [Map.RetiredBy] for the subtree r at position pos. other is a node in the tree next, at or above
// that position.
func (t *tree) retiredBy(r ref, pos []byte, next *tree, other refAtDepth, fn func(id NodeID) error) error {
	other, err := next.descend(other, pos)
	if err != nil {
		return err
	}
	if own := r.storedID(); own != 0 {
		if other.depth == len(pos) && other.storedID() == own {
			return nil
		}
		if err := fn(own); err != nil {
			return err
		}
	}
	n, err := t.read(r, len(pos), skipCache)
	if err != nil {
		return err
	}
	for nibble, child := range n.hashedChildren() {
		if err := t.retiredBy(child, n.childPosition(pos, nibble), next, other, fn); err != nil {
			return err
		}
	}
	return nil
}

// Check reads and verifies every node of the stored subtree with the given root hash and root id. depth is the length
// of the subtree's position, in nibbles. Check returns the first error that it encounters.
func Check(store NodeStore, hash Hash, id NodeID, depth int) error {
	t := newTree(store, []Option{WithCacheBytes(0)})
	return t.forEachNode(ref{id: id, hash: hash[:]}, depth, func(NodeID) error {
		return nil
	})
}
