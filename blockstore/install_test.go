package blockstore

import (
	"context"
	"errors"
	"math/rand/v2"
	"runtime"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/merkle"
)

// queuedInstall is a store that is in the middle of installing a snapshot at block 50. The install has been applied but
// is not yet durable, because the journal's fdatasync is blocked. Before the install, the store contained blocks up to
// height 39 and a checkpoint at height 15.
type queuedInstall struct {
	*Store
	l       *ledger
	mem     *vfs.MemFS
	old     *merkle.Map // state of block 39, not stored yet
	release func()      // unblocks the sync and waits for the install to finish
}

// beginInstall returns a queuedInstall. It also closes the snapshot writer, which is allowed once the install is
// queued.
func beginInstall(t *testing.T, changes ...func(*Options)) *queuedInstall {
	t.Helper()
	l, mem, g := newLedger(t, 50), vfs.NewCrashableMem(), newGates()
	o := testOptions(g.fs(mem))
	for _, change := range changes {
		change(&o)
	}
	close(g.log)
	s, err := Open(o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Close() })
	if err := (&ledger{blocks: l.blocks[:18], states: l.states[:18]}).run(t.Context(), s, func() {}); err != nil {
		t.Fatal(err)
	}
	write(t, s, Batch{
		Append: l.blocks[18:40], Commit: commitTo(l.blocks[39], 1, 18),
		Signed: signed(l.blocks[18:36]...), // the install detaches these blocks, and deletes the unsigned blocks
	})
	cp := mustCheckpoint(t, s)
	m, err := merkle.Load(s, cp.Root, cp.RootNode, merkle.WithCacheBytes(0))
	for h := int(cp.Height) + 1; h <= 39 && err == nil; h++ {
		m, err = m.Update(changesAt(h))
	}
	if err != nil {
		t.Fatal(err)
	}
	tr, err := s.NewSnapshotWriter(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	c := stateCopier{t: tr, from: l.stateAt(t, 50)}
	if _, err := c.subtree(nil, c.from.Root()); err != nil {
		t.Fatal(err)
	}
	b := l.blocks[50]
	j, err := tr.Finish(block.Final{Block: b, Signature: block.Sign(testKey, b.Hash()), CTerm: 7})
	if err != nil {
		t.Fatal(err)
	}
	g.armed.Store(true)
	done := make(chan error, 1)
	s.Enqueue(Batch{Install: j, Synced: new(uint64(7))}, func(err error) { done <- err })
	await(t, g.inMark)
	for applied := false; !applied; runtime.Gosched() { // Pebble applies the install while the journal is blocked
		_, err := get(s.db, "find install", heightKey(spaceBlock, 50))
		applied = err == nil
	}
	tr.Close()
	return &queuedInstall{Store: s, l: l, mem: mem, old: m.Freeze(), release: func() {
		t.Helper()
		g.armed.Store(false)
		close(g.journal)
		if err := <-done; err != nil {
			t.Errorf("install: %v", err)
		}
	}}
}

// backgroundOperations lists the operations that need the maintenance lock, with their expected results after an
// install.
var backgroundOperations = map[string]struct {
	do   func(*queuedInstall) error
	want error
}{
	"checkpoint": {func(s *queuedInstall) error {
		_, err := s.SaveState(context.Background(), s.old, 39, s.l.blocks[39].Hash())
		return err
	}, ErrSuperseded},
	"prune states": {func(s *queuedInstall) error { _, err := s.PruneState(1, 39); return err }, nil},
	"prune blocks": {func(s *queuedInstall) error { _, err := s.PruneBlocks(39); return err }, nil},
	"repair": {func(s *queuedInstall) error {
		b := s.l.blocks[30]
		return s.RepairBlock(block.Final{Block: b, Signature: block.Sign(testKey, b.Hash())}, b.Hash())
	}, ErrPruned},
	"fill in": {func(s *queuedInstall) error {
		b := s.l.blocks[7]
		return s.PrependBlocks([]block.Final{{Block: b, Signature: block.Sign(testKey, b.Hash())}})
	}, ErrNotParent},
	"next transfer": {func(s *queuedInstall) error {
		tr, err := s.NewSnapshotWriter(context.Background())
		if err != nil {
			return err
		}
		defer tr.Close()
		if tr.checkpoint == nil || block.Hash(tr.checkpoint.Root()) != s.l.blocks[50].Header.StateRoot {
			return errors.New("it started with the old state")
		}
		return nil
	}, nil},
}

