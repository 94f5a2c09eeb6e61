package repair

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/merkle"
	"github.com/baton-ha/baton/blockstore/storetest"
)

// saveEntries saves a checkpoint in which the first count keys have 1 KiB of the given byte as their value.
func saveEntries(t *testing.T, s *blockstore.Store, m *merkle.Map, count int, value byte) *merkle.Map {
	t.Helper()
	changes := make([]merkle.Change, count)
	for i := range changes {
		changes[i] = merkle.Change{Key: fmt.Append(nil, i), Value: bytes.Repeat([]byte{value}, 1024)}
	}
	m, err := m.Update(changes)
	if tip, hash := s.Tip(); err == nil {
		m = m.Freeze()
		_, err = s.SaveState(t.Context(), m, tip, hash)
	}
	if err != nil {
		t.Fatal(err)
	}
	return m
}

func scanLatestState(s *blockstore.Store) error {
	cp, _ := s.Checkpoint()
	return s.ScanState(cp, func(int) error { return nil })
}

// A scan accepts an intact state at every stage of pruning, even if its own checkpoint is pruned while it pauses.
func TestScanStateDuringCheckpoints(t *testing.T) {
	s := storetest.Open(t, vfs.NewMem())
	storetest.WriteChain(t, s, storetest.Chain(1))
	m := merkle.Empty(s)
	for i, count := range []int{0, 600, 300, 7} {
		m = saveEntries(t, s, m, count, byte(i))
		if err := scanLatestState(s); err != nil {
			t.Fatalf("checkpoint %d: %v", i, err)
		}
	}
	cp, _ := s.Checkpoint()
	if err := s.ScanState(cp, func(int) error { return context.Canceled }); !errors.Is(err, context.Canceled) {
		t.Errorf("an interrupted scan returned %v", err)
	}
	pauses := byte(0)
	err := s.ScanState(cp, func(int) (err error) {
		pauses++
		m = saveEntries(t, s, m, 600, 100+pauses)
		for more := true; more && err == nil; {
			more, err = s.PruneState(1, 1)
			err = errors.Join(err, scanLatestState(s))
		}
		return err
	})
	if err != nil || pauses < 3 {
		t.Errorf("after %d pauses: %v", pauses, err)
	}
}

// Whichever node is changed or lost, a scan never accepts a state that the tree walk rejects.
func TestScanStateFindsCorruption(t *testing.T) {
	disk := vfs.NewCrashableMem()
	s := storetest.Open(t, disk)
	storetest.WriteChain(t, s, storetest.Chain(1))
	const leaves = 3
	saveEntries(t, s, saveEntries(t, s, merkle.Empty(s), leaves, 'a'), 1, 'b')
	cp, _ := s.Checkpoint()
	if err := s.Close(); err != nil { // otherwise the journal would restore the edited nodes
		t.Fatal(err)
	}
	s = storetest.Open(t, disk.CrashClone(vfs.CrashCloneCfg{}))
	found := 0
	for id := merkle.NodeID(1); id < cp.NextNode; id++ {
		key := binary.BigEndian.AppendUint64([]byte{'n'}, uint64(id))
		rec, err := s.Node(id)
		if err != nil {
			t.Fatal(err)
		}
		rec[len(rec)/2] ^= 1
		for name, edit := range map[string]func(*pebble.DB) error{
			"changed": func(db *pebble.DB) error { return db.Set(key, rec, pebble.Sync) },
			"lost":    func(db *pebble.DB) error { return db.Delete(key, pebble.Sync) },
		} {
			t.Run(fmt.Sprint(name, id), func(t *testing.T) {
				clone := disk.CrashClone(vfs.CrashCloneCfg{})
				storetest.Edit(t, clone, storetest.Dir, edit)
				edited := storetest.Open(t, clone)
				if err := edited.WalkState(cp, nil, func([]byte, int) error { return nil }); err != nil {
					found++
					if scanLatestState(edited) == nil {
						t.Errorf("the scan missed this error: %v", err)
					}
				}
			})
		}
	}
	if want := 2 * (leaves + 1); found != want {
		t.Errorf("%d edits corrupted the state, want %d", found, want)
	}
}
