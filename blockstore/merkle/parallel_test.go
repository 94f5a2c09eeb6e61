package merkle

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"reflect"
	"runtime"
	"strings"
	"testing"
)

// A parallel update must produce the same roots, sizes, stored nodes and retired nodes as a serial update.
func TestParallelUpdateMatchesSerial(t *testing.T) {
	run := func(cores int) (log []any) {
		defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(cores))
		rng, store := rand.New(rand.NewPCG(1, 2)), newMemStore()
		m := mustUpdate(t, Empty(store), Change{Key: []byte("a path that must be split")})
		for round := range 24 {
			var changes []Change
			for _, k := range rng.Perm(12 * minForkSize)[:(3+round%10)*minForkSize] {
				changes = append(changes, Change{
					Key: fmt.Appendf(nil, "%c%d", "aabz"[k%4], k/2+k%2*1000), Value: []byte{byte(rng.IntN(2))},
					Delete: rng.IntN(9) < round%10, // every tenth round deletes all of these keys
				})
			}
			parent := m
			if round%3 == 2 {
				parent = m.Freeze()
			}
			m = mustUpdate(t, parent, changes...)
			log = append(log, m.Root(), m.newBytes, m.replacedBytes)
			if round%3 == 2 { // the checkpoint completes after the update has retired some of its nodes
				_, retired := store.save(t, parent)
				log = append(log, retired)
			}
		}
		return append(log, store.nodes)
	}
	want := run(1)
	for i, got := range run(4) {
		if !reflect.DeepEqual(got, want[i]) {
			t.Fatalf("result %d is %v, want %v", i, got, want[i])
		}
	}
}

// leafFaultStore passes the leaves that contain the value "faulty" through fault.
type leafFaultStore struct {
	*memStore
	fault func(stored []byte) []byte
}

func (s leafFaultStore) Node(id NodeID) ([]byte, error) {
	stored, err := s.memStore.Node(id)
	if strings.Contains(string(stored), "faulty") {
		stored = s.fault(stored)
	}
	return stored, err
}

func TestParallelUpdateReportsFaults(t *testing.T) {
	const keys = 8 * minForkSize
	for _, faulty := range [][]int{{0}, {keys - 1}, {keys/2 - 1, keys / 2}} {
		changes := make([]Change, keys)
		for i := range changes {
			changes[i].Key = []byte{byte(i >> 8), byte(i)}
		}
		for _, i := range faulty {
			changes[i].Value = []byte("faulty")
		}
		store := newMemStore()
		root := store.checkpoint(t, mustUpdate(t, Empty(store), changes...)).Root()
		update := func(cores int, fault func([]byte) []byte) (panicked any, err error) {
			defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(cores))
			defer func() { panicked = recover() }()
			m, err := Load(leafFaultStore{store, fault}, root, store.root)
			if err == nil {
				_, err = m.Update(changes)
			}
			return nil, err
		}

		truncate := func(stored []byte) []byte { return stored[:len(stored)-1] }
		_, want := update(1, truncate)
		_, got := update(4, truncate)
		if _, corrupt := errors.AsType[*CorruptionError](got); !corrupt || fmt.Sprint(got) != fmt.Sprint(want) {
			t.Errorf("corrupt leaves %v: %v, want %v", faulty, got, want)
		}
		panicked, err := update(4, func([]byte) []byte { panic("store bug") })
		if !strings.HasPrefix(fmt.Sprint(panicked), "store bug") {
			t.Errorf("panic at leaves %v: recovered %v, error %v", faulty, panicked, err)
		}
	}
}
