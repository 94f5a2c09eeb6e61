package blockstore

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/merkle"
)

// stateAt returns the ledger's state after block h, in memory.
func (l *ledger) stateAt(tb testing.TB, h int) *merkle.Map {
	tb.Helper()
	m := merkle.Empty(nil)
	for i := range h + 1 {
		var err error
		if m, err = m.Update(changesAt(i)); err != nil {
			tb.Fatal(err)
		}
	}
	if block.Hash(m.Root()) != l.blocks[h].Header.StateRoot {
		tb.Fatalf("state %d has root %x", h, m.Root())
	}
	return m
}

// stateCopier copies an in-memory state into a snapshot writer, using separate subtrees for the first two levels.
type stateCopier struct {
	t      *SnapshotWriter
	from   *merkle.Map
	copied int                   // number of nodes copied so far
	stop   func(pos []byte) bool // reports whether to stop before the subtree at pos; may be nil
}

var errStopped = errors.New("stopped")

func (c *stateCopier) subtree(pos []byte, hash merkle.Hash) (merkle.NodeID, error) {
	if id, ok, err := c.t.Find(pos, hash); ok || err != nil {
		return id, err
	}
	if c.stop != nil && c.stop(pos) {
		return 0, errStopped
	}
	split := len(pos) < 17 // all keys share their first 15 nibbles
	p := c.t.Subtree(pos, hash)
	for {
		pos, hash, ok := p.NextNeeded()
		if !ok {
			return p.Commit()
		}
		if p.next > 0 || len(p.open) > 0 {
			id, have, err := c.t.Find(pos, hash)
			if split && !have && err == nil {
				id, err = c.subtree(pos, hash)
				have = true
			}
			if err != nil {
				return 0, errors.Join(err, p.Abort())
			}
			if have {
				if err := p.Link(id); err != nil {
					return 0, err
				}
				continue
			}
		}
		enc, err := c.from.NodeAt(pos)
		if err != nil {
			return 0, err
		}
		c.copied++
		if err := p.Add(enc); err != nil {
			return 0, err
		}
	}
}

// installAt writes the ledger's state at h and installs it.
func (l *ledger) installAt(tb testing.TB, s *Store, h int, synced uint64, stop func(pos []byte) bool) (copied int,
	err error,
) {
	tb.Helper()
	s.writeChunkBytes = 3000
	tr, err := s.NewSnapshotWriter(context.Background())
	if err != nil {
		return 0, err
	}
	defer tr.Close()
	c := stateCopier{t: tr, from: l.stateAt(tb, h), stop: stop}
	if _, err := c.subtree(nil, c.from.Root()); err != nil {
		return c.copied, err
	}
	b := l.blocks[h]
	j, err := tr.Finish(block.Final{Block: b, Signature: block.Sign(testKey, b.Hash()), CTerm: synced})
	if err != nil {
		return c.copied, err
	}
	done := make(chan error, 1)
	s.Enqueue(Batch{Install: j, Synced: &synced}, func(err error) { done <- err })
	return c.copied, <-done
}

// checkInstalledAt compares a store with the expected result of an install at h.
func (l *ledger) checkInstalledAt(tb testing.TB, s *Store, h int, synced uint64) {
	tb.Helper()
	b := l.blocks[h]
	if m, height, tip := s.Position(); m != synced || height != b.Header.Height || tip != b.Hash() {
		tb.Fatalf("position %d %d %s", m, height, tip)
	}
	if c := s.Committed(); c.Height != b.Header.Height || c.Hash != b.Hash() || c.CTerm != synced {
		tb.Fatalf("commit %+v", c)
	}
	if at, hash := s.SignerRecord(); at != b.Header.Height || hash != b.Hash() {
		tb.Fatalf("signer %d %s", at, hash)
	}
	if f, err := s.Final(b.Header.Height); err != nil || f.CTerm != synced ||
		!block.VerifySignature(testPub(), b.Hash(), f.Signature) {
		tb.Fatalf("final %+v %v", f, err)
	}
	if s.Base() != b.Header.Height {
		tb.Fatalf("base %d", s.Base())
	}
	if g, err := s.Block(0); err != nil || g.Hash() != l.blocks[0].Hash() {
		tb.Fatalf("genesis: %v", err)
	}
	if g, err := s.BlockByHash(l.blocks[0].Hash()); err != nil || g.Header.Height != 0 {
		tb.Fatalf("genesis by hash: %v", err)
	}
	l.check(tb, s)
}

