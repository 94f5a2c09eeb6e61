package rootcmd

import (
	"flag"
	"os"
	"path/filepath"
	"testing"

	"github.com/baton-ha/baton/node/cli/clitest"
)

var backupName = flag.String("record-backup", "", "add a backup of this program to testdata/backups, with this name")

// The current binary can restore the backups of every release. This covers the formats of everything in a backup: the
// export, the config, the genesis file and the key file.
func TestOldBackups(t *testing.T) {
	if *backupName != "" {
		writeBackup(t, filepath.Join("testdata", "backups", *backupName))
	}
	stores, err := filepath.Glob("testdata/backups/*")
	if err != nil || len(stores) == 0 {
		t.Fatal(stores, err)
	}
	for _, store := range stores {
		s := &site{t: t, program: batonProgram(), store: store, key: filepath.Join(t.TempDir(), "key")}
		s.copySecret(filepath.Join(store, "test.key"), s.key)
		clitest.MustContain(t, s.mustSucceed(s.verify()...), "mine has the state of block 3, and the blocks from 1 on")
		next, restore := s.successor(1)
		s.mustSucceed(append(restore, "--force", "listener")...) // another test may be using the recorded address
		s.mustSucceed(next.on(0, "config check --local")...)
	}
}

// writeBackup creates a directory with a backup of three payments, and its key.
func writeBackup(t *testing.T, dir string) {
	t.Helper()
	s := newSite(t, 1)
	s.start()
	for range 3 {
		s.pay()
	}
	s.backUp(0)
	s.must(os.CopyFS(dir, os.DirFS(s.store)))
	s.copySecret(s.key, filepath.Join(dir, "test.key"))
}

func (s *site) copySecret(from, to string) {
	s.t.Helper()
	data, err := os.ReadFile(from)
	s.must(err)
	s.must(os.WriteFile(to, data, 0o600))
}
