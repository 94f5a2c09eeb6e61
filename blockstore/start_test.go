package blockstore

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/baton-ha/baton/blockstore/block"
)

// The cost of Open must not be proportional to the length of the chain. With sixteen times as many blocks, it may need
// only a few more reads to search the larger tables.
func TestStartDoesNotReadTheChain(t *testing.T) {
	reads := func(blocks int) int64 {
		mem := vfs.NewMem()
		s := mustOpen(t, mem)
		all := chain(blocks)
		for from := 0; from < len(all); from += 100 {
			part := all[from:min(from+100, len(all))]
			last := part[len(part)-1]
			b := Batch{Append: part, Commit: commitTo(last, 1, part[0].Header.Height)}
			if from > 0 { // genesis has no signature
				b.Signed = signed(part[len(part)-1])
			}
			write(t, s, b)
			if from%500 == 0 { // creates tables on the disk
				if err := s.db.Flush(); err != nil {
					t.Fatal(err)
				}
			}
		}
		// Compact now, so that the reads of a background compaction are not counted later.
		if err := s.db.Compact(t.Context(), []byte{0}, []byte{0xff}, false); err != nil {
			t.Fatal(err)
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		var n atomic.Int64
		counting := errorfs.Wrap(mem, errorfs.InjectorFunc(func(op errorfs.Op) error {
			if op.Kind == errorfs.OpFileRead || op.Kind == errorfs.OpFileReadAt {
				n.Add(1)
			}
			return nil
		}))
		s = mustOpen(t, counting)
		if h, _ := s.Tip(); h != block.Height(blocks) || s.Committed().Height != h {
			t.Fatalf("opened at %d of %d", h, blocks)
		}
		if _, err := s.Signature(block.Height(blocks)); err != nil {
			t.Fatal(err)
		}
		return n.Load()
	}
	most := effort(4000, 4000, 1000)
	few, many := reads(250), reads(most)
	t.Logf("%d reads with 250 blocks, %d with %d", few, many, most)
	if few == 0 || many > few+30 {
		t.Errorf("a start makes %d reads with 250 blocks and %d with %d", few, many, most)
	}
}

// A directory must be reported as "in use" only if it is already locked, and not if locking fails for some other
// reason.
func TestInUseOnlyIfInUse(t *testing.T) {
	dir := t.TempDir()
	lock, err := Lock(dir)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := Lock(dir); !errors.Is(err, ErrInUse) {
		t.Errorf("a locked directory: %v", err)
	}
	path := filepath.Join(dir, "LOCK")
	if err := errors.Join(lock.Close(), os.Remove(path), os.Mkdir(path, 0o700)); err != nil {
		t.Fatal(err)
	}
	if _, err := Lock(dir); err == nil || errors.Is(err, ErrInUse) {
		t.Errorf("a lock file that cannot be opened: %v", err)
	}
}

// A truncated or missing database file must be reported as corruption, with advice on what to do, unless the file
// contained no data.
func TestOpenWithTruncatedOrMissingFiles(t *testing.T) {
	cut := func(path string) error { return os.Truncate(path, 300) }
	for _, test := range []struct {
		files      string
		corrupt    func(string) error
		corruption bool
	}{
		{"*.sst", cut, true},
		{"*.sst", os.Remove, true},
		{"MANIFEST-*", os.Remove, true},
		{"marker.format-version.*", os.Remove, true},
		{"OPTIONS-*", cut, false},
	} {
		o := testOptions(Disk())
		o.Dir = t.TempDir()
		s := mustOpenWith(t, o)
		write(t, s, script()...)
		err := errors.Join(s.db.Flush(), s.Close())
		files, _ := filepath.Glob(filepath.Join(o.Dir, test.files))
		for _, file := range files {
			err = errors.Join(err, test.corrupt(file))
		}
		if err != nil || len(files) == 0 {
			t.Fatal(files, err)
		}
		r, readErr := OpenReader(nil, o.Dir)
		if readErr == nil {
			readErr = r.Close()
		}
		if s, err = Open(o); err == nil {
			err = s.Close()
		}
		named := strings.Contains(fmt.Sprint(err), ReinitHint) && IsCorruption(readErr)
		if named != test.corruption || !named && errors.Join(err, readErr) != nil || errors.Is(readErr, os.ErrNotExist) {
			t.Errorf("%s: Open: %v; OpenReader: %v", test.files, err, readErr)
		}
	}
}