// startOld fills a store with the ledger up to height 15, followed by uncommitted blocks from a fork.
func (l *ledger) startOld(tb testing.TB, s *Store) error {
	tb.Helper()
	if err := (&ledger{blocks: l.blocks[:16], states: l.states[:16]}).run(tb.Context(), s, func() {}); err != nil {
		return err
	}
	if tip, _ := s.Tip(); tip > 15 {
		return nil
	}
	fork := child(l.blocks[15], "fork", 2)
	synced := uint64(2)
	done := make(chan error, 1)
	s.Enqueue(Batch{Append: []*block.Block{fork, child(fork, "fork", 1)}, Synced: &synced}, func(err error) {
		done <- err
	})
	return <-done
}

func TestSnapshotInstall(t *testing.T) {
	l := newLedger(t, 50)
	for _, old := range []bool{false, true} {
		fs := vfs.NewMem()
		s := mustOpen(t, fs)
		all := 0
		if err := l.stateAt(t, 40).Walk(nil, nil, func(_, _ []byte) bool { all++; return true }); err != nil {
			t.Fatal(err)
		}
		if old {
			if err := l.startOld(t, s); err != nil {
				t.Fatal(err)
			}
		} else {
			write(t, s, Batch{Append: l.blocks[:1]})
		}
		copied, err := l.installAt(t, s, 40, 7, nil)
		if err != nil {
			t.Fatal(err)
		}
		if copied > all || !old && copied != all {
			t.Errorf("old %t: %d nodes copied, there are %d", old, copied, all)
		}
		l.checkInstalledAt(t, s, 40, 7)
		rep := audit(t, fs, s)
		if old != (rep.StaleNodes > 0) || rep.Base != 40 {
			t.Errorf("%+v", rep)
		}
		s = mustOpen(t, fs)
		l.checkInstalledAt(t, s, 40, 7)
		if err := l.run(t.Context(), s, func() {}); err != nil { // continues with blocks, checkpoints and pruning
			t.Fatal(err)
		}
		l.check(t, s)
		if rep := audit(t, fs, s); rep.Tip != 50 || rep.Base < 40 {
			t.Errorf("%+v", rep)
		}
	}
}

