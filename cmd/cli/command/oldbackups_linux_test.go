package command

import (
	"flag"
	"os"
	"path/filepath"
	"testing"

	"github.com/baton-ha/baton/cmd/cli/internal/clitest"
)

var backupName = flag.String("record-backup", "", "add a backup of this program to testdata/backups, with this name")

// This program restores the backups of all releases. A backup contains an export, a config, a genesis and a key file.
func TestOldBackups(t *testing.T) {
	if *backupName != "" {
		writeBackups(t, filepath.Join("testdata", "backups", *backupName))
	}
	archives, err := filepath.Glob("testdata/backups/*/*.backup")
	if err != nil || len(archives) == 0 {
		t.Fatal(archives, err)
	}
	for _, archive := range archives {
		s := &site{t: t, store: archive, key: filepath.Join(t.TempDir(), "key")}
		s.copySecret(filepath.Join(filepath.Dir(archive), "test.key"), s.key)
		next, restore := s.successor(1)
		var res restoreResult
		// Another test may listen at the recorded address.
		clitest.ReadJSON(t, good(t, append(restore, "--force", "--json")...), &res)
		if b := res.Backup; b.ChainID != "mine" || b.To != 3 {
			t.Errorf("%s: %+v", archive, b)
		}
		good(t, next.on(0, "config check --local")...)
	}
}

// writeBackups creates a directory with two backups of three payments, and their key.
func writeBackups(t *testing.T, dir string) {
	t.Helper()
	s := newSite(t, 1)
	s.must(os.Mkdir(dir, 0o755))
	s.set(0, "state.checkpoint_blocks", "2")
	s.start()
	for range 3 {
		s.pay()
	}
	for name, command := range map[string]string{"blocks": "backup", "state": "backup --state"} {
		s.store = t.TempDir()
		s.set(0, "backup.to", s.store)
		good(t, s.on(0, command)...)
		files, err := filepath.Glob(filepath.Join(s.store, "*.backup"))
		s.must(err)
		s.copySecret(files[0], filepath.Join(dir, name+".backup"))
	}
	s.copySecret(s.key, filepath.Join(dir, "test.key"))
}

func (s *site) copySecret(from, to string) {
	s.t.Helper()
	data, err := os.ReadFile(from)
	s.must(err)
	s.must(os.WriteFile(to, data, 0o600))
}
