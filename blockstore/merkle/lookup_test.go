package merkle

import (
	"bytes"
	"maps"
	"math/rand/v2"
	"reflect"
	"testing"
)

// randomBatch returns up to BatchKeys keys, which may repeat. A few have an invalid size.
func randomBatch(rng *rand.Rand) [][]byte {
	keys := make([][]byte, rng.IntN(BatchKeys+1))
	for i := range keys {
		if keys[i] = randomKey(rng); rng.IntN(50) == 0 {
			keys[i] = make([]byte, rng.IntN(2)*(MaxKeyBytes+1))
		}
	}
	return keys
}

// A batch must agree with a Go map and with single lookups, for any mix of unsaved, cached and uncached nodes, and in
// old versions too. It must never read the store, and must complete exactly the keys that need no such read.
func TestLookupCachedAgainstLookup(t *testing.T) {
	type version struct {
		m    *Map
		want map[string]string
	}
	var complete, incomplete int
	for seed := range uint64(9) {
		rng := rand.New(rand.NewPCG(seed, 13))
		store := newMemStore()
		cache := WithCacheBytes([]int64{0, 20000, 1 << 20}[seed%3])
		m, want := Empty(store, cache), map[string]string{}
		var versions []version
		for range 40 {
			versions = append(versions, version{m, maps.Clone(want)})
			for _, v := range []version{versions[len(versions)-1], versions[rng.IntN(len(versions))]} {
				for i, r := range checkBatch(t, store, v.m, randomBatch(rng), v.want) {
					if r.Complete {
						complete++
					} else if incomplete++; !reflect.DeepEqual(r, LookupResult{}) {
						t.Fatalf("seed %d: result %d is incomplete, but not zero: %+v", seed, i, r)
					}
				}
			}
			changes := randomChanges(rng, 1+rng.IntN(80))
			m = mustUpdate(t, m, changes...)
			for _, c := range changes {
				if want[string(c.Key)] = string(c.Value); c.Delete {
					delete(want, string(c.Key))
				}
			}
			if rng.IntN(3) > 0 {
				continue
			}
			if m = store.checkpoint(t, m); rng.IntN(2) == 0 { // a restart
				var err error
				if m, err = Load(store, m.Root(), store.root, cache); err != nil {
					t.Fatal(err)
				}
			}
		}
		check(t, rng, m, want)
	}
	if min(complete, incomplete) < 1000 {
		t.Errorf("only %d complete and %d incomplete results were checked", complete, incomplete)
	}
}

// checkBatch looks up keys in one batch, and compares the results with single lookups and with want.
func checkBatch(t *testing.T, store *memStore, m *Map, keys [][]byte, want map[string]string) []LookupResult {
	t.Helper()
	results := make([]LookupResult, len(keys))
	store.reads = 0
	if m.LookupCached(keys, results); store.reads > 0 {
		t.Fatalf("a batch read %d nodes from the store", store.reads)
	}
	// While the store is unreadable, a lookup succeeds only from memory, and does not change what is cached.
	nodes := store.nodes
	store.nodes = nil
	for i, key := range keys {
		if single, err := m.Lookup(key); !reflect.DeepEqual(results[i], single) {
			t.Fatalf("key %x: %+v in a batch, but %+v alone (%v)", key, results[i], single, err)
		}
	}
	store.nodes = nodes
	for i, key := range keys {
		r, err := results[i], error(nil)
		if !r.Complete {
			r, err = m.Lookup(key)
		}
		if value, found := want[string(key)]; err != nil || r.Found != found || string(r.Value) != value {
			t.Fatalf("key %x: %+v, %v; want %x, %t", key, r, err, value, found)
		}
	}
	return results
}

// One update with many changes replaces several children of a node at once, and searches for its nodes in batches. It
// must produce the same stored nodes as a sequence of updates with one change each. The batches must not read from the
// store, so an update without a cache reads only the nodes that it replaces, and each of them once.
func TestLargeUpdateAgainstSingleUpdates(t *testing.T) {
	for seed := range uint64(4) {
		rng := rand.New(rand.NewPCG(seed, 17))
		largeStore, singleStore := newMemStore(), newMemStore()
		large, single := Empty(largeStore, WithCacheBytes(0)), Empty(singleStore)
		for round := range 20 {
			changes := randomChanges(rng, 200)
			for i := range changes { // a deletion could rebuild a node that a later change restores
				changes[i].Delete, changes[i].Value = false, append(changes[i].Value, byte(round))
			}
			before := large
			largeStore.reads = 0
			large = mustUpdate(t, large, changes...)
			replaced := 0
			if large.retired != before.retired {
				replaced = len(large.retired.ids)
			}
			if largeStore.reads != replaced {
				t.Fatalf("seed %d, round %d: read %d nodes to replace %d", seed, round, largeStore.reads, replaced)
			}
			for _, c := range changes {
				single = mustUpdate(t, single, c)
			}
			if rng.IntN(2) == 0 {
				continue
			}
			large, single = largeStore.checkpoint(t, large), singleStore.checkpoint(t, single)
			if !maps.EqualFunc(largeStore.nodes, singleStore.nodes, bytes.Equal) {
				t.Fatalf("seed %d, round %d: the stored nodes differ", seed, round)
			}
		}
	}
}
