package merkle

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

// delayedStore takes a millisecond for each read.
type delayedStore struct{ NodeStore }

func (s delayedStore) Node(id NodeID) ([]byte, error) {
	<-time.After(time.Millisecond)
	return s.NodeStore.Node(id)
}

func TestMissTimer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := newMemStore()
		var changes []Change
		for i := range 2000 {
			changes = append(changes, Change{Key: fmt.Append(nil, i), Value: make([]byte, 300)})
		}
		root := store.checkpoint(t, mustUpdate(t, Empty(store), changes...)).Root()
		load := func(cacheBytes int64) *Map {
			m, err := Load(delayedStore{store}, root, store.root, WithCacheBytes(cacheBytes), WithFreezeEvery(1, 0))
			if err != nil {
				t.Fatal(err)
			}
			return m
		}
		scan := func(m *Map) {
			if err := m.Range(nil, nil, func(_, _ []byte) bool { return true }); err != nil {
				t.Fatal(err)
			}
		}

		view, timer := load(8 << 20).TimeMisses()
		scan(view)
		if _, got := timer.Stop(view); got != 0 {
			t.Errorf("measured %v for a cold cache that is large enough", got)
		}

		m := load(128 << 10)
		view, timer = m.TimeMisses()
		scan(m)
		if same, got := timer.Stop(view); got != 0 || same != m {
			t.Errorf("measured %v for another reader's scan; returned the original map: %t", got, same == m)
		}

		view, timer = m.TimeMisses()
		started := time.Now()
		scan(view)
		next, got := timer.Stop(mustUpdate(t, view, Change{Key: changes[0].Key, Delete: true}))
		if want := time.Since(started); got != want || got == 0 {
			t.Errorf("measured %v for a full cache, want %v", got, want)
		}
		if next.tree != m.tree || !next.Frozen() {
			t.Error("the updated map is still timed, or has lost its options")
		}
	})
}
