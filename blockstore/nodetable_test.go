package blockstore

import (
	"math/rand/v2"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/baton-ha/baton/blockstore/merkle"
)

// smallTableBytes makes the checkpoints of these tests span several tables.
const smallTableBytes = 30_000

// tableStore is a store whose checkpoints are written as tables, together with its latest state.
type tableStore struct {
	*Store
	t      *testing.T
	state  *merkle.Map
	random *rand.ChaCha8
}

func openTableStore(t *testing.T, o Options) *tableStore {
	t.Helper()
	s := mustOpenWith(t, o)
	s.nodeTableBytes = smallTableBytes
	write(t, s, Batch{Append: chain(0)})
	return &tableStore{Store: s, t: t, state: merkle.Empty(s), random: rand.NewChaCha8([32]byte{})}
}

const tableValueBytes = 300

// save gives count random entries out of total new, incompressible values, and writes a checkpoint.
func (s *tableStore) save(count, total int) Checkpoint {
	s.t.Helper()
	var changes []merkle.Change
	for _, key := range rand.New(s.random).Perm(total)[:count] {
		value := make([]byte, tableValueBytes)
		_, _ = s.random.Read(value)
		changes = append(changes, merkle.Change{Key: []byte(strconv.Itoa(key)), Value: value})
	}
	m, err := s.state.Update(changes)
	must(s.t, err)
	s.state = m.Freeze()
	c, err := s.SaveState(s.t.Context(), s.state, 0, genesis().Hash())
	must(s.t, err)
	return c
}

func requireIntact(t *testing.T, s *Store, c Checkpoint) {
	t.Helper()
	if got := mustCheckpoint(t, s); got != c {
		t.Fatalf("the latest checkpoint is %+v, want %+v", got, c)
	}
	must(t, s.ScanState(c, func(int) error { return nil }))
}

// latestFile returns the name of the latest file in the data directory that matches a pattern.
func latestFile(t *testing.T, fs vfs.FS, pattern string) string {
	t.Helper()
	return slices.Max(slices.DeleteFunc(files(t, fs), func(name string) bool {
		matches, _ := path.Match(pattern, name)
		return !matches
	}))
}

func TestOnlyLargeCheckpointsAreIngested(t *testing.T) {
	s := openTableStore(t, testOptions(vfs.NewMem()))
	db := s.db
	s.save(1, 1)
	if n := db.Metrics().Ingest.Count; n != 0 {
		t.Errorf("a checkpoint of one entry wrote %d tables", n)
	}
	// The last level now contains keys on both sides of the unused ids.
	write(t, s.Store, Batch{background: &backgroundWrite{set: []keyValue{{key: hashKey(spaceTx, genesis().Hash())}}}})
	must(t, db.Compact(t.Context(), []byte{0}, []byte{0xff}, false))

	const entries = 300
	before := s.WriteStats()
	requireIntact(t, s.Store, s.save(entries, entries))
	logged, levels := s.WriteStats().Log-before.Log, db.Metrics().Levels
	if last := levels[len(levels)-1].TableBytesIngested; last < entries*tableValueBytes || logged > last/10 {
		t.Errorf("the checkpoint wrote %d bytes to the last level, and %d bytes to the WAL", last, logged)
	}
}

// Recovery must not replay the deletion of a range of ids after a table has reused them.
func TestTableSurvivesReplayOfEarlierDeletion(t *testing.T) {
	for _, flushFirst := range []bool{true, false} {
		fs := vfs.NewCrashableMem()
		o := testOptions(fs)
		o.walSyncDelay = time.Hour
		s := openTableStore(t, o)
		must(t, s.ResetState(nil))
		if !s.nodesCleared.Swap(flushFirst) { // our own flush only avoids a stall, so safety must not depend on it
			t.Fatal("the store has not noticed the deletion")
		}
		c := s.save(300, 300)
		crashed := fs.CrashClone(vfs.CrashCloneCfg{})
		writeFile(t, crashed, latestFile(t, crashed, "*.log"), nil)
		requireIntact(t, mustOpen(t, crashed), c)
	}
}

// Pebble mistakes corruption in the last record of its manifest for a torn write, and drops that record's table.
func TestLostTableIsNoticedWhenLoading(t *testing.T) {
	fs := vfs.NewMem()
	s := openTableStore(t, testOptions(fs))
	previous, latest := s.save(300, 300), s.save(300, 300)
	must(t, s.Close())
	manifest := latestFile(t, fs, "MANIFEST-*")
	flipByte(t, fs, manifest, len(readFile(t, fs, manifest))-1)

	reopened := mustOpen(t, fs)
	if _, err := merkle.Load(reopened, latest.Root, latest.RootNode); !IsStateUnusable(err) {
		t.Fatalf("load the checkpoint: %v", err)
	}
	must(t, reopened.ResetState(&previous))
	requireIntact(t, reopened, previous)
}

// A crash can leave the temporary file behind as a second name of an ingested table.
func TestLeftoverLinkIsNotOverwritten(t *testing.T) {
	o := testOptions(Disk())
	o.Dir = t.TempDir()
	s := openTableStore(t, o)
	s.save(200, 200)
	names, err := o.FS.List(o.Dir)
	must(t, err)
	table := names[slices.IndexFunc(names, func(name string) bool { return strings.HasSuffix(name, ".sst") })]
	must(t, os.Link(path.Join(o.Dir, table), path.Join(o.Dir, nodeTableName)))
	requireIntact(t, s.Store, s.save(100, 200))
}

func TestTablesWithoutHardLinks(t *testing.T) {
	mem := vfs.NewCrashableMem()
	s := openTableStore(t, testOptions(errorfs.Wrap(mem, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpLink {
			return syscall.EPERM
		}
		return nil
	}))))
	c := s.save(300, 300)
	requireIntact(t, mustOpen(t, mem.CrashClone(vfs.CrashCloneCfg{})), c)
}

// Ingested tables skip the levels in which most pruned nodes would otherwise be dropped. Their space must still be
// freed, even if no blocks are written that would cause compactions.
func TestDiskUseLevelsOff(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	synctest.Test(t, func(t *testing.T) {
		const entries, rounds = 4000, 80
		const stateBytes = entries * tableValueBytes
		o := testOptions(vfs.NewMem())
		o.memTableBytes = 256 << 10
		s := openTableStore(t, o)
		s.nodeTableBytes = stateBytes / 4
		var peak [2]uint64 // in each half of the run
		for round := range rounds {
			s.save(entries/4, entries)
			must(t, pruneAll(s.Store, 0))
			synctest.Wait() // for the compactions
			size, err := s.db.EstimateDiskUsage([]byte{spaceNode}, []byte{spaceNode + 1})
			must(t, err)
			peak[2*round/rounds] = max(peak[2*round/rounds], size)
		}
		if written := uint64(rounds * stateBytes / 4); peak[1] > peak[0]*5/4 || peak[1] > written/5 {
			t.Errorf("after %d bytes of updates, a state of %d bytes used up to %v bytes", written, stateBytes, peak)
		}
	})
}
