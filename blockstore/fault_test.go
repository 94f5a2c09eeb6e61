package blockstore

import (
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

var errDisk = errors.New("disk failure")

// faultyDisk fails its k-th write operation. If the fault is permanent, all later operations fail too. Otherwise a
// retry would succeed.
type faultyDisk struct {
	mem   *vfs.MemFS
	fs    vfs.FS
	ops   atomic.Int64
	after atomic.Int64 // number of operations after the failure
}

func newFaultyDisk(mem *vfs.MemFS, k int64, stays bool) *faultyDisk {
	d := &faultyDisk{mem: mem}
	d.fs = errorfs.Wrap(d.mem, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if !changesDisk(op) {
			return nil
		}
		n := d.ops.Add(1)
		if n > k {
			d.after.Add(1)
		}
		if n == k || (n > k && stays) {
			return errDisk
		}
		return nil
	}))
	return d
}

// Whichever disk operation fails, Fatal must be called exactly once, nothing further may be acknowledged, and
// everything that was acknowledged must be on disk. The store must not retry, even if the disk would work again.
func TestFault(t *testing.T) {
	want, step := fingerprints(t), effort[int64](1, 7, 7)
	for _, stays := range []bool{false, true} {
		inOpen, inRun := 0, 0
		for k := int64(1); ; k += step {
			d := newFaultyDisk(vfs.NewCrashableMem(), k, stays)
			fatal := make(chan error, 10)
			o := testOptions(d.fs)
			o.Fatal = func(err error) { fatal <- err }
			s, err := Open(o)
			acked := 0
			if err != nil && strings.Contains(err.Error(), "create directory") {
				continue // the fault occurred before there was a store to fail
			}
			if err != nil {
				inOpen++
				if !errors.Is(err, ErrFailed) || !errors.Is(err, errDisk) {
					t.Fatalf("operation %d: Open: %v", k, err)
				}
			} else {
				acked = runWithFault(t, s, k)
				err = s.Close()
				if err == nil && d.ops.Load() < k {
					break // the run has fewer than k operations
				}
				if !errors.Is(err, ErrFailed) || !errors.Is(err, errDisk) {
					t.Fatalf("operation %d: Close: %v", k, err)
				}
				inRun++
			}
			if err := <-fatal; !errors.Is(err, ErrFailed) || !errors.Is(err, errDisk) {
				t.Fatalf("operation %d: Fatal got %v", k, err)
			}
			select {
			case err := <-fatal:
				t.Fatalf("operation %d: Fatal twice, then with %v", k, err)
			default:
			}
			checkAfterFault(t, d, acked, want, k)
		}
		if inOpen == 0 || inRun == 0 {
			t.Errorf("faults while opening %d, while running %d", inOpen, inRun)
		}
	}
}

// runWithFault runs the script and returns the number of acknowledged synced batches.
func runWithFault(t *testing.T, s *Store, k int64) int {
	t.Helper()
	var wg sync.WaitGroup
	acked, failed := 0, false
	for i, b := range script() {
		wg.Add(1)
		s.Enqueue(b, func(err error) {
			defer wg.Done()
			switch {
			case err == nil && failed:
				t.Errorf("operation %d: batch %d acknowledged after the failure", k, i)
			case err == nil && !b.NoSync:
				acked = i + 1
			case err != nil && !errors.Is(err, ErrFailed):
				t.Errorf("operation %d: batch %d: %v", k, i, err)
			}
			failed = failed || err != nil
		})
		if i%3 == 0 {
			wg.Wait()
		}
	}
	wg.Wait()
	return acked
}

