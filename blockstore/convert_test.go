package blockstore

import (
	"archive/zip"
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/baton-ha/baton/blockstore/block"
)

// oldDir is a directory that an earlier release left behind in a power failure. It has pruned and detached blocks, two
// states, an unfinished snapshot, and two uncommitted blocks. Only its journal holds the blocks from 46 on and the
// latest vote. The archive in testdata also contains the program that wrote it.
type oldDir struct {
	disk *vfs.MemFS
	want string // what describe returned for the directory under that release
}

func loadOldDir(t *testing.T, format int) oldDir {
	t.Helper()
	archive, err := zip.OpenReader(fmt.Sprintf("testdata/format-%d.zip", format))
	must(t, err)
	defer func() { must(t, archive.Close()) }()
	want, err := fs.ReadFile(archive, "want.txt")
	must(t, err)
	disk := vfs.NewCrashableMem()
	must(t, MakeDir(disk, testDir))
	names, err := fs.Glob(archive, "data/*")
	must(t, err)
	for _, name := range names {
		content, err := fs.ReadFile(archive, name)
		must(t, err)
		writeFile(t, disk, path.Base(name), content)
	}
	must(t, SyncDir(disk, testDir))
	return oldDir{disk: disk, want: string(want)}
}

// smallSteps divides the conversion of an oldDir into many batches and several chunks.
func smallSteps() Conversion { return Conversion{batchBytes: 2 << 10, chunkBytes: 16 << 10} }

// checkOpens converts disk if necessary, and checks that it contains everything that the earlier release stored.
func (d oldDir) checkOpens(t *testing.T, disk vfs.FS, when string) {
	t.Helper()
	s, err := OpenOrConvert(t.Context(), testOptions(disk), smallSteps())
	if err != nil {
		t.Fatalf("%s: %v", when, err)
	}
	if got := describe(t, s); got != d.want {
		t.Fatalf("%s: the directory contains\n%swant\n%s", when, got, d.want)
	}
	for _, prefix := range []string{"c", "mnacked", metaConverting, "p"} {
		if n, err := countKeys(s.db, []byte(prefix), []byte(prefix+"\xff")); n > 0 || err != nil {
			t.Errorf("%s: %d keys with the prefix %q are left: %v", when, n, prefix, err)
		}
	}
	// A conversion that left the old records on disk would fill it.
	for _, space := range []byte{spaceBlock, spaceEvents, spaceWriteSet} {
		stats, err := s.db.ScanStatistics(t.Context(), []byte{space}, []byte{space + 1}, pebble.ScanStatisticsOptions{})
		must(t, err)
		if all, latest := stats.Accumulated.KindsCount, stats.Accumulated.LatestKindsCount; all != latest {
			t.Errorf("%s: the tables contain replaced records with the prefix %c: %v, want %v", when, space, all, latest)
		}
	}
	must(t, s.Close())
	if rep, err := VerifyDir(disk, testDir, testSigners, block.Hash{}, nil); err != nil || !rep.OK() {
		t.Fatalf("%s: verify: %v, %v", when, rep.Problems, err)
	}
}

// contents returns the content of each file in the directory.
func contents(t *testing.T, disk vfs.FS) map[string]string {
	t.Helper()
	all := map[string]string{}
	for _, name := range files(t, disk) {
		all[name] = string(readFile(t, disk, name))
	}
	return all
}

func TestConvert(t *testing.T) {
	for format := oldestFormat; format < formatVersion; format++ {
		t.Run(fmt.Sprint(format), func(t *testing.T) {
			d := loadOldDir(t, format)
			original := contents(t, d.disk)
			if needed, err := Convert(t.Context(), testOptions(d.disk), Conversion{DryRun: true}); !needed ||
				err != nil || !maps.Equal(original, contents(t, d.disk)) {
				t.Errorf("a dry run = %t, %v; want true and no change", needed, err)
			}
			var reports []string
			converted, err := Convert(t.Context(), testOptions(d.disk), Conversion{
				Progress: func(text string) { reports = append(reports, text) },
			})
			if !converted || err != nil || !strings.Contains(fmt.Sprint(reports), "converting the data directory: ") {
				t.Fatalf("Convert = %t, %v; reports: %q", converted, err, reports)
			}
			before := contents(t, d.disk)
			if converted, err := Convert(t.Context(), testOptions(d.disk), Conversion{}); converted || err != nil ||
				!maps.Equal(before, contents(t, d.disk)) {
				t.Errorf("a second Convert = %t, %v; want no change", converted, err)
			}
			d.checkOpens(t, d.disk.CrashClone(vfs.CrashCloneCfg{}), "after a power failure")
		})
	}
}

