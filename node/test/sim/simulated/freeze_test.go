package simulated

import (
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/baton-ha/baton/blockstore"
)

// TestFreeze checks that a frozen process can neither read its clock nor receive data, and that data sent in the
// meantime arrives once it resumes.
func TestFreeze(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		out, in := connect(t, newPair())
		b, clock := in.h, NewClock(0)
		b.Freeze(true)
		clock.Freeze(true)
		start := time.Now()
		if _, err := out.Write([]byte("x")); err != nil {
			t.Fatal(err)
		}
		time.AfterFunc(time.Second, func() {
			b.Freeze(false)
			clock.Freeze(false)
		})
		at := clock.Now()
		if _, err := in.Read(make([]byte, 1)); err != nil {
			t.Fatal(err)
		}
		if d := time.Since(start); d != time.Second || clock.Now() != at {
			t.Errorf("the process continued after %v, and its clock went on by %v", d, clock.Now().Mono-at.Mono)
		}
	})
}

// TestRestore checks that a restored directory contains the files from the time of the backup, even after a power
// failure.
func TestRestore(t *testing.T) {
	d := NewDisk(rand.New(rand.NewPCG(1, 1)))
	write := func(name, text string) {
		f, err := d.Create(name, vfs.WriteCategoryUnspecified)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := f.Write([]byte(text)); err != nil {
			t.Fatal(err)
		}
	}
	if err := d.MkdirAll("/data", 0); err != nil {
		t.Fatal(err)
	}
	write("/data/a", "old")
	backup := d.Backup("/data")
	write("/data/a", "new")
	write("/data/b", "new")
	d.Restore(backup)
	d = d.Crashed()
	text, err := blockstore.ReadFile(d, "/data/a")
	names, _ := d.List("/data")
	if string(text) != "old" || err != nil || len(names) != 1 {
		t.Errorf("the directory has %q, and %q %v", names, text, err)
	}
}
