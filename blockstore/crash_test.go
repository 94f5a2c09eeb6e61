package blockstore

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/baton-ha/baton/blockstore/block"
)

// changesDisk reports whether op is one of the operations at which the tests inject a crash or fault.
func changesDisk(op errorfs.Op) bool {
	switch op.Kind {
	case errorfs.OpCreate, errorfs.OpLink, errorfs.OpRename, errorfs.OpReuseForWrite, errorfs.OpFileWrite,
		errorfs.OpFileWriteAt, errorfs.OpFileSync, errorfs.OpFileSyncData, errorfs.OpFileSyncTo, errorfs.OpFileClose:
		return true
	default:
		return false
	}
}

// progress returns how many batches of the script s contains. The script records that number in the election state.
func progress(t *testing.T, s *Store) int {
	t.Helper()
	if s.Election() == nil {
		return 0
	}
	n, err := strconv.Atoi(string(s.Election()))
	if err != nil {
		t.Fatal(err)
	}
	return n
}

// crashKind describes the unsynced data that survives a crash.
type crashKind struct {
	name string
	// journalPercent is the percentage of the journal's unsynced 512-byte sectors that survive. otherPercent is the
	// percentage of unsynced pages and directory entries that survive for all other files.
	journalPercent, otherPercent int
	// walDelay is how long syncs of Pebble's log are deferred. One hour effectively means never.
	walDelay time.Duration
	// mirrorBytes is the size of each journal mirror, or 0 for the tests' default. A small mirror holds only a few
	// write groups, and cannot hold a large group at all.
	mirrorBytes int
}

const smallRing = maxRecordShare * pageBytes

var crashKinds = []crashKind{
	{name: "nothing", walDelay: time.Hour},
	{name: "half", journalPercent: 50, otherPercent: 50, walDelay: time.Hour},
	{name: "all", journalPercent: 100, otherPercent: 100, walDelay: time.Hour},
	{name: "journal", journalPercent: 100, walDelay: time.Hour},
	{name: "log", otherPercent: 100, walDelay: time.Hour},
	{name: "torn journal", journalPercent: 50, walDelay: time.Hour},
	{name: "log, torn journal", journalPercent: 50, otherPercent: 100, walDelay: time.Hour},
	{name: "nothing, log synced", walDelay: time.Microsecond},
	{name: "half, log synced", journalPercent: 50, otherPercent: 50, walDelay: time.Microsecond},
	{name: "nothing, small ring", walDelay: time.Hour, mirrorBytes: smallRing},
	{name: "torn journal, small ring", journalPercent: 50, walDelay: time.Hour, mirrorBytes: smallRing},
	{name: "half, small ring", journalPercent: 50, otherPercent: 50, walDelay: time.Hour, mirrorBytes: smallRing},
}

// This test simulates a crash by cloning the disk just before its k-th operation, keeping none, some or all of the
// unsynced data. The clone must be consistent, and must contain a prefix of the script that includes every acknowledged
// synced batch. Everything that is visible after reopening the store must survive a second crash. Finally, the rest of
// the script runs on the clone.
func TestCrash(t *testing.T) {
	want, step := fingerprints(t), effort[int64](1, 7, 31)
	for i, kind := range crashKinds {
		t.Run("unsynced="+kind.name, func(t *testing.T) {
			seen := map[int]bool{}
			for k := 1 + int64(i)*step/int64(len(crashKinds)); ; k += step { // each kind starts at a different offset
				crashed, acked := crashAt(t, k, kind)
				if crashed == nil {
					break
				}
				checkReader(t, crashed, k)
				seen[checkCrashed(t, crashed, acked, want, k)] = true
			}
			if step == 1 && len(seen) < 5 { // the script waits for six syncs
				t.Errorf("crashes left only these numbers of batches: %v", seen)
			}
		})
	}
}

// checkReader checks that a Reader sees the same data in a crashed directory as Open sees in a copy of it.
func checkReader(t *testing.T, crashed *vfs.MemFS, k int64) {
	t.Helper()
	s, err := Open(testOptions(crashed.CrashClone(vfs.CrashCloneCfg{
		UnsyncedDataPercent: 100, RNG: rand.New(rand.NewPCG(1, 1)),
	})))
	if err != nil {
		t.Fatal(err)
	}
	want := s.summary.Load()
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	if !want.hasGenesis {
		return
	}
	r, err := OpenReader(crashed, testDir)
	if err != nil {
		t.Fatal(err)
	}
	_, err = r.Block(want.position.height)
	if got := r.state; err != nil || got.position != want.position || got.commit != want.commit ||
		got.signer != want.signer || !bytes.Equal(got.election, want.election) {
		t.Errorf("crash at %d: the reader has %+v, the store %+v: %v", k, got, want, err)
	}
	if err := r.Close(); err != nil {
		t.Fatal(err)
	}
}

