package merkle

import "bytes"

// LookupResult is the outcome of a lookup.
type LookupResult struct {
	// Value is the key's value, if Found is true. It must not be modified. It may be part of a much larger allocation,
	// so copy it instead of retaining it.
	Value []byte
	Found bool
	// NodeBytes is the size of the node at which the search ended. That node can be large even if the key is absent,
	// because it may contain the value of a similar key.
	NodeBytes int
	// Complete is false if [Map.LookupCached] could not finish the search. The other fields are then zero.
	Complete bool

	shared bool // see [encodedNode]
}

// Get returns the value of key, or false if the key is absent. The caller must not modify the value. A key of invalid
// size is reported as absent.
func (m *Map) Get(key []byte) ([]byte, bool, error) {
	r, err := m.Lookup(key)
	if r.shared { // copy, so that the caller does not pin the larger allocation
		r.Value = bytes.Clone(r.Value)
	}
	return r.Value, r.Found, err
}

// Lookup is like [Map.Get], but does not copy the value, and also reports how much it has read.
func (m *Map) Lookup(key []byte) (LookupResult, error) {
	s := m.newSearch(key)
	for !s.Complete {
		n := s.next.memoryNode() // unlike [tree.load], this does not copy the node
		if n == nil {
			stored, err := m.tree.load(s.next, s.depth)
			if err != nil {
				return LookupResult{}, err
			}
			n = &stored
		}
		s.step(n, key)
	}
	return s.LookupResult, nil
}

// search is a lookup in progress.
type search struct {
	LookupResult
	next  ref // the node to visit next
	depth int // number of nibbles that precede the path of that node
}

func (m *Map) newSearch(key []byte) search {
	absent := len(key) == 0 || len(key) > MaxKeyBytes || m.root == nil
	return search{LookupResult: LookupResult{Complete: absent}, next: ref{link: m.root}}
}

// step visits n, the node that s.next refers to. It either moves on to a child or completes the search.
func (s *search) step(n *node, key []byte) {
	if n.pathLen == 0 || n.path().commonPrefixLen(key, s.depth) == int(n.pathLen) {
		if end := s.depth + int(n.pathLen); end < 2*len(key) {
			var exists bool
			if s.next, exists = n.child(nibbleAt(key, end)); exists {
				s.depth = end + 1
				return
			}
		} else if n.hasValue {
			s.Value, s.Found, s.shared = n.value(), true, n.shared
		}
	}
	s.Complete, s.NodeBytes = true, len(n.bytes)
}

// BatchKeys is the maximum number of keys in one call of [Map.LookupCached].
const BatchKeys = 32

// LookupCached sets results[i] to what [Map.Lookup] returns for keys[i], for up to [BatchKeys] keys. It takes about
// half as long as separate lookups.
//
// It never reads from the store, so it cannot fail. If a key needs a node that is not in memory, its result is not
// complete, and the caller must use [Map.Lookup]. Which results are complete therefore differs between machines.
func (m *Map) LookupCached(keys [][]byte, results []LookupResult) {
	var searches [BatchKeys]search
	for i, key := range keys {
		searches[i] = m.newSearch(key)
	}
	m.tree.searchCached(searches[:len(keys)], keys)
	for i := range keys {
		results[i] = searches[i].LookupResult
	}
}

// searchCached advances each search until it is complete, or needs a node from the store.
//
// A search in a large map mostly waits for main memory, because each load depends on the previous one. The loads of
// different searches are independent, and the CPU overlaps them if they are only a few instructions apart. The searches
// therefore descend together, and each kind of load has a short loop of its own.
func (t *tree) searchCached(searches []search, keys [][]byte) {
	var room [BatchKeys]pendingNode
	active := room[:0]
	for i := range searches {
		if !searches[i].Complete {
			active = append(active, pendingNode{index: i})
		}
	}
	for len(active) > 0 {
		t.fetch(searches, active)
		remaining := active[:0]
		for _, a := range active {
			s, key := &searches[a.index], keys[a.index]
			var parsed node
			switch {
			case a.node != nil:
				s.step(a.node, key)
			case a.bytes == nil:
				continue
			default:
				if parsed.parseShared(a.bytes, s.next.storedID()); parsed.checkDepth(s.depth) != nil {
					continue // [Map.Lookup] reports the corruption
				}
				s.step(&parsed, key)
			}
			for !s.Complete && s.next.inline != nil {
				parsed.parseShared(s.next.inline, 0)
				s.step(&parsed, key)
			}
			if !s.Complete {
				remaining = append(remaining, pendingNode{index: a.index})
			}
		}
		active = remaining
	}
}

// pendingNode is the next node of one search in a batch.
type pendingNode struct {
	index int    // of the search
	node  *node  // nil if the node is stored
	bytes []byte // the node's encoding, or nil if the node is neither unsaved nor cached
}

// fetch finds the next node of each active search, and loads it into the CPU's cache.
func (t *tree) fetch(searches []search, active []pendingNode) {
	for i := range active {
		active[i].node = searches[active[i].index].next.memoryNode()
	}
	for i := range active {
		if a := &active[i]; a.node != nil {
			a.bytes = a.node.bytes
			touchNode(a.node)
		}
	}
	for i := range active {
		if a := &active[i]; a.node == nil {
			a.bytes = t.cache.find(searches[a.index].next.storedID())
		}
	}
	for i := range active {
		if a := &active[i]; a.node == nil && a.bytes != nil {
			a.bytes = entryNode(a.bytes)
		}
	}
	for i := range active {
		touchBytes(active[i].bytes)
	}
}
