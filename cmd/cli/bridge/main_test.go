package bridge

import (
	"path/filepath"
	"testing"

	"github.com/baton-ha/baton/cmd/cli/command"
	"github.com/baton-ha/baton/cmd/cli/internal/clitest"
	"github.com/baton-ha/baton/node/chain"
)

func batonProgram() *command.Program {
	return command.New("baton", []command.Module{Module{}}, chain.Ledger{})
}

func good(t *testing.T, args ...string) string {
	t.Helper()
	return clitest.Good(t, batonProgram(), args...)
}

func refused(t *testing.T, args ...string) string {
	t.Helper()
	return clitest.Refused(t, batonProgram(), args...)
}

// cluster writes a new cluster and returns its directory.
func cluster(t *testing.T, args ...string) string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "cluster")
	good(t, append([]string{"init", "--out", dir}, args...)...)
	return dir
}
