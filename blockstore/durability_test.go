package blockstore

import (
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/baton-ha/baton/blockstore/merkle"
)

// withoutBackgroundSync returns options with which only explicit syncs make a write durable.
func withoutBackgroundSync(fs vfs.FS) Options {
	o := testOptions(fs)
	o.walSyncDelay = time.Hour
	return o
}

func TestReplaceFileIsDurable(t *testing.T) {
	mem := vfs.NewCrashableMem()
	must(t, MakeDir(mem, "a/b"))
	for _, want := range []string{"old", "new"} {
		must(t, ReplaceFile(mem, "a/b/file", want))
		if got, err := ReadFile(mem.CrashClone(vfs.CrashCloneCfg{}), "a/b/file"); err != nil || string(got) != want {
			t.Errorf("after a power failure, the file contains %q (%v), want %q", got, err, want)
		}
	}
}

// Each of these operations must be durable when it returns.
func TestMaintenanceIsDurable(t *testing.T) {
	l := emptyLedger(3)
	withSnapshot := func(use func(*SnapshotWriter) error) func(*Store) error {
		return func(s *Store) error {
			w, err := s.NewSnapshotWriter(t.Context())
			if err != nil {
				return err
			}
			defer w.Close()
			return use(w)
		}
	}
	for name, operation := range map[string]func(*Store) error{
		"Uncommit":         (*Store).Uncommit,
		"MarkStateCorrupt": (*Store).MarkStateCorrupt,
		"SetImportState":   func(s *Store) error { return s.SetImportState(Importing) },
		"TrustUpTo":        func(s *Store) error { return s.TrustUpTo(1) },
		"ResetState":       func(s *Store) error { return s.ResetState(nil) },
		"SaveState": func(s *Store) error {
			_, err := s.SaveState(t.Context(), merkle.Empty(s), 1, l.blocks[1].Hash())
			return err
		},
		"SaveRetentionTime": func(s *Store) error {
			s.SaveRetentionTime(1, true)
			return s.Write(Batch{NoSync: true}) // only waits for the queue
		},
		"BackgroundSync": func(s *Store) error {
			defer s.wal.sync()
			return s.Write(Batch{Recovery: []byte("state"), NoSync: true})
		},
		"TooLargeForJournal": func(s *Store) error { return s.Write(Batch{Recovery: make([]byte, testRing)}) },
		"Finish": withSnapshot(func(w *SnapshotWriter) error {
			_, err := w.Finish(l.finals(3, 3)[0])
			return err
		}),
		"LargeSnapshot": withSnapshot(func(w *SnapshotWriter) error { return w.write(&backgroundWrite{}, unsyncedBytes) }),
	} {
		t.Run(name, func(t *testing.T) {
			mem := vfs.NewCrashableMem()
			s := mustOpenWith(t, withoutBackgroundSync(mem))
			write(t, s, Batch{Append: l.blocks[:3], Commit: commitTo(l.blocks[2], 1, 1)})
			before := s.summary.Load().seq
			must(t, operation(s))
			crashed := mustOpen(t, mem.CrashClone(vfs.CrashCloneCfg{}))
			if got, want := crashed.summary.Load().seq, s.summary.Load().seq; got != want || want == before {
				t.Errorf("the operation advanced from write group %d to %d, and %d is durable", before, want, got)
			}
			if got, want := len(crashed.Recovery()), len(s.Recovery()); got != want {
				t.Errorf("the recovery record has %d bytes, want %d", got, want)
			}
		})
	}
}

// Open creates or restores a directory. A power failure directly afterwards must not undo that work.
func TestOpenIsDurable(t *testing.T) {
	for name, mem := range map[string]*vfs.MemFS{
		"create":  vfs.NewCrashableMem(),
		"restore": dirWithoutLastWrite(t, Batch{Append: chain(1)}, Batch{Election: []byte("a vote")}),
	} {
		t.Run(name, func(t *testing.T) {
			s := mustOpenWith(t, withoutBackgroundSync(mem))
			crashed := mustOpen(t, mem.CrashClone(vfs.CrashCloneCfg{}))
			if got, want := fingerprint(t, crashed), fingerprint(t, s); got != want {
				t.Errorf("after a power failure:\n%swant\n%s", got, want)
			}
		})
	}
}

// Pebble may refer to a new manifest before it syncs the directory.
func TestNewManifestIsDurable(t *testing.T) {
	const name = "MANIFEST-000001"
	mem := vfs.NewCrashableMem()
	fs := &failStopFS{FS: mem, report: func(err error) { t.Error(err) }}
	f, err := fs.Create(name, vfs.WriteCategoryUnspecified)
	must(t, err)
	must(t, f.Close())
	_, err = mem.CrashClone(vfs.CrashCloneCfg{}).Stat(name)
	must(t, err)
}
