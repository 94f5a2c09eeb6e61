package merkle

import (
	"sync/atomic"
	"time"
)

// MissTimer measures how long one user of a map waits for the store because the cache is too small. It ignores the
// other users of the cache, and the misses of a cache that has not filled up yet.
type MissTimer struct {
	base  *Map
	view  Map
	tree  tree
	store timedStore
}

// TimeMisses returns a view of m, and a timer for the cache misses of that view and of the maps derived from it. Pass
// such a map to [MissTimer.Stop] before you save it.
func (m *Map) TimeMisses() (*Map, *MissTimer) {
	t := &MissTimer{base: m, view: *m, store: timedStore{tree: m.tree}}
	t.tree = tree{cache: m.tree.cache, freezeUpdates: m.tree.freezeUpdates, freezeBytes: m.tree.freezeBytes}
	if m.tree.store != nil {
		t.tree.store = &t.store
	}
	t.view.tree = &t.tree
	return &t.view, t
}

// Stop returns an equivalent of m that is no longer timed, and the time measured so far. m must be the timer's view, or
// a map derived from it.
func (t *MissTimer) Stop(m *Map) (*Map, time.Duration) {
	invariant(m.tree == &t.tree, "the map does not belong to this timer")
	untimed := t.base
	if m != &t.view {
		untimed = new(*m)
		untimed.tree = t.base.tree
	}
	return untimed, time.Duration(t.store.waited.Load())
}

// timedStore reads from the store of a tree, and times the reads once the tree's cache has overflowed.
type timedStore struct {
	tree   *tree
	waited atomic.Int64 // in nanoseconds
}

func (s *timedStore) Node(id NodeID) ([]byte, error) {
	started := time.Now() //nolint:forbidigo // measures the disk
	encoded, err := s.tree.store.Node(id)
	if s.tree.cache.overflowed.Load() {
		s.waited.Add(int64(time.Since(started)))
	}
	return encoded, err
}
