package merkle

import (
	"fmt"
	"slices"
)

// A checkpoint stores the nodes that are new since the last one. It also lists the stored nodes that the new map no
// longer has. Only older checkpoints use these, so they can be deleted together with the last of them.
//
// Updates collect this list, so nobody has to compare two trees. An epoch is the time between two frozen maps. A node
// that an epoch both makes and replaces is not listed. That is right as long as only frozen maps are saved. After the
// save of another map, the next save compares the two trees instead.

// retiredNodes lists the nodes that updates have retired, newest first. A map shares it with its successors. Only the
// goroutine that saves reads it.
type retiredNodes struct {
	before *retiredNodes
	ids    []NodeID // nodes that were stored when they were retired
	links  []*link  // nodes that get an id if a running checkpoint completes
}

// Freeze returns a copy of this map that is meant to be saved. Update the copy, not the original: updates of the
// original do not record which nodes of this version they retire.
func (m *Map) Freeze() *Map {
	if m.frozen {
		return m
	}
	sealed := *m
	sealed.frozen = true
	return &sealed
}

// Frozen reports whether the map is meant to be saved, see [WithFreezeEvery] and [Map.Freeze].
func (m *Map) Frozen() bool { return m.frozen }

// NewBytes estimates the memory of the nodes that are new since the last frozen map.
func (m *Map) NewBytes() int64 { return m.newBytes }

// ReplacedBytes estimates the memory of all nodes that the updates of this lineage have replaced before they were
// stored. The difference to an older map is the memory that only the maps before this one keep alive.
func (m *Map) ReplacedBytes() int64 { return m.replacedBytes }

// CachedBytes returns the size of the cache of stored nodes, which all maps of one lineage share. [WithCacheBytes]
// limits it.
func (m *Map) CachedBytes() int64 { return m.tree.cache.bytes() }

// Saved is the result of a Save.
type Saved struct {
	// Root is the id of the root node, 0 for the empty map. [Load] needs it together with the root's hash.
	Root NodeID
	// Next is the lowest free id.
	Next NodeID
	// Retired lists the stored nodes that this map no longer has, in ascending order. Maps that are older than this one
	// may still read them.
	Retired []NodeID
}

// Save calls put for each node of the map that is not stored, children first, until put fails. The ids start with
// next, which is at least 1. put may keep the bytes. When all nodes are durable, call MarkStored on the same map. After
// an error the map can be saved again from any free id.
//
// Only one map of a lineage may be saved at a time, and older maps before newer ones. Maps may be skipped. The save
// after that of a map which is not frozen takes longer, and may return an error of the store.
func (m *Map) Save(next NodeID, put func(id NodeID, rec []byte) error) (Saved, error) {
	invariant(next > 0, "save from id 0")
	retired, err := m.retiredSinceSave()
	if err != nil {
		return Saved{}, err
	}
	slices.Sort(retired)
	out := Saved{Next: next, Retired: retired}
	if m.root != nil {
		s := save{put: put, next: next}
		if err := s.visit(m.root); err != nil {
			return Saved{}, err
		}
		out.Root, out.Next = m.root.id, s.next
	}
	return out, nil
}

// retiredSinceSave returns the nodes of the last saved map that m does not have.
func (m *Map) retiredSinceSave() (ids []NodeID, err error) {
	if last := m.tree.savedUnfrozen; last != nil {
		err := last.RetiredBy(m, func(id NodeID) error {
			ids = append(ids, id)
			return nil
		})
		return ids, err
	}
	for list := m.retired; list != nil; list = list.before {
		ids = append(ids, list.ids...)
		for _, l := range list.links {
			if l.stored.Load() {
				ids = append(ids, l.id)
			}
		}
	}
	return ids, nil
}

type save struct {
	put  func(id NodeID, rec []byte) error
	next NodeID
}

func (s *save) visit(l *link) error {
	if l.stored.Load() {
		return nil
	}
	n := l.node.Load()
	for _, k := range n.links {
		if err := s.visit(k); err != nil {
			return err
		}
	}
	l.id = s.next // readers use the id only after stored is set
	s.next++
	if err := s.put(l.id, n.encodeStored(l.id)); err != nil {
		return fmt.Errorf("store state node %d: %w", l.id, err)
	}
	return nil
}

// MarkStored records that all nodes of the last Save are durable. All maps with these nodes read them from the
// NodeStore from now on.
func (m *Map) MarkStored() {
	if m.root != nil {
		m.tree.markStored(m.root, nil)
	}
	if m.retired != nil {
		*m.retired = retiredNodes{}
	}
	m.tree.savedUnfrozen = nil
	if !m.frozen {
		m.tree.savedUnfrozen = m
	}
}

// eachNode calls fn with the id of each stored node below r until fn fails. It reads and verifies all of them.
func (t *tree) eachNode(r ref, depth int, fn func(id NodeID) error) error {
	n, err := t.read(r, depth, skipCache) // the walk would evict everything else
	if err != nil {
		return err
	}
	if id := r.storedID(); id != 0 {
		if err := fn(id); err != nil {
			return err
		}
	}
	for _, child := range n.children() {
		if err := t.eachNode(child, depth+int(n.pathLen)+1, fn); err != nil {
			return err
		}
	}
	return nil
}

// Walk reads and verifies the stored nodes of the map with this root hash and root id, parents first. It calls visit
// before it reads a node, and skips the node's subtree if visit returns false. It stops at the first error. Memory is
// bounded by the depth of the tree.
func Walk(store NodeStore, root Hash, id NodeID, visit func(id NodeID, hash Hash) (bool, error)) error {
	if root == EmptyRoot() {
		return nil
	}
	w := walker{tree: newTree(store, []Option{WithCacheBytes(0)}), visit: visit}
	return w.walk(ref{id: id, hash: root[:]}, 0)
}

type walker struct {
	tree  *tree
	visit func(id NodeID, hash Hash) (bool, error)
}

func (w *walker) walk(r ref, depth int) error {
	if further, err := w.visit(r.id, Hash(r.hash)); err != nil || !further {
		return err
	}
	n, err := w.tree.load(r, depth)
	if err != nil {
		return err
	}
	for _, k := range n.children() {
		if err := w.walk(k, depth+int(n.pathLen)+1); err != nil {
			return err
		}
	}
	return nil
}