// crash returns the disk as it would be if the machine crashed now.
func (c crashKind) crash(t *testing.T, mem *vfs.MemFS, seed int64) *vfs.MemFS {
	t.Helper()
	all := vfs.CrashCloneCfg{UnsyncedDataPercent: 100, RNG: rand.New(rand.NewPCG(1, 1))}
	rng := rand.New(rand.NewPCG(uint64(seed), uint64(c.otherPercent)))
	for { // Pebble is still writing, so retry until all clones reflect the same instant
		synced, written := mem.CrashClone(vfs.CrashCloneCfg{}), mem.CrashClone(all)
		left := mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: c.otherPercent, RNG: rng})
		if !sameFiles(t, synced, mem.CrashClone(vfs.CrashCloneCfg{})) || !sameFiles(t, written, mem.CrashClone(all)) {
			continue
		}
		for _, disk := range []*vfs.MemFS{synced, written, left} {
			if _, err := disk.Stat(disk.PathJoin(testDir, journalName)); err != nil {
				return left // the file is being created
			}
		}
		writeFile(t, left, journalName, torn(readFile(t, synced, journalName), readFile(t, written, journalName),
			c.journalPercent, rng))
		return left
	}
}

// torn simulates a torn write. It returns the file's contents with only the given percentage of the changed sectors
// written.
func torn(before, after []byte, percent int, rng *rand.Rand) []byte {
	const sector = 512
	out := slices.Clone(after)
	for at := 0; at < len(out); at += sector {
		if rng.IntN(100) >= percent {
			clear(out[at:min(at+sector, len(out))])
			copy(out[at:min(at+sector, len(out))], before[min(at, len(before)):])
		}
	}
	return out
}

func sameFiles(t *testing.T, a, b *vfs.MemFS) bool {
	t.Helper()
	if _, err := a.Stat(testDir); err != nil {
		return true
	}
	names := files(t, a)
	if !slices.Equal(names, files(t, b)) {
		return false
	}
	for _, name := range names {
		if info, err := a.Stat(a.PathJoin(testDir, name)); err == nil && !info.IsDir() &&
			!bytes.Equal(readFile(t, a, name), readFile(t, b, name)) {
			return false
		}
	}
	return true
}

// crashAt runs the script, a few batches at a time. It returns a clone of the disk from just before its k-th operation,
// and the number of batches acknowledged by then. It returns nil if the run has fewer than k operations.
func crashAt(t *testing.T, k int64, kind crashKind) (*vfs.MemFS, int) {
	t.Helper()
	mem := vfs.NewCrashableMem()
	var ops atomic.Int64
	var acked, ackedAtCrash atomic.Int64
	var crashed *vfs.MemFS
	fs := errorfs.Wrap(mem, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if changesDisk(op) && ops.Add(1) == k {
			ackedAtCrash.Store(acked.Load())
			crashed = kind.crash(t, mem, k)
		}
		return nil
	}))
	o := testOptions(fs)
	o.walSyncDelay = kind.walDelay
	if kind.mirrorBytes != 0 {
		o.MirrorBytes = kind.mirrorBytes
	}
	s, err := Open(o)
	if err != nil {
		t.Fatal(err)
	}
	batches := script()
	for i := 0; i < len(batches); {
		var wg sync.WaitGroup
		for range 1 + i%4 {
			if i == len(batches) {
				break
			}
			b, number := batches[i], i+1
			wg.Add(1)
			s.Enqueue(b, func(err error) {
				defer wg.Done()
				if err != nil {
					t.Errorf("batch %d: %v", number, err)
				}
				if !b.NoSync {
					acked.Store(int64(number))
				}
			})
			i++
		}
		wg.Wait()
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	return crashed, int(ackedAtCrash.Load())
}

