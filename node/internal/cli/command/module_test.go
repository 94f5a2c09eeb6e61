package command

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/internal/cli/clitest"
)

// A binary that lacks a module rejects the files and URLs that require it, and names the missing package.
func TestMissingModules(t *testing.T) {
	bare := New("baton", nil, chain.Ledger{})
	dir, conf := cluster(t, "--indexers", "1")
	clitest.MustSucceed(t, bare, "config", "check", "--config", conf)
	for _, name := range []string{"bridge", "demo"} {
		clitest.MustContain(t, clitest.MustFail(t, bare, name), "unknown command")
	}
	clitest.MustContain(t, clitest.MustFail(t, bare, "version", "--versions", "renamed"), "unknown flag")
	mustSucceed(t, "version", "--versions", "renamed")
	key := filepath.Join(t.TempDir(), "backup.key")
	mustSucceed(t, "key", "backup", "--genesis", filepath.Join(conf, "../../genesis.json"), "--out", key)
	clitest.MustContain(t, clitest.MustFail(t, bare, "backup", "verify", "--key", key, "--from", "s3://bucket"),
		"s3://bucket", "node/modules/s3")
	clitest.MustContain(t, clitest.MustFail(t, bare, "init", "--out", t.TempDir(), "--indexers", "1"), "node/modules/index")
	clitest.MustContain(t, clitest.MustFail(t, bare, "tx", "withdraw", "--api", "x"), `unknown command "withdraw"`)
	indexer := filepath.Join(dir, "indexer1", "config.json")
	for _, command := range [][]string{{"config", "check"}, {"run", "--no-supervise", "--allow-debugger"}} {
		clitest.MustContain(t, clitest.MustFail(t, bare, append(command, "--config", indexer)...),
			"index.database", "node/modules/index")
	}

	path := filepath.Join(dir, "genesis.json")
	genesis, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, append([]byte(`{"bridges":[{}],`), genesis[1:]...), 0o600); err != nil {
		t.Fatal(err)
	}
	clitest.MustContain(t, clitest.MustFail(t, bare, "config", "check", "--config", conf), "bridges", "node/modules/bridge")
}
