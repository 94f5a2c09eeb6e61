package cli

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/baton-ha/baton/node/cli/clitest"
)

// The current binary can restore these backups of the stock binary. This covers the formats of everything in a backup:
// the export, the config, the genesis file and the key file. New fixtures belong in node/test/compat/stored.
func TestOldBackups(t *testing.T) {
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

func (s *site) copySecret(from, to string) {
	s.t.Helper()
	data, err := os.ReadFile(from)
	s.must(err)
	s.must(os.WriteFile(to, data, 0o600))
}
