package blockstore

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/baton-ha/baton/blockstore/merkle"
)

// A NodeReader can read the nodes that existed when it was created, in any order, even if they have since been deleted.
func TestNodeReader(t *testing.T) {
	l := newLedger(t, 30)
	s := mustOpen(t, vfs.NewMem())
	if err := l.run(t.Context(), s, func() {}); err != nil {
		t.Fatal(err)
	}
	c := mustCheckpoint(t, s)
	want := map[merkle.NodeID][]byte{}
	var ids []merkle.NodeID
	for id := merkle.NodeID(1); id < c.NextNode+3; id++ {
		enc, err := s.Node(id)
		if err != nil && !errors.Is(err, ErrNotFound) {
			t.Fatal(err)
		}
		want[id], ids = enc, append(ids, id)
	}
	n := s.NewNodeReader()
	defer func() {
		if err := n.Close(); err != nil {
			t.Error(err)
		}
	}()
	for more := true; more; {
		var err error
		if more, err = s.PruneState(1, c.Height); err != nil {
			t.Fatal(err)
		}
	}
	found := 0
	check := func(id merkle.NodeID) {
		t.Helper()
		enc, err := n.Node(id)
		if !bytes.Equal(enc, want[id]) || (err == nil) != (want[id] != nil) || err != nil &&
			!errors.Is(err, ErrNotFound) {
			t.Fatalf("node %d: %x, %v, want %x", id, enc, err, want[id])
		}
		if enc != nil {
			found++
		}
	}
	for _, id := range ids {
		check(id)
	}
	rng := rand.New(rand.NewPCG(3, 3))
	for range 2000 {
		id := ids[rng.IntN(len(ids))]
		check(id)
		if rng.IntN(2) == 0 && int(id) < len(ids) {
			check(id + 1)
		}
	}
	if found < 100 {
		t.Errorf("%d nodes found", found)
	}
}

// A NodeReader returns nodes of any size, but retains only a bounded number of small nodes.
func TestNodeReaderIsBounded(t *testing.T) {
	s := mustOpen(t, vfs.NewMem())
	const last = 2 * maxCachedRuns * runNodes
	node := func(id merkle.NodeID) []byte {
		if id%1000 == 7 {
			return bytes.Repeat([]byte{byte(id)}, 2*runBytes)
		}
		return []byte{byte(id)}
	}
	w := &backgroundWrite{}
	for id := merkle.NodeID(1); id <= last; id++ {
		w.set = append(w.set, keyValue{seqKey(spaceNode, uint64(id)), node(id)})
	}
	if err := s.writeBackground(w, false); err != nil {
		t.Fatal(err)
	}
	n := s.NewNodeReader()
	for id := merkle.NodeID(last); id > 0; id-- {
		if got, err := n.Node(id); err != nil || !bytes.Equal(got, node(id)) {
			t.Fatalf("node %d: %d bytes, %v", id, len(got), err)
		}
	}
	if len(n.runs) > maxCachedRuns || n.runs[0][7] != nil {
		t.Errorf("%d runs, and %d bytes of a large node", len(n.runs), len(n.runs[0][7]))
	}
	if err := n.Close(); err != nil {
		t.Error(err)
	}
}

// A NodeReader stops reading runs of consecutive nodes if it uses only one node from each run.
func TestNodeReaderWithScatteredNodes(t *testing.T) {
	s := mustOpen(t, vfs.NewMem())
	const last = 2 * maxCachedRuns * runNodes
	w := &backgroundWrite{}
	for id := uint64(1); id <= last; id++ {
		w.set = append(w.set, keyValue{seqKey(spaceNode, id), encodeUint64(id)})
	}
	if err := s.writeBackground(w, false); err != nil {
		t.Fatal(err)
	}
	n := s.NewNodeReader()
	for id := uint64(1); id <= last; id += runNodes {
		if got, err := n.Node(merkle.NodeID(id)); err != nil || !bytes.Equal(got, encodeUint64(id)) {
			t.Fatalf("node %d: %x, %v", id, got, err)
		}
	}
	if n.read > maxCachedRuns*runNodes {
		t.Errorf("%d nodes were read ahead", n.read)
	}
	if err := n.Close(); err != nil {
		t.Error(err)
	}
}

// An open NodeReader must not pin old memtables, because they would take memory away from the block cache.
func TestNodeReaderLeavesTheCache(t *testing.T) {
	s := mustOpen(t, vfs.NewMem())
	const readers = 10
	for id := uint64(1); id <= readers; id++ {
		w := &backgroundWrite{set: []keyValue{{seqKey(spaceNode, id), encodeUint64(id)}}}
		if err := s.writeBackground(w, false); err != nil {
			t.Fatal(err)
		}
		n := s.NewNodeReader()
		defer n.Close() //nolint:errcheck // it cannot fail
		if _, err := n.Node(merkle.NodeID(id)); err != nil {
			t.Fatal(err)
		}
		if err := s.db.Flush(); err != nil {
			t.Fatal(err)
		}
	}
	// Pebble keeps one memtable for reuse, and its background work may hold a few more.
	if held := s.db.Metrics().MemTable.ZombieCount; held >= readers {
		t.Errorf("%d flushed memory tables are still held", held)
	}
}