// A snapshot reuses the nodes of the last checkpoint, so few nodes are written if little has changed.
func TestSnapshotSharesOldState(t *testing.T) {
	var changes []merkle.Change
	for i := range 4000 {
		changes = append(changes, merkle.Change{
			Key:   []byte{byte(i * 7), byte(i >> 4), byte(i)},
			Value: largeValue("balance"),
		})
	}
	m, err := merkle.Empty(nil).Update(changes)
	if err != nil {
		t.Fatal(err)
	}
	s := mustOpen(t, vfs.NewMem())
	blocks := []*block.Block{genesis()}
	write(t, s, Batch{Append: blocks})
	root := func(m *merkle.Map, parent *block.Block) *block.Block {
		h := child(parent, "main", 0).Header
		h.StateRoot = m.Root()
		return block.New(h, nil)
	}
	jump := func(m *merkle.Map) int {
		tr, err := s.NewSnapshotWriter(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		defer tr.Close()
		c := stateCopier{t: tr, from: m}
		if _, err := c.subtree(nil, m.Root()); err != nil {
			t.Fatal(err)
		}
		b := root(m, blocks[len(blocks)-1])
		blocks = append(blocks, b)
		j, err := tr.Finish(block.Final{Block: b, Signature: block.Sign(testKey, b.Hash())})
		if err != nil {
			t.Fatal(err)
		}
		write(t, s, Batch{Install: j})
		return c.copied
	}
	all := jump(m)
	if m, err = m.Update([]merkle.Change{
		{Key: changes[5].Key, Value: largeValue("less")},
		{Key: changes[900].Key, Delete: true},
		{Key: []byte("new"), Value: largeValue("x")},
	}); err != nil {
		t.Fatal(err)
	}
	if some := jump(m); all < 4000 || some > 30 || some < 5 {
		t.Errorf("%d nodes at first, then %d", all, some)
	}
	if same := jump(m); same != 0 {
		t.Errorf("%d nodes of a state that is here", same)
	}
	for more := true; more; {
		if more, err = s.PruneState(1, 3); err != nil {
			t.Fatal(err)
		}
	}
	if n, err := countUpTo(s.db, []byte{spaceNode}, []byte{spaceNode + 1}, 1<<30); err != nil || int(n) > all+1 {
		t.Errorf("%d nodes are left, %v", n, err)
	}
	c := mustCheckpoint(t, s)
	if err := merkle.Check(s, merkle.Hash(c.Root), c.RootNode, 0); err != nil {
		t.Error(err)
	}
}

// A new snapshot writer reuses the subtrees that an interrupted writer recorded, even if it is writing a newer state. A
// checkpoint deletes those subtrees.
func TestSnapshotResumes(t *testing.T) {
	l := newLedger(t, 45)
	for _, end := range []string{"same", "newer", "checkpoint", "rot"} {
		fs := vfs.NewMem()
		s := mustOpen(t, fs)
		write(t, s, Batch{Append: l.blocks[:1]})
		parts := 0
		first, err := l.installAt(t, s, 40, 7, func([]byte) bool { parts++; return parts > 20 })
		if !errors.Is(err, errStopped) || first < 20 {
			t.Fatal(first, err)
		}
		audit(t, fs, s)
		s = mustOpen(t, fs)
		switch end {
		case "same":
			copied, err := l.installAt(t, s, 40, 7, nil)
			if err != nil {
				t.Fatal(err)
			}
			all := 0
			if err := l.stateAt(t, 40).Walk(nil, nil, func(_, _ []byte) bool {
				all++
				return true
			}); err != nil || copied > all-first+5 {
				t.Errorf("%d of %d copied, then %d, %v", first, all, copied, err)
			}
			l.checkInstalledAt(t, s, 40, 7)
		case "newer":
			if _, err := l.installAt(t, s, 45, 8, nil); err != nil {
				t.Fatal(err)
			}
			l.checkInstalledAt(t, s, 45, 8)
		case "rot":
			it, err := s.db.NewIter(nil)
			if err != nil {
				t.Fatal(err)
			}
			corrupted := 0
			for more := it.SeekGE([]byte{spaceNode}); more && it.Key()[0] == spaceNode; more = it.Next() {
				v := bytes.Clone(it.Value())
				v[len(v)/2] ^= 1
				if err := s.db.Set(bytes.Clone(it.Key()), v, nil); err != nil {
					t.Fatal(err)
				}
				corrupted++
			}
			if err := it.Close(); err != nil || corrupted == 0 {
				t.Fatal(corrupted, err)
			}
			if _, err := l.installAt(t, s, 40, 7, nil); err != nil {
				t.Fatal(err)
			}
			l.checkInstalledAt(t, s, 40, 7)
		case "checkpoint":
			if err := (&ledger{blocks: l.blocks[:11], states: l.states[:11]}).run(t.Context(), s,
				func() {}); err != nil {
				t.Fatal(err)
			}
			if n, err := countUpTo(s.db, []byte{spaceSubtree}, []byte{spaceSubtree + 1}, 1); err != nil || n > 0 {
				t.Errorf("%d parts are left, %v", n, err)
			}
			l.check(t, s)
		}
		audit(t, fs, s)
	}
}

// A writer that switches between states replaces some of its subtrees. Finish must refuse a state that links to a
// replaced subtree, and the next writer must fetch that subtree again.
func TestSnapshotLinksToReplacedSubtree(t *testing.T) {
	l := newLedger(t, 45)
	fs := vfs.NewMem()
	s := mustOpen(t, fs)
	write(t, s, Batch{Append: l.blocks[:1]})
	tr, err := s.NewSnapshotWriter(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	first := stateCopier{t: tr, from: l.stateAt(t, 40)}
	if _, err := first.subtree(nil, first.from.Root()); err != nil {
		t.Fatal(err)
	}
	// Copy everything below the root of a later state, which leaves the record of the first root in place.
	second := stateCopier{t: tr, from: l.stateAt(t, 45)}
	enc, err := second.from.NodeAt(nil)
	if err != nil {
		t.Fatal(err)
	}
	root, err := merkle.ReadNode(enc, 0)
	if err != nil {
		t.Fatal(err)
	}
	for _, child := range root.Children {
		if _, err := second.subtree(root.Below(nil, child), child.Hash); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := tr.Finish(block.Final{Block: l.blocks[40]}); !errors.Is(err, errIncomplete) {
		t.Errorf("Finish returned %v, want %v", err, errIncomplete)
	}
	tr.Close()
	if _, err := l.installAt(t, s, 40, 7, nil); err != nil {
		t.Fatal(err)
	}
	l.checkInstalledAt(t, s, 40, 7)
	audit(t, fs, s)
}

// Add must reject every node except the expected one.
func TestSubtreeRefusesWrongNodes(t *testing.T) {
	l := newLedger(t, 10)
	s := mustOpen(t, vfs.NewMem())
	write(t, s, Batch{Append: l.blocks[:1]})
	tr, err := s.NewSnapshotWriter(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer tr.Close()
	m := l.stateAt(t, 10)
	p := tr.Subtree(nil, m.Root())
	rng := rand.New(rand.NewPCG(1, 1))
	for {
		pos, _, ok := p.NextNeeded()
		if !ok {
			break
		}
		enc, err := m.NodeAt(pos)
		if err != nil {
			t.Fatal(err)
		}
		bad := bytes.Clone(enc)
		bad[rng.IntN(len(bad))] ^= 1 << rng.IntN(8)
		for _, wrong := range [][]byte{bad, enc[:len(enc)-1], append(bytes.Clone(enc), 0), nil} {
			if err := p.Add(wrong); !errors.Is(err, ErrWrongNode) {
				t.Fatalf("%x at %x: %v", wrong, pos, err)
			}
		}
		if err := p.Add(enc); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := tr.Finish(block.Final{Block: l.blocks[10]}); !errors.Is(err, errIncomplete) {
		t.Error(err)
	}
	if _, err := p.Commit(); err != nil {
		t.Fatal(err)
	}
	if _, err := tr.Finish(block.Final{Block: l.blocks[10]}); err != nil {
		t.Error(err)
	}
	if err := p.Add(nil); !errors.Is(err, ErrWrongNode) {
		t.Error(err)
	}
}

// runBackground takes a checkpoint, prunes and repairs. It runs concurrently with other operations, so a snapshot may
// be installed first.
func (l *ledger) runBackground(s *Store) error {
	cp, _ := s.Checkpoint()
	m, err := merkle.Load(s, cp.Root, cp.RootNode, merkle.WithCacheBytes(0))
	if err != nil {
		return err
	}
	if _, err := s.SaveState(context.Background(), m.Freeze(), cp.Height, cp.Hash); err != nil &&
		!errors.Is(err, ErrSuperseded) {
		return err
	}
	if _, err := s.PruneBlocks(9); err != nil {
		return err
	}
	b := l.blocks[14]
	if err := s.RepairBlock(block.Final{Block: b, Signature: block.Sign(testKey, b.Hash())}, b.Hash()); err != nil &&
		!errors.Is(err, ErrPruned) {
		return err
	}
	for more := true; more && err == nil; {
		more, err = s.PruneState(1, 15)
	}
	return err
}

// This test simulates a crash by cloning the disk just before its k-th operation. The clone must contain either the
// complete old chain or the complete new chain, and a new writer must be able to resume the snapshot. In every second
// run, checkpoints, pruning and repairs run concurrently with the install.
func TestCrashInSnapshotInstall(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	l, step := newLedger(t, 45), crashStep(t)
	if step > 1 {
		step *= 3
	}
	for _, percent := range []int{0, 50, 100} {
		before, after, early := 0, 0, false
		for k := 1 + int64(percent)/25%step; ; k += step {
			mem := vfs.NewCrashableMem()
			var ops atomic.Int64
			var acked, ackedAtCrash atomic.Bool
			var crashed *vfs.MemFS
			cfg := vfs.CrashCloneCfg{
				UnsyncedDataPercent: percent,
				RNG:                 rand.New(rand.NewPCG(uint64(k), uint64(percent))),
			}
			s, err := Open(testOptions(errorfs.Wrap(mem, errorfs.InjectorFunc(func(op errorfs.Op) error {
				if changesDisk(op) && ops.Add(1) == k {
					ackedAtCrash.Store(acked.Load())
					crashed = mem.CrashClone(cfg)
				}
				return nil
			}))))
			if err != nil {
				t.Fatal(err)
			}
			if err := l.startOld(t, s); err != nil {
				t.Fatal(err)
			}
			tidied := make(chan error, 1)
			if k%2 == 0 {
				go func() { tidied <- l.runBackground(s) }()
			} else {
				tidied <- nil
			}
			if _, err := l.installAt(t, s, 40, 7, nil); err != nil {
				t.Fatal(err)
			}
			acked.Store(true)
			if err := <-tidied; err != nil {
				t.Fatal(err)
			}
			if err := s.Close(); err != nil {
				t.Fatal(err)
			}
			if crashed == nil {
				break
			}
			s = mustOpen(t, crashed)
			switch synced := s.SyncedTerm(); {
			case synced == 7:
				after++
				l.checkInstalledAt(t, s, 40, 7)
			case ackedAtCrash.Load():
				t.Fatalf("operation %d: the install was acknowledged and is lost", k)
			case synced == 2:
				before++
				if tip, _ := s.Tip(); tip != 17 || s.Committed().Height != 15 {
					t.Fatalf("operation %d: tip %d, commit %+v", k, tip, s.Committed())
				}
			default:
				early = true
			}
			audit(t, crashed, s)
			s = mustOpen(t, crashed)
			if s.SyncedTerm() != 7 {
				if err := l.startOld(t, s); err != nil {
					t.Fatal(err)
				}
				if _, err := l.installAt(t, s, 40, 7, nil); err != nil {
					t.Fatalf("operation %d: cannot continue: %v", k, err)
				}
			}
			l.checkInstalledAt(t, s, 40, 7)
			if err := l.run(t.Context(), s, func() {}); err != nil {
				t.Fatalf("operation %d: cannot continue: %v", k, err)
			}
			l.check(t, s)
			audit(t, crashed, s)
		}
		if step == 1 && (before == 0 || after == 0 || !early) {
			t.Errorf("%d%%: %d crashes before the install, %d after it", percent, before, after)
		}
	}
}
