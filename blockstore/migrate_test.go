package blockstore

import (
	"bytes"
	"errors"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/baton-ha/baton/blockstore/block"
)

// spaceOldTx is the key prefix of the transaction index in a fictitious previous format, invented for these tests. That
// format also stores the index values in reverse byte order.
const spaceOldTx = 'T'

func reversed(b []byte) []byte {
	out := make([]byte, len(b))
	for i, c := range b {
		out[len(b)-1-i] = c
	}
	return out
}

// withOldFormat returns formats that can migrate from the fictitious format. It counts the migrated entries in changed.
func withOldFormat(changed *atomic.Int64) formatSupport {
	return formatSupport{latest: formatVersion, writeChunkBytes: 300, steps: map[uint64]migration{formatVersion - 1: {
		from: []byte{spaceOldTx}, to: []byte{spaceOldTx + 1},
		change: func(b writeBatch, key, value []byte) error {
			changed.Add(1)
			return errors.Join(b.Set(append([]byte{spaceTx}, key[1:]...), reversed(value), nil), b.Delete(key, nil))
		},
	}}}
}

// oldDir returns a directory in the fictitious format, the fingerprint that it should have after the migration, and the
// number of entries to migrate.
func oldDir(t *testing.T) (disk *vfs.MemFS, want string, entries int) {
	t.Helper()
	disk = vfs.NewCrashableMem()
	s := mustOpen(t, disk)
	blocks := chain(20)
	write(t, s, Batch{Append: blocks, Election: []byte("a vote")},
		Batch{Commit: commitTo(blocks[20], 1, 1), Signed: signed(blocks[1:]...)})
	want = fingerprint(t, s)
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	corruptStore(t, disk, func(db *pebble.DB) error {
		b := db.NewBatch()
		it, err := db.NewIter(&pebble.IterOptions{LowerBound: []byte{spaceTx}, UpperBound: []byte{spaceTx + 1}})
		if err != nil {
			return err
		}
		for it.First(); it.Valid(); it.Next() {
			entries++
			old := append([]byte{spaceOldTx}, it.Key()[1:]...)
			err = errors.Join(err, b.Set(old, reversed(it.Value()), nil), b.Delete(bytes.Clone(it.Key()), nil))
		}
		return errors.Join(err, it.Close(), b.Set([]byte(metaFormat), encodeUint64(formatVersion-1), nil),
			b.Commit(pebble.Sync))
	})
	writeFile(t, disk, formatName, []byte("6\n"))
	return disk, want, entries
}

// Open migrates a directory in an older format, and does so only once.
func TestMigration(t *testing.T) {
	disk, want, entries := oldDir(t)
	if _, err := VerifyDir(disk, testDir, nil, block.Hash{}, nil); err == nil ||
		!strings.Contains(err.Error(), "cannot be migrated") {
		t.Errorf("a reader without the migration: %v", err)
	}
	for run := range 2 {
		var changed atomic.Int64
		o := testOptions(disk)
		o.formats = withOldFormat(&changed)
		s := mustOpenWith(t, o)
		if got := fingerprint(t, s); got != want {
			t.Fatalf("run %d:\n%swant\n%s", run, got, want)
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		if n := int(changed.Load()); n != entries*(1-run) {
			t.Errorf("run %d changed %d entries, the directory has %d", run, n, entries)
		}
		if got := string(readFile(t, disk, formatName)); got != "7\n" {
			t.Errorf("run %d leaves format %q", run, got)
		}
	}
}

// A crash can interrupt a migration before any disk operation. The next start must resume the migration, and an older
// binary may open the directory only if nothing has changed yet.
func TestCrashDuringMigration(t *testing.T) {
	old, want, entries := oldDir(t)
	continued, refused := 0, 0
	for k := int64(1); ; k += effort[int64](1, 5, 7) {
		mem := old.CrashClone(vfs.CrashCloneCfg{})
		var ops, changed atomic.Int64
		var crashed *vfs.MemFS
		o := testOptions(errorfs.Wrap(mem, errorfs.InjectorFunc(func(op errorfs.Op) error {
			if changesDisk(op) && ops.Add(1) == k {
				crashed = mem.CrashClone(vfs.CrashCloneCfg{})
			}
			return nil
		})))
		o.formats = withOldFormat(&changed)
		if err := mustOpenWith(t, o).Close(); err != nil {
			t.Fatal(err)
		}
		if crashed == nil {
			break
		}
		older := testOptions(crashed.CrashClone(vfs.CrashCloneCfg{}))
		older.formats = formatSupport{latest: formatVersion - 1, writeChunkBytes: 300}
		if s, err := Open(older); err == nil {
			err = s.Close()
			if err != nil {
				t.Fatal(err)
			}
		} else if refused++; !strings.Contains(err.Error(), "install a newer binary") {
			t.Fatalf("crash before operation %d, an older program: %v", k, err)
		}
		changed.Store(0)
		o = testOptions(crashed)
		o.formats = withOldFormat(&changed)
		s := mustOpenWith(t, o)
		if got := fingerprint(t, s); got != want {
			t.Fatalf("crash before operation %d:\n%swant\n%s", k, got, want)
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		if n := int(changed.Load()); n > 0 && n < entries {
			continued++
		}
	}
	if continued == 0 || refused == 0 {
		t.Errorf("%d of the migrations went on where they were interrupted, %d older programs were refused", continued,
			refused)
	}
}

// Open must refuse a directory in an unsupported format without modifying it, and return a one-line error that says
// what to do.
func TestUnsupportedFormatIsNotTouched(t *testing.T) {
	fs, _ := goodDir(t)
	for text, want := range map[string]string{
		"8\n":   "data directory has format 8, but this binary supports 7: install a newer binary",
		"7>8\n": "data directory has format 7>8, but this binary supports 7: install a newer binary",
		"6\n":   "data directory has format 6, which predates release 0.1 and cannot be migrated",
		"x\n":   `file format contains "x\n", want a number such as 7`,
		"":      `file format contains ""`,
	} {
		writeFile(t, fs, formatName, []byte(text))
		changes := 0
		watched := errorfs.Wrap(fs, errorfs.InjectorFunc(func(op errorfs.Op) error {
			if changesDisk(op) && op.Kind != errorfs.OpFileClose || op.Kind == errorfs.OpRemove ||
				op.Kind == errorfs.OpMkdirAll || op.Kind == errorfs.OpLock {
				changes++
			}
			return nil
		}))
		_, openErr := Open(testOptions(watched))
		_, readErr := OpenReader(watched, testDir)
		for _, err := range []error{openErr, readErr} {
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%q: %v, want %s", text, err, want)
			}
		}
		if changes > 0 {
			t.Errorf("%q: %d operations that change the disk", text, changes)
		}
	}
	writeFile(t, fs, formatName, []byte("7\n"))
	mustOpen(t, fs)
}

// If the format file is missing, the format recorded in the database applies.
func TestLostFormatFile(t *testing.T) {
	fs, _ := goodDir(t)
	if err := fs.Remove(fs.PathJoin(testDir, formatName)); err != nil {
		t.Fatal(err)
	}
	mustOpen(t, fs)
	if got := string(readFile(t, fs, formatName)); got != "7\n" {
		t.Errorf("format %q", got)
	}
}

// A release that no longer contains the migration from a published format sends the operator to an earlier release.
func TestSkippedRelease(t *testing.T) {
	err := formatSupport{latest: firstFormat + 1}.check(dirFormat{firstFormat, firstFormat})
	if err == nil || !strings.Contains(err.Error(), "run an intermediate release first") {
		t.Error(err)
	}
}
