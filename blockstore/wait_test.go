package blockstore

import (
	"errors"
	"math/rand/v2"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/baton-ha/baton/blockstore/block"
)

func TestCanWait(t *testing.T) {
	blocks, height, term := chain(1), block.Height(1), uint64(1)
	for _, c := range []struct {
		name  string
		batch Batch
		want  bool
	}{
		{"commit", Batch{Commit: commitTo(blocks[1], 1, 1), NoSync: true}, true},
		{"signature", Batch{Signed: signed(blocks[1]), NoSync: true}, true},
		{"both", Batch{Commit: commitTo(blocks[1], 1, 1), Signed: signed(blocks[1]), NoSync: true}, true},
		{"commit with an fsync", Batch{Commit: commitTo(blocks[1], 1, 1)}, false},
		{"append", Batch{Append: blocks[1:], NoSync: true}, false},
		{"cut", Batch{Cut: &height, NoSync: true}, false},
		{"synced", Batch{Synced: &term, NoSync: true}, false},
		{"election", Batch{Election: []byte("x"), NoSync: true}, false},
		{"nodes", Batch{background: &backgroundWrite{set: []keyValue{{}}}, NoSync: true}, false},
		{"checkpoint", Batch{background: &backgroundWrite{checkpoint: &Checkpoint{}}, NoSync: true}, false},
	} {
		if got := c.batch.canWait(); got != c.want {
			t.Errorf("%s: %v, want %v", c.name, got, c.want)
		}
	}
}

// noTimer prevents waiting batches from being written after maxBatchDelay.
func noTimer(s *Store) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.timerSet = true
}

// Commits and signatures wait for the next batch, and are written in order in the same group as that batch.
func TestCommitWaitsForNextBatch(t *testing.T) {
	s := mustOpen(t, vfs.NewMem())
	blocks := chain(2)
	write(t, s, Batch{Append: blocks[:2]})
	noTimer(s)
	before := s.Stats().Groups
	var order []string
	note := func(what string) func(error) {
		return func(err error) {
			if err != nil {
				t.Errorf("%s: %v", what, err)
			}
			order = append(order, what)
		}
	}
	s.Enqueue(Batch{Commit: commitTo(blocks[1], 1, 1), NoSync: true}, note("commit"))
	s.Enqueue(Batch{Signed: signed(blocks[1]), NoSync: true}, note("signature"))
	if c := s.Committed(); c.Height != 0 {
		t.Errorf("committed %d before the next batch", c.Height)
	}
	write(t, s, Batch{Append: blocks[2:]})
	if got := s.Stats().Groups - before; got != 1 {
		t.Errorf("%d groups, want 1", got)
	}
	if len(order) != 2 || order[0] != "commit" || order[1] != "signature" {
		t.Errorf("answers: %v", order)
	}
	if f, err := s.Final(1); err != nil || f.Block.Hash() != blocks[1].Hash() {
		t.Errorf("final 1: %v", err)
	}
}

// A waiting batch is written after maxBatchDelay if no other batch arrives.
func TestCommitIsWrittenAfterDelay(t *testing.T) {
	s := mustOpen(t, vfs.NewMem())
	blocks := chain(1)
	write(t, s, Batch{Append: blocks})
	for range 2 { // the timer can be used again
		write(t, s, Batch{Commit: commitTo(blocks[1], 1, 1), NoSync: true})
	}
	if c := s.Committed(); c.Height != 1 {
		t.Errorf("committed %d", c.Height)
	}
}

func TestCloseWritesWaitingBatches(t *testing.T) {
	fs := vfs.NewMem()
	s := mustOpen(t, fs)
	blocks := chain(1)
	write(t, s, Batch{Append: blocks})
	noTimer(s)
	response := make(chan error, 1)
	s.Enqueue(Batch{Commit: commitTo(blocks[1], 1, 1), NoSync: true}, func(err error) { response <- err })
	if err := s.Close(); err != nil && !errors.Is(err, ErrClosed) {
		t.Fatal(err)
	}
	if err := <-response; err != nil {
		t.Errorf("commit: %v", err)
	}
	if c := mustOpen(t, fs).Committed(); c.Height != 1 {
		t.Errorf("committed %d after a restart", c.Height)
	}
}

// A group can reach the journal on disk while Pebble is still waiting for a new log file. The group must not be
// acknowledged until Pebble has applied it too, and a crash before then must lose nothing.
func TestPebbleLagsJournal(t *testing.T) {
	mem := vfs.NewCrashableMem()
	var rotates atomic.Bool
	waiting, resume := make(chan struct{}), make(chan struct{})
	o := testOptions(errorfs.Wrap(mem, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if (op.Kind == errorfs.OpCreate || op.Kind == errorfs.OpReuseForWrite) && strings.HasSuffix(op.Path, ".log") &&
			rotates.CompareAndSwap(true, false) {
			close(waiting)
			<-resume
		}
		return nil
	})))
	o.memTableBytes = 256 << 10 // small, so that it fills up quickly
	s, err := Open(o)
	if err != nil {
		t.Fatal(err)
	}
	tip, response := genesis(), make(chan error, 1)
	write(t, s, Batch{Append: []*block.Block{tip}})
	rotates.Store(true)
	for waits := false; !waits; {
		tip = child(tip, "x", 20)
		before := s.journal.written.Load()
		s.Enqueue(Batch{Append: []*block.Block{tip}}, func(err error) { response <- err })
		select {
		case err := <-response:
			if err != nil {
				t.Fatal(err)
			}
		case <-waiting:
			for waits = true; s.journal.written.Load() == before; { // until the fdatasync has returned
				runtime.Gosched()
			}
		}
	}
	if len(response) > 0 {
		t.Error("the group is acknowledged before Pebble has it")
	}
	for _, unsynced := range []int{0, 50, 100} {
		crashed := mustOpen(t,
			mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: unsynced, RNG: rand.New(rand.NewPCG(1, 1))}))
		if h, hash := crashed.Tip(); hash != tip.Hash() || crashed.MissingTail() != nil {
			t.Errorf("with %d %% of what was not synced, the tip is %d, want %d", unsynced, h, tip.Header.Height)
		}
	}
	close(resume)
	if err := errors.Join(<-response, s.Close()); err != nil {
		t.Error(err)
	}
}