// The old directory's download is discarded, and a new download of the same state must not miss its nodes.
func TestSnapshotAfterConversion(t *testing.T) {
	const height = 60
	s, err := OpenOrConvert(t.Context(), testOptions(loadOldDir(t, oldestFormat).disk), Conversion{})
	must(t, err)
	l := newLedger(t, height)
	_, err = l.installAt(t, s, height, 7, nil)
	must(t, err)
	cp, _ := s.Checkpoint()
	if cp.Height != height {
		t.Errorf("the latest state is at height %d, want %d", cp.Height, height)
	}
	must(t, s.WalkState(cp, nil, func([]byte, int) error { return nil }))
	must(t, s.Close())
}

// checkPreview checks that a preview of the directory returns the blocks and results that the converted store returns.
func checkPreview(t *testing.T, disk vfs.FS, converted *Store) {
	t.Helper()
	r, err := OpenPreview(disk, testDir)
	must(t, err)
	must(t, r.OpenError())
	tip, _ := converted.Tip()
	for h := converted.Base(); h <= tip; h++ {
		_, errBlock := r.Block(h) // verifies the block's hash
		got, errGot := r.Result(h)
		want, errWant := converted.Result(h)
		must(t, errors.Join(errBlock, errGot, errWant))
		if !bytes.Equal(got.WriteSet, want.WriteSet) || !bytes.Equal(got.Events.Append(nil), want.Events.Append(nil)) {
			t.Fatalf("the preview has another result for block %d", h)
		}
	}
	must(t, r.Close())
}

// After a kill or a power failure before any disk operation, the next start finishes the conversion. Until it has,
// the directory is either untouched, or has a format file that no release accepts.
func TestCrashInConversion(t *testing.T) {
	d := loadOldDir(t, oldestFormat)
	original := contents(t, d.disk)
	converted, err := OpenOrConvert(t.Context(), testOptions(loadOldDir(t, oldestFormat).disk), Conversion{})
	must(t, err)
	defer func() { must(t, converted.Close()) }()

	var mu sync.Mutex
	var crashes []*vfs.MemFS
	rng, ops := rand.New(rand.NewPCG(1, 1)), 0
	watched := errorfs.Wrap(d.disk, errorfs.InjectorFunc(func(op errorfs.Op) error {
		mu.Lock()
		defer mu.Unlock()
		if !changesDisk(op) && op.Kind != errorfs.OpRemove {
			return nil
		}
		if ops++; ops%effort(1, 23, 23) == 0 {
			survives := []int{0, 50, 100}[ops%3] // a kill keeps all unsynced data
			crashes = append(crashes, d.disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: survives, RNG: rng}))
		}
		return nil
	}))
	_, err = Convert(t.Context(), testOptions(watched), smallSteps())
	must(t, err)

	unfinished := 0
	for i, crashed := range crashes {
		when := fmt.Sprintf("crash %d of %d", i, len(crashes))
		switch left := contents(t, crashed); left[formatName] {
		case "7\n":
			delete(left, formatName+".tmp")
			if !maps.Equal(left, original) {
				t.Fatalf("%s: the directory has changed, but the earlier release would accept it", when)
			}
		case fmt.Sprintln(formatVersion):
			must(t, mustOpen(t, crashed).Close())
		default:
			unfinished++
			if _, err := OpenReader(crashed, testDir); !errors.Is(err, ErrOldFormat) {
				t.Fatalf("%s: OpenReader = %v, want ErrOldFormat", when, err)
			}
		}
		checkPreview(t, crashed, converted)
		d.checkOpens(t, crashed, when)
	}
	if unfinished < len(crashes)/2 {
		t.Errorf("only %d of %d crashes interrupted the conversion", unfinished, len(crashes))
	}
}

