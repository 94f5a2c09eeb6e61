package faultmachine

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

func TestFaultsReachNewAndRecycledFiles(t *testing.T) {
	dir := t.TempDir()
	fault := filepath.Join(dir, "fault")
	disk := newDisk(fault)
	created, err := disk.Create(filepath.Join(dir, "old"), vfs.WriteCategoryUnspecified)
	if err != nil {
		t.Fatal(err)
	}
	recycled, err := disk.ReuseForWrite(filepath.Join(dir, "old"), filepath.Join(dir, "new"),
		vfs.WriteCategoryUnspecified)
	if err != nil {
		t.Fatal(err)
	}
	for kind, want := range map[string]struct{ write, sync error }{
		"": {}, "slow 1ms": {}, "write-error": {write: errWrite}, "fsync-error": {sync: errFsync},
	} {
		if err := os.WriteFile(fault, []byte(kind), 0o600); err != nil {
			t.Fatal(err)
		}
		for _, f := range []vfs.File{created, recycled} {
			if _, err := f.Write([]byte("x")); !errors.Is(err, want.write) {
				t.Errorf("%q: write: %v, want %v", kind, err, want.write)
			}
			if err := f.SyncData(); !errors.Is(err, want.sync) {
				t.Errorf("%q: sync: %v, want %v", kind, err, want.sync)
			}
		}
	}
	if err := errors.Join(created.Close(), recycled.Close()); err != nil {
		t.Error(err)
	}
	if err := disk.Remove(filepath.Join(dir, "old")); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("remove a missing file: %v", err)
	}
}