func checkAfterFault(t *testing.T, d *faultyDisk, acked int, want []string, k int64) {
	t.Helper()
	s, err := Open(testOptions(d.mem.CrashClone(vfs.CrashCloneCfg{})))
	if err != nil {
		t.Fatalf("operation %d: open afterwards: %v", k, err)
	}
	n := progress(t, s)
	if n < acked {
		t.Errorf("operation %d: %d batches acknowledged, %d there", k, acked, n)
	}
	if got := fingerprint(t, s); got != want[n] {
		t.Errorf("operation %d: not a prefix:\n%s", k, got)
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
}

// A failed sync of either the log or the journal is permanent, even if the disk recovers immediately (R24).
func TestFailedSyncIsNotRetried(t *testing.T) {
	t.Run("log", func(t *testing.T) { testFailedSync(t, false) })
	t.Run("journal", func(t *testing.T) { testFailedSync(t, true) })
}

func testFailedSync(t *testing.T, ofMark bool) {
	t.Helper()
	mem := vfs.NewCrashableMem()
	var armed atomic.Bool
	var later atomic.Int64
	fs := errorfs.Wrap(mem, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if (mem.PathBase(op.Path) == journalName) != ofMark {
			return nil // the files are synced concurrently, so one sync may run while the other fails
		}
		isSync := op.Kind == errorfs.OpFileSync || op.Kind == errorfs.OpFileSyncData
		if isSync && armed.Swap(false) {
			later.Store(1)
			return errDisk
		}
		if changesDisk(op) && later.Load() > 0 {
			later.Add(1)
		}
		return nil
	}))
	fatal := make(chan error, 10)
	o := testOptions(fs)
	o.walSyncDelay = time.Hour
	o.Fatal = func(err error) { fatal <- err }
	s, err := Open(o)
	if err != nil {
		t.Fatal(err)
	}
	blocks := chain(3)
	write(t, s, Batch{Append: blocks[:2]})
	armed.Store(true)
	responses := make(chan error, 2)
	if ofMark {
		s.Enqueue(Batch{Append: blocks[2:3]}, func(err error) { responses <- err })
		if err := <-responses; !errors.Is(err, ErrFailed) {
			t.Fatalf("failed sync answered %v", err)
		}
	} else {
		s.wal.syncNow()
	}
	if err := <-fatal; !errors.Is(err, errDisk) {
		t.Fatalf("Fatal got %v", err)
	}
	s.Enqueue(Batch{Append: blocks[2:3]}, func(err error) { responses <- err })
	if err := <-responses; !errors.Is(err, ErrFailed) {
		t.Fatalf("later batch answered %v", err)
	}
	if n := later.Load(); n != 1 {
		t.Errorf("%d operations reached the disk after the failed sync", n-1)
	}
	// Failed batches are not visible, and reads still work.
	if h, _ := s.Tip(); h != 1 {
		t.Errorf("tip %d", h)
	}
	if _, err := s.Final(2); !errors.Is(err, ErrNotFinal) {
		t.Errorf("Final(2): %v", err)
	}
	if b, err := s.Block(1); err != nil || b.Hash() != blocks[1].Hash() {
		t.Errorf("Block(1): %v", err)
	}
	if err := s.Close(); !errors.Is(err, ErrFailed) {
		t.Errorf("Close: %v", err)
	}
	if _, err := Open(testOptions(fs)); !errors.Is(err, ErrInUse) {
		t.Errorf("a failed store let go of its directory: %v", err)
	}
	// The acknowledged data survives, although the log lost it.
	crashed := mustOpen(t, mem.CrashClone(vfs.CrashCloneCfg{}))
	if h, hash := crashed.Tip(); h != 1 || hash != blocks[1].Hash() {
		t.Errorf("after a crash: tip %d", h)
	}
}

// If the directory cannot be created or locked, Open returns an error and Fatal is not called.
func TestOpenRefused(t *testing.T) {
	for _, kind := range []errorfs.OpKind{errorfs.OpMkdirAll, errorfs.OpLock, errorfs.OpStat} {
		fs := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
			if op.Kind == kind {
				return errDisk
			}
			return nil
		}))
		o := testOptions(fs)
		o.Fatal = func(err error) { t.Errorf("Fatal: %v", err) }
		s, err := Open(o)
		if err == nil {
			if kind != errorfs.OpStat {
				t.Errorf("kind %v: no error", kind)
			}
			if err := s.Close(); err != nil {
				t.Error(err)
			}
		}
	}
}

// All batches that arrive during a slow fsync must share the next fsync.
func TestGroupCommit(t *testing.T) {
	mem := vfs.NewMem()
	var slow atomic.Bool
	entered, release := make(chan struct{}), make(chan struct{})
	fs := errorfs.Wrap(mem, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if (op.Kind == errorfs.OpFileSync || op.Kind == errorfs.OpFileSyncData) && slow.Swap(false) {
			close(entered)
			<-release
		}
		return nil
	}))
	s := mustOpen(t, fs)
	blocks := chain(100)
	write(t, s, Batch{Append: blocks[:1]})
	before := s.Stats()
	slow.Store(true)
	var wg sync.WaitGroup
	enqueue := func(i int) {
		wg.Add(1)
		s.Enqueue(Batch{Append: blocks[i : i+1]}, func(err error) {
			defer wg.Done()
			if err != nil {
				t.Error(err)
			}
		})
	}
	enqueue(1)
	select {
	case <-entered:
	case <-time.After(time.Minute):
		t.Fatal("no sync")
	}
	for i := 2; i <= 100; i++ {
		enqueue(i)
	}
	if h, _ := s.Tip(); h != 0 {
		t.Errorf("tip %d is shown before it is synced", h)
	}
	close(release)
	wg.Wait()
	after := s.Stats()
	if n := after.Syncs - before.Syncs; n != 2 {
		t.Errorf("%d syncs for 100 batches, want 2", n)
	}
	if n := after.Batches - before.Batches; n != 100 {
		t.Errorf("%d batches counted", n)
	}
}