// A failed write stops the conversion with that error, and the next start finishes it.
func TestFaultInConversion(t *testing.T) {
	for k := int64(1); ; k += effort[int64](3, 37, 37) {
		d := loadOldDir(t, oldestFormat)
		faulty := newFaultyDisk(d.disk, k, false)
		_, err := Convert(t.Context(), testOptions(faulty.fs), smallSteps())
		if faulty.ops.Load() < k {
			must(t, err)
			return
		}
		if err != nil && !errors.Is(err, errDisk) && !strings.Contains(err.Error(), errDisk.Error()) {
			t.Fatalf("operation %d: Convert = %v, want the disk's error", k, err)
		}
		d.checkOpens(t, d.disk.CrashClone(vfs.CrashCloneCfg{}), fmt.Sprintf("fault in operation %d", k))
	}
}

// An interrupted conversion keeps its progress, and does not repeat the checks.
func TestInterruptedConversion(t *testing.T) {
	d, checks, runs := loadOldDir(t, oldestFormat), 0, 0
	for done := false; !done; runs++ {
		if runs > 100 {
			t.Fatal("the conversion makes no progress")
		}
		ctx, cancel := context.WithCancel(t.Context())
		c, reports := smallSteps(), 0
		c.Check = func(*Reader) error { checks++; return nil }
		c.Progress = func(text string) {
			if strings.HasPrefix(text, "converting") {
				if reports++; reports == 2 {
					cancel()
				}
			}
		}
		_, err := Convert(ctx, testOptions(d.disk), c)
		cancel()
		if done = err == nil; !done && !errors.Is(err, context.Canceled) {
			t.Fatal(err)
		}
	}
	if runs < 2 || checks != 1 {
		t.Errorf("%d runs called Check %d times, want several runs and one call", runs, checks)
	}
	d.checkOpens(t, d.disk, "after the interruptions")
}

// If another program fills the disk, the conversion stops before a write fails, and continues once there is space.
func TestDiskFillsUpDuringConversion(t *testing.T) {
	d, c := loadOldDir(t, oldestFormat), smallSteps()
	disk := &sizedFS{FS: d.disk}
	disk.size.Store(1 << 30)
	c.Progress = func(text string) {
		if strings.HasPrefix(text, "converting") {
			disk.size.Store(RestartBytes + memTableBytes)
		}
	}
	if _, err := Convert(t.Context(), testOptions(disk), c); !errors.Is(err, ErrNoRoom) {
		t.Fatalf("Convert = %v, want ErrNoRoom", err)
	}
	d.checkOpens(t, d.disk, "with enough space again")
}

// Until every check has passed, the earlier release must still be able to use the directory.
func TestRefusedConversionChangesNothing(t *testing.T) {
	errWrongApp := errors.New("wrong application")
	for name, tc := range map[string]struct {
		prepare func(*testing.T, *Options, *Conversion)
		want    string
	}{
		"check": {func(_ *testing.T, _ *Options, c *Conversion) {
			c.Check = func(*Reader) error { return errWrongApp }
		}, errWrongApp.Error()},
		"full disk": {func(_ *testing.T, o *Options, _ *Conversion) {
			small := &sizedFS{FS: o.FS}
			small.size.Store(RestartBytes + memTableBytes + 2*small.used()) // the store could run, but not convert
			o.FS = small
		}, ErrNoRoom.Error()},
		"corrupt table": {func(t *testing.T, o *Options, _ *Conversion) {
			t.Helper()
			flipByte(t, o.FS, "000018.sst", 6000)
		}, "table file 000018.sst"},
		"lost journal": {func(t *testing.T, o *Options, _ *Conversion) {
			t.Helper()
			must(t, o.FS.Remove(o.FS.PathJoin(testDir, journalName)))
		}, "the file is missing"},
	} {
		t.Run(name, func(t *testing.T) {
			d := loadOldDir(t, oldestFormat)
			o, c := testOptions(d.disk), Conversion{}
			tc.prepare(t, &o, &c)
			before := contents(t, d.disk)
			for range 2 { // the first attempt must release the lock
				_, err := OpenOrConvert(t.Context(), o, c)
				if !errors.Is(err, ErrOldFormat) || !strings.Contains(err.Error(), tc.want) {
					t.Errorf("OpenOrConvert = %v, want ErrOldFormat and %q", err, tc.want)
				}
			}
			if !maps.Equal(before, contents(t, d.disk)) {
				t.Error("the directory has changed")
			}
		})
	}
}