func checkCrashed(t *testing.T, disk *vfs.MemFS, acked int, want []string, k int64) int {
	t.Helper()
	s, err := Open(testOptions(disk))
	if err != nil {
		t.Fatalf("crash before operation %d: %v", k, err)
	}
	n := progress(t, s)
	if n < acked {
		t.Errorf("crash before operation %d: %d batches acknowledged, %d there", k, acked, n)
	}
	if got := fingerprint(t, s); got != want[n] {
		t.Fatalf("crash before operation %d: not a prefix:\n%swant\n%s", k, got, want[n])
	}
	again := disk.CrashClone(vfs.CrashCloneCfg{}) // removes everything that Open did not sync
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	s, err = Open(testOptions(again))
	if err != nil {
		t.Fatalf("second crash after operation %d: %v", k, err)
	}
	if got := fingerprint(t, s); got != want[n] {
		t.Fatalf("second crash after operation %d: data that Open had shown is lost:\n%swant\n%s", k, got, want[n])
	}
	write(t, s, script()[n:]...)
	if got := fingerprint(t, s); got != want[len(want)-1] {
		t.Fatalf("crash before operation %d: cannot continue:\n%s", k, got)
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	if n == 0 {
		return n
	}
	rep, err := VerifyDir(again, testDir, testSigners, genesis().Hash(), nil)
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range rep.Problems {
		if rep.Checkpoint == nil || !isStateProblem(p) { // the script has no real state nodes
			t.Errorf("crash before operation %d: %v", k, p)
		}
	}
	return n
}

// After a crash while a data directory is being created, the directory must open no matter which of its entries
// survived. This is why failStopFS.Create syncs the directory.
func TestCrashWhileCreating(t *testing.T) {
	seeds := []uint64{5, 4, 3, 2, 1, 0} // the first seed fails without that sync
	for _, seed := range seeds[:effort(6, 6, 1)] {
		var clones []*vfs.MemFS
		mem := vfs.NewCrashableMem()
		rng := rand.New(rand.NewPCG(seed, 1))
		var mu sync.Mutex
		fs := errorfs.Wrap(mem, errorfs.InjectorFunc(func(op errorfs.Op) error {
			mu.Lock()
			defer mu.Unlock()
			if changesDisk(op) {
				clones = append(clones, mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 50, RNG: rng}))
			}
			return nil
		}))
		s, err := Open(testOptions(fs))
		if err != nil {
			t.Fatal(err)
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		for k, disk := range clones {
			s, err := Open(testOptions(disk))
			if err != nil {
				t.Fatalf("seed %d, crash before operation %d: %v", seed, k+1, err)
			}
			if err := s.Close(); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// Pebble writes a group of large blocks directly to a table. Such a group must survive a crash like any other.
func TestCrashAfterLargeGroup(t *testing.T) {
	mem := vfs.NewCrashableMem()
	o := testOptions(mem)
	o.memTableBytes = 1 << 20 // the group exceeds half of the memtable
	s := mustOpenWith(t, o)
	parent := genesis()
	write(t, s, Batch{Append: []*block.Block{parent}})
	var batch Batch
	for i := range 3 {
		h := parent.Header
		h.Parent, h.Height = parent.Hash(), h.Height+1
		var txs []*block.Tx
		for j := range 6 {
			payload := incompressible(64<<10, 6*i+j)
			txs = append(txs, block.SignTx(testKey, payload))
		}
		parent = block.New(h, txs)
		batch.Append = append(batch.Append, parent)
	}
	write(t, s, batch)
	crashed := mustOpen(t, mem.CrashClone(vfs.CrashCloneCfg{}))
	if h, hash := crashed.Tip(); h != 3 || hash != parent.Hash() {
		t.Fatalf("tip %d %s", h, hash)
	}
	for h := range block.Height(4) {
		if _, err := crashed.Block(h); err != nil {
			t.Error(err)
		}
	}
}

// An empty synced batch acts as a barrier: it makes all earlier NoSync batches durable.
func TestBarrier(t *testing.T) {
	mem := vfs.NewCrashableMem()
	s := mustOpen(t, mem)
	write(t, s, Batch{Append: chain(1), NoSync: true})
	lost := mustOpen(t, mem.CrashClone(vfs.CrashCloneCfg{}))
	if _, tip := lost.Tip(); !tip.IsZero() {
		t.Error("a batch without sync was synced")
	}
	write(t, s, Batch{})
	kept := mustOpen(t, mem.CrashClone(vfs.CrashCloneCfg{}))
	if h, _ := kept.Tip(); h != 1 {
		t.Errorf("tip %d after a barrier and a crash", h)
	}
}
