package blockstore

import (
	"errors"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/baton-ha/baton/blockstore/block"
)

// The journal survives the loss of one mirror, because the other mirror contains all the data. Open rewrites both
// mirrors and logs a warning.
func TestMirrorLost(t *testing.T) {
	blocks := chain(5)
	for mirror := range 2 {
		disk := dirAfterKill(t, ackedHistory(blocks)...)
		all := readFile(t, disk, journalName)
		clear(all[mirror*testRing : (mirror+1)*testRing])
		writeFile(t, disk, journalName, all)
		if found, err := scanJournal(disk, testDir); err != nil || len(found.corruption) == 0 {
			t.Errorf("mirror %d: nothing is logged: %v", mirror, err)
		}
		for start := range 2 {
			s := mustOpen(t, disk)
			if _, h, tip := s.Position(); h != 5 || tip != blocks[5].Hash() || s.MissingTail() != nil {
				t.Errorf("mirror %d, start %d: position %d %s", mirror, start, h, tip)
			}
			if err := s.Close(); err != nil {
				t.Fatal(err)
			}
			found, err := scanJournal(disk, testDir)
			if err != nil || len(found.corruption) > 0 {
				t.Errorf("mirror %d was not written again: %v %v", mirror, err, found.corruption)
			}
		}
	}
}

// Open must refuse directories that may have lost acknowledged data, and its error must tell the operator what to do.
func TestOpenRefusesMismatch(t *testing.T) {
	blocks := chain(5)
	stranger := dirAfterKill(t, ackedHistory(blocks)...)
	for name, c := range map[string]struct {
		corrupt func(disk *vfs.MemFS)
		want    string
	}{
		"both mirrors unreadable": {func(disk *vfs.MemFS) {
			writeFile(t, disk, journalName, make([]byte, 2*testRing))
		}, "no readable record"},
		"journal missing": {func(disk *vfs.MemFS) { remove(t, disk, journalName) }, "the file is missing"},
		"journal truncated": {func(disk *vfs.MemFS) {
			writeFile(t, disk, journalName, make([]byte, 100))
		}, "no readable record"},
		"journal of another directory": {func(disk *vfs.MemFS) {
			writeFile(t, disk, journalName, readFile(t, stranger, journalName))
		}, "this is directory"},
		"one mirror of another directory": {func(disk *vfs.MemFS) {
			mine, other := readFile(t, disk, journalName), readFile(t, stranger, journalName)
			writeFile(t, disk, journalName, append(mine[:testRing:testRing], other[testRing:]...))
		}, "this is directory"},
		"blocks wiped": {func(disk *vfs.MemFS) {
			for _, name := range files(t, disk) {
				if name != journalName {
					remove(t, disk, name)
				}
			}
		}, "the database is empty"},
	} {
		t.Run(name, func(t *testing.T) {
			disk := stranger.CrashClone(vfs.CrashCloneCfg{})
			if strings.Contains(name, "another") {
				disk = dirAfterKill(t, ackedHistory(blocks)...)
			}
			c.corrupt(disk)
			refused(t, disk, c.want)
		})
	}
}

// Open must detect a stale copy of either the journal or the database, unless the journal contains all the groups that
// the database is missing.
func TestOpenRefusesOldCopy(t *testing.T) {
	blocks := chain(2*testRing/pageBytes + 8)
	mem := vfs.NewCrashableMem()
	s := mustOpen(t, mem)
	for _, b := range ackedHistory(blocks) {
		write(t, s, b)
	}
	s.wal.sync()
	old := mem.CrashClone(vfs.CrashCloneCfg{})
	now := func() *vfs.MemFS {
		s.wal.sync()
		return mem.CrashClone(vfs.CrashCloneCfg{})
	}
	for i, b := range blocks[6:] {
		write(t, s, Batch{Append: []*block.Block{b}})
		if i == 2 {
			disk := old.CrashClone(vfs.CrashCloneCfg{})
			writeFile(t, disk, journalName, readFile(t, now(), journalName))
			if h, _ := mustOpen(t, disk).Tip(); h != b.Header.Height {
				t.Errorf("an old database was not completed from the journal: tip %d", h)
			}
		}
	}
	disk := now()
	writeFile(t, disk, journalName, readFile(t, old, journalName))
	refused(t, disk, "journal previously contained")
	writeFile(t, old, journalName, readFile(t, now(), journalName))
	refused(t, old, "synced to both are missing")
}

func refused(t *testing.T, disk *vfs.MemFS, want string) {
	t.Helper()
	_, err := Open(testOptions(disk))
	var corruption *CorruptionError
	if !errors.As(err, &corruption) || !strings.Contains(err.Error(), want) ||
		!strings.Contains(err.Error(), ReinitHint) {
		t.Errorf("Open: %v, want %q", err, want)
	}
	rep, err := VerifyDir(disk, testDir, nil, block.Hash{}, nil)
	if err == nil && rep.OK() {
		t.Error("VerifyDir finds nothing wrong")
	}
}

func remove(t *testing.T, disk *vfs.MemFS, name string) {
	t.Helper()
	if err := disk.RemoveAll(disk.PathJoin(testDir, name)); err != nil {
		t.Fatal(err)
	}
}