// Without its format file, an old directory must not be mistaken for a directory in the current format.
func TestOldDirWithoutFormatFile(t *testing.T) {
	d := loadOldDir(t, oldestFormat)
	must(t, d.disk.Remove(d.disk.PathJoin(testDir, formatName)))
	if _, err := Open(testOptions(d.disk)); !errors.Is(err, ErrOldFormat) {
		t.Fatalf("Open = %v, want ErrOldFormat", err)
	}
	if text, exists := contents(t, d.disk)[formatName]; exists {
		t.Errorf("Open has written the format %q", text)
	}
	d.checkOpens(t, d.disk, "without the format file")
}

// If root's conversion is killed, the node's user must be able to finish it.
func TestConversionKeepsTheOwner(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}
	const owner = 12345
	o := testOptions(nil)
	o.Dir = t.TempDir()
	for name, content := range contents(t, loadOldDir(t, oldestFormat).disk) {
		file := filepath.Join(o.Dir, name)
		must(t, errors.Join(os.WriteFile(file, []byte(content), 0o600), os.Chown(file, owner, owner)))
	}
	must(t, os.Chown(o.Dir, owner, owner))
	_, err := Convert(t.Context(), o, Conversion{})
	must(t, err)
	entries, err := os.ReadDir(o.Dir)
	must(t, err)
	for _, entry := range entries {
		if info, err := entry.Info(); err != nil || info.Sys().(*syscall.Stat_t).Uid != owner {
			t.Errorf("%s does not belong to the directory's owner (error: %v)", entry.Name(), err)
		}
	}
}

func FuzzDecodeOldJournalRecord(f *testing.F) {
	archive, err := zip.OpenReader("testdata/format-7.zip")
	must(f, err)
	journal, err := fs.ReadFile(archive, "data/journal")
	must(f, errors.Join(err, archive.Close()))
	f.Add(journal[:2*pageBytes])
	f.Fuzz(func(t *testing.T, b []byte) {
		if r, err := decodeOldJournalRecord(b); err == nil && len(r.election) > len(b) {
			t.Errorf("decoded a vote of %d bytes from %d bytes", len(r.election), len(b))
		}
	})
}

// describe lists everything that the store returns about its blocks, its states and its votes.
func describe(t *testing.T, s *Store) string {
	t.Helper()
	var out strings.Builder
	synced, height, tip := s.Position()
	signedHeight, signedHash := s.SignerRecord()
	checkpoints, err := s.Checkpoints()
	must(t, err)
	fmt.Fprintf(&out, "election %q recovery %q synced %d tip %d %s commit %v signer %d %s\nhistory %v %v\nstates %v\n",
		s.Election(), s.Recovery(), synced, height, tip, s.Committed(), signedHeight, signedHash, s.Base(),
		s.DetachedRanges(), checkpoints)
	for h := range height + 1 {
		b, err := s.storedBlock(h) // includes the detached blocks
		if errors.Is(err, ErrNotFound) {
			continue
		}
		must(t, err)
		result, err := s.Result(h)
		must(t, err)
		term, _, err := readOptional(s.db, "read term", string(heightKey(spaceCTerm, h)), decodeUint64)
		must(t, err)
		signature, _ := readSignature(s.db, "read signature", h)
		fmt.Fprintf(&out, "block %d %.8x events %.8x writes %.8x term %d signature %.8x receipts", h,
			sha256.Sum256(b.Encode()), sha256.Sum256(result.Events.Append(nil)), sha256.Sum256(result.WriteSet), term,
			signature[:])
		for _, tx := range b.Txs {
			at, index, ok, err := s.Lookup(tx.Hash())
			fmt.Fprintf(&out, " %d/%d/%t/%t", at, index, ok, err == nil)
		}
		fmt.Fprintln(&out)
	}
	return out.String()
}
