package consensus

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/driver"
)

// otherElection returns the election state of a data directory whose incarnation differs from the incarnation in
// [storedElection].
func otherElection(t *testing.T, term core.Term, cfg core.Configuration) []byte {
	t.Helper()
	raw, err := driver.EncodeState(core.HardState{
		ID: "node1", Inc: core.Inc{2}, Boot: 1, Term: term, Vote: core.Vote{Kind: core.VoteNone}, Cfg: cfg,
	})
	if err != nil {
		t.Fatal(err)
	}
	return raw
}

// storedElection returns the election state that a data directory contains after the run with the given boot number.
func storedElection(t *testing.T, boot uint64, term core.Term) []byte {
	t.Helper()
	raw, err := driver.EncodeState(core.HardState{
		ID: "node1", Inc: core.Inc{1}, Boot: boot, Term: term,
		Vote: core.Vote{Kind: core.VoteNone}, Cfg: oneMember(),
	})
	if err != nil {
		t.Fatal(err)
	}
	return raw
}

func TestMarker(t *testing.T) {
	dir := t.TempDir()
	m := NewMarker(blockstore.Disk(), dir, "node1", "test")
	shown := core.HighWaterMark{ID: "node1", Inc: core.Inc{1}, Boot: 5, Session: 9, Term: 3}
	if err := m.Write(shown); err != nil || m.Exists() {
		t.Fatalf("a node that is no member has a marker (%v)", err)
	}
	shown.Cfg = oneMember().Version
	m.Run(stoppedElection(shown))

	m = NewMarker(blockstore.Disk(), dir, "node1", "test") // the next run
	if !m.Exists() {
		t.Fatal("there is no marker")
	}
	for name, x := range map[string]struct {
		election []byte
		old      bool
	}{
		"the directory of the last run": {storedElection(t, 5, 3), false},
		"an empty directory":            {nil, false},
		"an older run":                  {storedElection(t, 3, 3), true},
		"an older term":                 {storedElection(t, 5, 2), true},
		"another one, in an older term": {otherElection(t, 2, oneMember()), true},
		"another one, in the same term": {otherElection(t, 3, oneMember()), false},
		"another one that has to join":  {otherElection(t, 0, core.Configuration{}), false},
	} {
		if err := m.CheckDir(x.election, core.Position{}); errors.Is(err, driver.ErrStaleDir) != x.old ||
			!x.old && err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
	if err := os.WriteFile(filepath.Join(dir, "node1.member"), []byte("node1\nabc\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := m.CheckDir(storedElection(t, 5, 3), core.Position{}); err == nil ||
		!strings.Contains(err.Error(), "is corrupt") {
		t.Errorf("damaged marker: %v", err)
	}
	if err := os.WriteFile(filepath.Join(dir, "node1.member"),
		fmt.Appendf(nil, "node1\n%x\n", "baton/shown/v2\nmore of it"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := m.CheckDir(storedElection(t, 5, 3), core.Position{}); !errors.Is(err, driver.ErrNewerFormat) ||
		strings.Contains(err.Error(), "corrupt") {
		t.Errorf("the marker of a newer program: %v", err)
	}
}

// An update must reuse the file, because a full disk has no room for a second one. Even the longest names must
// therefore fit in a sector.
func TestMarkerIsUpdatedInPlace(t *testing.T) {
	dir, name := t.TempDir(), strings.Repeat("n", 64)
	var files [2]os.FileInfo
	for i := range files {
		m := NewMarker(blockstore.Disk(), dir, name, name)
		mark := core.HighWaterMark{ID: core.NodeID(name), Inc: core.Inc{1}, Boot: 1 << (40 * i), Cfg: oneMember().Version}
		if err := m.Write(mark); err != nil {
			t.Fatal(err)
		}
		got, err := m.HighWaterMark()
		if err != nil || got != mark {
			t.Fatalf("recorded %+v, want %+v: %v", got, mark, err)
		}
		if files[i], err = os.Stat(m.path); err != nil {
			t.Fatal(err)
		}
	}
	if !os.SameFile(files[0], files[1]) {
		t.Error("the update created a new file")
	}
}

// foreignFiles is a file system whose existing files belong to another user.
type foreignFiles struct{ vfs.FS }

func (foreignFiles) OpenReadWrite(string, vfs.DiskWriteCategory, ...vfs.OpenOption) (vfs.File, error) {
	return nil, os.ErrPermission
}

func TestMarkerOfAnotherUserIsReplaced(t *testing.T) {
	m := NewMarker(foreignFiles{blockstore.Disk()}, t.TempDir(), "node1", "test")
	for boot := range uint64(2) {
		mark := core.HighWaterMark{ID: "node1", Inc: core.Inc{1}, Boot: boot + 1, Cfg: oneMember().Version}
		if err := m.Write(mark); err != nil {
			t.Fatal(err)
		}
		if got, err := m.HighWaterMark(); err != nil || got != mark {
			t.Fatalf("recorded %+v, want %+v: %v", got, mark, err)
		}
	}
}

func TestNoMarker(t *testing.T) {
	m := NewMarker(blockstore.Disk(), "", "node1", "test")
	if err := m.Write(core.HighWaterMark{Cfg: oneMember().Version}); err != nil || m.Exists() {
		t.Errorf("a marker without a directory: %v", err)
	}
	if err := m.CheckDir([]byte("anything"), core.Position{}); err != nil {
		t.Error(err)
	}
}

type stoppedElection core.HighWaterMark

func (s stoppedElection) HighWaterMark() core.HighWaterMark { return core.HighWaterMark(s) }

func (stoppedElection) Stopped() <-chan struct{} {
	stopped := make(chan struct{})
	close(stopped)
	return stopped
}

func oneMember() core.Configuration {
	return core.Configuration{
		Version: core.ConfigVersion{Ver: 1},
		Members: []core.Member{{ID: "node1", Inc: core.Inc{1}, Addr: "node1:7001", Voter: true}},
	}
}

func TestMarkerSurvivesPowerFailure(t *testing.T) {
	mark := core.HighWaterMark{ID: "node1", Inc: core.Inc{1}, Cfg: oneMember().Version}
	open := func(disk vfs.FS) *Marker { return NewMarker(disk, "/", "node1", "test") }
	update := func(what string, disk *vfs.MemFS) {
		t.Helper()
		mark.Boot++
		if err := open(disk).Write(mark); err != nil {
			t.Fatal(err)
		}
		if got, err := open(disk.CrashClone(vfs.CrashCloneCfg{})).HighWaterMark(); err != nil || got != mark {
			t.Fatalf("%s: recorded %+v, want %+v: %v", what, got, mark, err)
		}
	}
	disk := vfs.NewCrashableMem()
	update("new file", disk)
	update("existing file", disk)

	interrupted, path := vfs.NewCrashableMem(), open(disk).path
	if err := vfs.CopyAcrossFS(disk, path, interrupted, path); err != nil {
		t.Fatal(err)
	}
	update("file whose directory was never synced", interrupted)
}