// From the moment an install is queued until it is durable, no other operation may modify the store, even if the disk
// hangs and the snapshot writer has been closed (R11).
func TestInstallIsExclusive(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	for name, other := range backgroundOperations {
		t.Run(name, func(t *testing.T) {
			s := beginInstall(t)
			if s.maintenance.TryLock() {
				t.Fatal("the store is free while an install is queued")
			}
			result := make(chan error, 1)
			go func() { result <- other.do(s) }()
			s.release()
			if err := <-result; !errors.Is(err, other.want) {
				t.Errorf("returned %v, want %v", err, other.want)
			}
			s.checkInstalled(t)
		})
	}
}

// checkInstalled checks that the installed state is complete, now and after a crash.
func (s *queuedInstall) checkInstalled(t *testing.T) {
	t.Helper()
	s.l.checkInstalledAt(t, s.Store, 50, 7)
	for _, percent := range []int{0, 100}[:effort(2, 2, 1)] {
		disk := s.mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: percent, RNG: rand.New(rand.NewPCG(1, 1))})
		again := mustOpen(t, disk)
		s.l.checkInstalledAt(t, again, 50, 7)
		audit(t, disk, again)
	}
}

// The old blocks are detached or deleted before the install is durable. During that window, readers must report
// them as pruned, not as corrupt or unknown.
func TestReadsDuringInstall(t *testing.T) {
	s := beginInstall(t)
	for _, err := range s.wrongReads() {
		t.Error(err)
	}
	s.release()
	for _, err := range s.wrongReads() {
		t.Error(err)
	}
	s.checkInstalled(t)
}

// wrongReads reads the old chain and returns any unexpected errors.
func (s *queuedInstall) wrongReads() (bad []error) {
	for _, b := range s.l.blocks[1:40] {
		h := b.Header.Height
		_, blockErr := s.Block(h)
		_, finalErr := s.Final(h)
		_, hashErr := s.HashAt(h)
		_, trustErr := s.TrustedHash(h)
		_, checkErr := s.CheckBlock(h, b.Hash(), testSigners)
		for _, err := range []error{blockErr, finalErr, hashErr, trustErr, checkErr} {
			if err != nil && !errors.Is(err, ErrPruned) {
				bad = append(bad, err)
			}
		}
		for _, tx := range b.Txs {
			if _, _, ok, err := s.Lookup(tx.Hash()); err != nil || !ok && s.Base() <= h {
				bad = append(bad, errors.Join(errors.New("a transaction is unknown, and its receipt not pruned"), err))
			}
		}
	}
	return bad
}

// An install can be queued only once, and only while its writer is open. Afterwards the writer rejects further writes.
func TestInstallOnce(t *testing.T) {
	l, s := newLedger(t, 10), mustOpen(t, vfs.NewMem())
	write(t, s, Batch{Append: l.blocks[:1]})
	state := l.stateAt(t, 10)
	for _, queued := range []bool{false, true} {
		tr, err := s.NewSnapshotWriter(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		late := tr.Subtree(nil, state.Root())
		for pos, _, more := late.NextNeeded(); more; pos, _, more = late.NextNeeded() {
			enc, err := state.NodeAt(pos)
			if err == nil {
				err = late.Add(enc)
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		c := stateCopier{t: tr, from: state}
		if _, err := c.subtree(nil, state.Root()); err != nil {
			t.Fatal(err)
		}
		b := l.blocks[10]
		j, err := tr.Finish(block.Final{Block: b, Signature: block.Sign(testKey, b.Hash())})
		if err != nil {
			t.Fatal(err)
		}
		if queued {
			write(t, s, Batch{Install: j})
		}
		tr.Close()
		func() {
			defer func() {
				if recover() == nil {
					t.Errorf("queued before %t: an install whose transfer has ended is queued", queued)
				}
			}()
			s.Enqueue(Batch{Install: j}, nil)
		}()
		if _, err := late.Commit(); !errors.Is(err, errWriterClosed) {
			t.Errorf("queued before %t: a late part is recorded: %v", queued, err)
		}
		if !s.maintenance.TryLock() {
			t.Fatal("the store is not free again")
		}
		s.maintenance.Unlock()
	}
	l.check(t, s)
}
