package merkle

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
)

// reachable returns the ids of a stored map's nodes.
func reachable(t *testing.T, m *Map) map[NodeID]bool {
	t.Helper()
	ids := map[NodeID]bool{}
	if err := m.EachNode(func(id NodeID) error {
		if ids[id] {
			t.Fatalf("node %d is in two places", id)
		}
		ids[id] = true
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	return ids
}

// savedMap is a checkpoint that must stay readable.
type savedMap struct {
	root  Hash
	id    NodeID
	want  map[string]string
	stale []NodeID
}

// A checkpoint must retire exactly the nodes that an earlier checkpoint uses and it does not. Deleting them must leave
// all later checkpoints complete, and leave no unused nodes in the store. The random workload includes abandoned forks,
// frozen maps that are never saved, maps that are saved after they were updated, updates during a save, empty states
// and restarts.
func TestRetiredNodesAreExact(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	const keep = 3
	for seed := range uint64(40) {
		rng := rand.New(rand.NewPCG(seed, 7))
		store := newMemStore()
		opts := []Option{WithCacheBytes([]int64{0, 30000}[seed%2]), WithFreezeBytes(20000)}
		freezeOneIn := 1 + rng.IntN(6)
		m, want := Empty(store, opts...), map[string]string{}
		var saved []savedMap
		var saving *Map // saved, but MarkStored has not been called yet
		var pending savedMap
		finish := func() {
			if saving == nil {
				return
			}
			saving.MarkStored()
			saving = nil
			saved = append(saved, pending)
			if len(saved) > keep {
				saved = saved[1:]
				for _, id := range saved[0].stale {
					if _, ok := store.nodes[id]; !ok {
						t.Fatalf("seed %d: node %d is stale twice", seed, id)
					}
					delete(store.nodes, id)
				}
			}
			checkKept(t, store, saved)
		}
		for range 150 {
			next, batch := randomStep(t, rng, m, want)
			if rng.IntN(5) == 0 { // an abandoned fork
				next, batch = randomStep(t, rng, m, want)
			}
			if rng.IntN(freezeOneIn) == 0 {
				next = next.Freeze()
			}
			candidate, content, requested := next, batch, seed >= 10 && rng.IntN(6) == 0
			if requested {
				candidate, content = m, want
			}
			m, want = next, batch
			if rng.IntN(3) == 0 {
				finish()
			}
			if !requested && !m.Frozen() || saving != nil || rng.IntN(4) == 0 {
				continue
			}
			out, err := candidate.Save(store.next, func(id NodeID, rec []byte) error {
				store.nodes[id] = rec
				return nil
			})
			if err != nil {
				t.Fatal(err)
			}
			store.next = out.Next
			saving, pending = candidate, savedMap{
				root: candidate.Root(), id: out.Root, want: content,
				stale: out.Retired,
			}
			if rng.IntN(8) == 0 { // a restart
				finish()
				want = content
				if m, err = Load(store, candidate.Root(), out.Root, opts...); err != nil {
					t.Fatal(err)
				}
			}
		}
		finish()
		if len(saved) < keep {
			t.Fatalf("seed %d made only %d checkpoints", seed, len(saved))
		}
	}
}

// randomStep applies a random batch of changes to both m and its reference copy, want.
func randomStep(t *testing.T, rng *rand.Rand, m *Map, want map[string]string) (*Map, map[string]string) {
	t.Helper()
	want = maps.Clone(want)
	batch := map[string]Change{}
	for range 1 + rng.IntN(8) {
		k := randomKey(rng)
		batch[string(k)] = Change{Key: k, Value: randomValue(rng), Delete: rng.IntN(2) == 0}
	}
	if rng.IntN(30) == 0 { // delete everything
		for k := range want {
			batch[k] = Change{Key: []byte(k), Delete: true}
		}
	}
	for k, c := range batch {
		if c.Delete {
			delete(want, k)
		} else {
			want[k] = string(c.Value)
		}
	}
	return mustUpdate(t, m, slices.Collect(maps.Values(batch))...), want
}

// checkKept loads every retained checkpoint, as a restart would, and compares their nodes with the nodes in the store.
func checkKept(t *testing.T, store *memStore, saved []savedMap) {
	t.Helper()
	all := map[NodeID]bool{}
	for _, k := range saved {
		m, err := Load(store, k.root, k.id, WithCacheBytes(0))
		if err != nil {
			t.Fatal(err)
		}
		maps.Copy(all, reachable(t, m))
		got := map[string]string{}
		if err := m.Range(nil, nil, func(key, v []byte) bool {
			got[string(key)] = string(v)
			return true
		}); err != nil {
			t.Fatal(err)
		}
		if !maps.Equal(got, k.want) {
			t.Fatalf("a checkpoint holds %v, want %v", got, k.want)
		}
	}
	for id := range store.nodes {
		if !all[id] {
			t.Fatalf("node %d is stored and of no use to the %d checkpoints", id, len(saved))
		}
	}
}

// An interrupted save must have no effect, so the same map can be saved again with different ids.
func TestSaveFailsAndIsRepeated(t *testing.T) {
	store := newMemStore()
	m, want := Empty(store, WithCacheBytes(0)), map[string]string{}
	rng := rand.New(rand.NewPCG(1, 8))
	for range 50 {
		m, want = randomStep(t, rng, m, want)
	}
	m = store.checkpoint(t, m)
	for range 50 {
		m, want = randomStep(t, rng, m, want)
	}
	m = m.Freeze()
	for fail := 1; ; fail++ {
		n := 0
		out, err := m.Save(store.next+1000*NodeID(fail), func(id NodeID, rec []byte) error {
			if n++; n == fail {
				return errMissing
			}
			store.nodes[id] = rec
			return nil
		})
		if err == nil {
			m.MarkStored()
			again, err := Load(store, m.Root(), out.Root, WithCacheBytes(0))
			if err != nil {
				t.Fatal(err)
			}
			check(t, rng, again, want)
			return
		}
		if !errors.Is(err, errMissing) {
			t.Fatal(err)
		}
		check(t, rng, m, want)
	}
}

// Save caches nodes under their new ids. If the save is abandoned, and a later map reuses those ids, the cache must not
// return the old nodes.
func TestAbandonedSaveLeavesNoNodesInCache(t *testing.T) {
	rng := rand.New(rand.NewPCG(2, 8))
	store := newMemStore()
	m, want := Empty(store), map[string]string{}
	for round := range 20 {
		for range 10 {
			m, want = randomStep(t, rng, m, want)
		}
		m = m.Freeze()
		failAt := store.next + NodeID(round) // in later rounds, Save succeeds but is never confirmed
		if _, err := m.Save(store.next, func(id NodeID, _ []byte) error {
			if id == failAt {
				return errMissing
			}
			return nil
		}); err != nil && !errors.Is(err, errMissing) {
			t.Fatal(err)
		}
		m, want = randomStep(t, rng, m, want)
		check(t, rng, m, want)
		m = store.checkpoint(t, m)
		check(t, rng, m, want)
	}
}

// A checkpoint leaves exactly the current nodes in the cache, even if updates replace some nodes while it is written.
func TestCheckpointCachesCurrentNodes(t *testing.T) {
	rng := rand.New(rand.NewPCG(3, 8))
	store := newMemStore()
	frozen := mustUpdate(t, Empty(store), randomChanges(rng, 500)...).Freeze()
	m := mustUpdate(t, frozen, randomChanges(rng, 10)...)
	if _, err := frozen.Save(1, func(id NodeID, rec []byte) error {
		store.nodes[id] = rec
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	m = mustUpdate(t, m, randomChanges(rng, 10)...)
	frozen.MarkStored()
	current := reachable(t, m)
	for id, rec := range store.nodes {
		if cached := m.tree.cache.get(id); current[id] != bytes.Equal(cached, rec) {
			t.Errorf("node %d: current %t, but %d of its %d bytes are cached", id, current[id], len(cached), len(rec))
		}
	}
	if len(current) == 0 || len(current) == len(store.nodes) {
		t.Errorf("%d of %d nodes are current, want some but not all", len(current), len(store.nodes))
	}
}

func TestFreezePolicy(t *testing.T) {
	m := Empty(nil, WithFreezeRule(func(i Interval) bool { return i.Height%3 == 2 }))
	for i := range 9 {
		m = mustUpdate(t, m, Change{Key: []byte("k"), Value: fmt.Append(nil, i)}).FreezeIfDue(Interval{Height: uint64(i)})
		if m.Frozen() != (i%3 == 2) {
			t.Errorf("after update %d: sealed %t", i+1, m.Frozen())
		}
	}
	m = Empty(nil, WithFreezeBytes(10_000))
	i := 0
	for ; !m.Frozen(); i++ {
		if m.NewBytes() >= 10_000 {
			t.Fatalf("not sealed with %d new bytes", m.NewBytes())
		}
		m = mustUpdate(t, m, Change{Key: fmt.Appendf(nil, "%d", i), Value: make([]byte, 1000)})
	}
	if i < 5 || i > 10 {
		t.Errorf("sealed after %d values of 1000 bytes", i)
	}
	for range 100 { // repeatedly replacing the same node must not use more memory
		m = mustUpdate(t, m, Change{Key: []byte("0"), Value: fmt.Append(nil, i)})
		i++
	}
	if m.NewBytes() > 10_000 {
		t.Errorf("%d new bytes for one path", m.NewBytes())
	}
}

// NewBytes decides when a map is frozen, so it must depend neither on node ids nor on how fast a checkpoint is written.
func TestNewBytesIsIndependentOfTheStore(t *testing.T) {
	newBytes := func(firstID NodeID, stored bool) int64 {
		changes := make([]Change, 1000)
		for i := range changes {
			changes[i] = Change{Key: fmt.Append(nil, i), Value: make([]byte, 2*maxInlineBytes)}
		}
		store := newMemStore()
		m := mustUpdate(t, Empty(store), changes...).Freeze()
		if _, err := m.Save(firstID, func(id NodeID, rec []byte) error {
			store.nodes[id] = rec
			return nil
		}); err != nil {
			t.Fatal(err)
		}
		if stored {
			m.MarkStored()
		}
		return mustUpdate(t, m, Change{Key: []byte("500"), Value: []byte("changed")}).NewBytes()
	}
	if unsaved, young, old := newBytes(1, false), newBytes(1, true), newBytes(1<<40, true); young != unsaved || old != unsaved {
		t.Errorf("new bytes: %d during a checkpoint, %d after it and %d with high ids; want them equal", unsaved, young, old)
	}
}

// UnsavedBytes covers what Save writes, even if frozen maps were skipped or an unfrozen map was saved.
func TestUnsavedBytes(t *testing.T) {
	const valueBytes = 1000
	store := newMemStore()
	m, next := Empty(store), NodeID(1)
	for i := 1; i <= 60; i++ {
		m = mustUpdate(t, m, Change{Key: fmt.Append(nil, i), Value: make([]byte, valueBytes)})
		if i%10 == 0 {
			m = m.Freeze()
		}
		if !slices.Contains([]int{25, 27, 30, 60}, i) {
			continue
		}
		bound, written := m.UnsavedBytes(), 0
		saved, err := m.Save(next, func(id NodeID, rec []byte) error {
			written += len(rec)
			store.nodes[id] = rec
			return nil
		})
		if err != nil || int64(written) > bound || bound > 2*int64(written+10*valueBytes) {
			t.Errorf("after update %d: wrote %d bytes with a bound of %d: %v", i, written, bound, err)
		}
		m.MarkStored()
		if next = saved.Next; m.Frozen() && m.UnsavedBytes() != 0 {
			t.Errorf("after update %d: %d bytes remain unsaved", i, m.UnsavedBytes())
		}
	}
}

// EachNode calls fn with the id of each stored node of the map.
func (m *Map) EachNode(fn func(id NodeID) error) error {
	if m.root == nil {
		return nil
	}
	return m.tree.forEachNode(ref{link: m.root}, 0, fn)
}