// gates blocks syncs of the log and of the journal until the corresponding channel is closed.
type gates struct {
	armed         atomic.Bool
	inLog, inMark chan struct{}
	log, journal  chan struct{}
}

func (g *gates) fs(mem *vfs.MemFS) vfs.FS {
	return errorfs.Wrap(mem, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if !g.armed.Load() || op.Kind != errorfs.OpFileSync && op.Kind != errorfs.OpFileSyncData {
			return nil
		}
		switch name := mem.PathBase(op.Path); {
		case name == journalName:
			signal(g.inMark)
			<-g.journal
		case strings.HasSuffix(name, ".log"):
			signal(g.inLog)
			<-g.log
		}
		return nil
	}))
}

func newGates() *gates {
	return &gates{
		inLog: make(chan struct{}, 1), inMark: make(chan struct{}, 1), log: make(chan struct{}),
		journal: make(chan struct{}),
	}
}

// If a write group fits into a journal record, its acknowledgement waits only for the journal. Otherwise the log is
// synced first.
func TestSyncOrder(t *testing.T) {
	for _, large := range []bool{false, true} {
		mem, g := vfs.NewMem(), newGates()
		o := testOptions(g.fs(mem))
		o.walSyncDelay = time.Millisecond
		s := mustOpenWith(t, o)
		write(t, s, Batch{Append: []*block.Block{genesis()}})
		b := child(genesis(), "b", 2)
		if large {
			b = largeChild(genesis())
		}
		g.armed.Store(true)
		response := make(chan error, 1)
		s.Enqueue(Batch{Append: []*block.Block{b}}, func(err error) { response <- err })
		if large {
			await(t, g.inLog)
			if len(g.inMark) > 0 {
				t.Error("the journal covers a large group before the log has it")
			}
			close(g.log)
			await(t, g.inMark)
		} else {
			await(t, g.inMark)
			await(t, g.inLog) // the log sync does not wait for the journal
		}
		if len(response) > 0 {
			t.Error("acknowledged before the journal was durable")
		}
		close(g.journal)
		if err := <-response; err != nil {
			t.Error(err)
		}
		if !large {
			close(g.log)
		}
	}
}

// If log syncs hang, acknowledgements stop when the journal fills up or after a time limit. The journal must contain
// everything that was acknowledged.
func TestStuckLog(t *testing.T) {
	mem, g := vfs.NewCrashableMem(), newGates()
	close(g.journal)
	o := testOptions(g.fs(mem))
	o.walSyncDelay = time.Millisecond
	s := mustOpenWith(t, o)
	tip := genesis()
	write(t, s, Batch{Append: []*block.Block{tip}})
	g.armed.Store(true)
	responses := make(chan error, 1)
	enqueue := func() {
		tip = child(tip, "hang", 2)
		s.Enqueue(Batch{Append: []*block.Block{tip}}, func(err error) { responses <- err })
	}
	enqueue()
	answered := block.Height(0)
	for {
		select {
		case err := <-responses:
			if err != nil {
				t.Fatal(err)
			}
			if answered++; answered > 2*testRing/pageBytes {
				t.Fatal("answers though the log hangs and the ring was filled twice")
			}
			enqueue()
			continue
		case <-time.After(2 * walStallTimeout):
		}
		break
	}
	if answered == 0 {
		t.Error("no answer while there was room")
	}
	crashed := mustOpen(t, mem.CrashClone(vfs.CrashCloneCfg{}))
	if h, _ := crashed.Tip(); h != answered {
		t.Errorf("%d blocks were acknowledged, a crash left %d", answered, h)
	}
	close(g.log)
	if err := <-responses; err != nil {
		t.Error(err)
	}
}

// A new record must never overwrite a record in the ring that is still needed.
func TestRingHasRoom(t *testing.T) {
	mem := vfs.NewCrashableMem()
	o := testOptions(mem)
	o.walSyncDelay = time.Hour // sync the log only when the journal is nearly full
	s := mustOpenWith(t, o)
	tip := genesis()
	write(t, s, Batch{Append: []*block.Block{tip}})
	rng := rand.New(rand.NewPCG(7, 7))
	for i := range 150 {
		txs := rng.IntN(40)
		if i%50 == 49 {
			txs = 200 // too large for a record
		}
		tip = child(tip, "ring", txs)
		write(t, s, Batch{Append: []*block.Block{tip}, NoSync: i%7 == 3})
		if i%7 == 3 || i%10 != 0 {
			continue
		}
		crashed := mustOpen(t, mem.CrashClone(vfs.CrashCloneCfg{}))
		if h, hash := crashed.Tip(); h != tip.Header.Height || hash != tip.Hash() || crashed.MissingTail() != nil {
			t.Fatalf("block %d: a crash left tip %d %s, %+v", i+1, h, hash, crashed.MissingTail())
		}
		if err := crashed.Close(); err != nil {
			t.Fatal(err)
		}
	}
	if n := s.Stats().LogSyncs; n == 0 || n > 100 {
		t.Errorf("the log was synced %d times", n)
	}
}

func await(t *testing.T, c <-chan struct{}) {
	t.Helper()
	select {
	case <-c:
	case <-time.After(time.Minute):
		t.Fatal("never came")
	}
}
