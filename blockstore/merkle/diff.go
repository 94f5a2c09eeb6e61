package merkle

import "bytes"

// Diff calls fn for each key whose values in a and b differ, until fn returns false. A missing value is nil. It reads
// only the parts of the maps that differ, so it is fast for two versions of one map. The caller must not modify the
// values; the key is valid only during the call.
func Diff(a, b *Map, fn func(key, a, b []byte) bool) error {
	d := differ{a: a.tree, b: b.tree, fn: fn}
	_, err := d.compare(rootSpot(a), rootSpot(b))
	return err
}

// spot is a position in a map: at a node, or inside of its path. It has no node where the map has no entry.
type spot struct {
	ref  *ref  // not read yet
	node *node // nil until it is read
	used int   // nibbles of the path that lead to the spot
}

func rootSpot(m *Map) spot {
	if r, ok := m.rootRef(); ok {
		return spot{ref: &r}
	}
	return spot{}
}

func (s spot) empty() bool { return s.ref == nil && s.node == nil }

// differ is the state of one Diff.
type differ struct {
	a, b *tree
	fn   func(key, a, b []byte) bool
	at   []byte // nibbles of the current spot
}

// compare compares two subtrees. It returns false when fn has.
func (d *differ) compare(a, b spot) (bool, error) {
	if a.empty() && b.empty() || a.ref != nil && b.ref != nil && a.ref.nodeHash() == b.ref.nodeHash() {
		return true, nil
	}
	if err := a.read(d.a, len(d.at)); err != nil {
		return false, err
	}
	if err := b.read(d.b, len(d.at)); err != nil {
		return false, err
	}
	if va, vb := a.value(), b.value(); (va == nil) != (vb == nil) || !bytes.Equal(va, vb) {
		key := make([]byte, 0, len(d.at)/2)
		for i := 0; i < len(d.at); i += 2 {
			key = append(key, d.at[i]<<4|d.at[i+1])
		}
		if !d.fn(key, va, vb) {
			return false, nil
		}
	}
	for nibble := range byte(16) {
		d.at = append(d.at, nibble)
		more, err := d.compare(a.child(nibble), b.child(nibble))
		d.at = d.at[:len(d.at)-1]
		if !more || err != nil {
			return false, err
		}
	}
	return true, nil
}

// read reads the node of a spot.
func (s *spot) read(t *tree, depth int) error {
	if s.ref == nil {
		return nil
	}
	n, err := t.read(*s.ref, depth, skipCache)
	s.ref, s.node = nil, &n
	return err
}

// value returns the value at a spot that was read, nil if there is none.
func (s spot) value() []byte {
	if s.node == nil || s.used < int(s.node.pathLen) || !s.node.hasValue {
		return nil
	}
	return append([]byte{}, s.node.value()...)
}

// child returns the spot behind a nibble.
func (s spot) child(nibble byte) spot {
	if s.node == nil {
		return spot{}
	}
	if s.used < int(s.node.pathLen) {
		if own := s.node.path(); own.at(s.used) != nibble {
			return spot{}
		}
		return spot{node: s.node, used: s.used + 1}
	}
	if r, ok := s.node.child(nibble); ok {
		return spot{ref: &r}
	}
	return spot{}
}
