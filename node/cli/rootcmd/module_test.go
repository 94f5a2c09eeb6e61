package rootcmd

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/cli/clitest"
)

// importLine returns the line that adds a module to a binary, as modules_test.go does.
func importLine(module string) string {
	return `import _ "github.com/baton-ha/baton/node/modules/` + module + `"`
}

// A binary that lacks a module rejects the commands, files and URLs that require it, and prints the missing line.
func TestMissingModules(t *testing.T) {
	bare := New("baton", nil, chain.Ledger())
	dir, conf := cluster(t, "--indexers", "1")
	clitest.MustSucceed(t, bare, "config", "check", "--config", conf)
	clitest.MustContain(t, clitest.MustFail(t, bare, "demo"), "unknown command")
	clitest.MustContain(t, clitest.MustFail(t, bare, "bridge", "deploy", "--dir", dir), importLine("bridge"))
	clitest.MustContain(t, clitest.MustFail(t, bare, "init", "--out", t.TempDir(), "--submitters", "1"),
		importLine("bridge"))
	clitest.MustContain(t, clitest.MustFail(t, bare, "version", "--versions", "renamed"), "unknown flag")
	mustSucceed(t, "version", "--versions", "renamed")
	key := filepath.Join(t.TempDir(), "backup.key")
	mustSucceed(t, "key", "backup", "--genesis", filepath.Join(conf, "../../genesis.json"), "--out", key)
	clitest.MustContain(t, clitest.MustFail(t, bare, "backup", "verify", "--key", key, "--from", "s3://bucket"),
		"s3://bucket", importLine("s3"))
	clitest.MustContain(t, clitest.MustFail(t, bare, "init", "--out", t.TempDir(), "--indexers", "1"),
		importLine("index"))
	clitest.MustContain(t, clitest.MustFail(t, bare, "tx", "withdraw", "--api", "x"), `unknown command "withdraw"`)
	indexer := filepath.Join(dir, "indexer1", "config.json")
	for _, command := range [][]string{{"config", "check"}, {"run", "--no-supervise", "--allow-debugger"}} {
		clitest.MustContain(t, clitest.MustFail(t, bare, append(command, "--config", indexer)...),
			"index.database", importLine("index"))
	}

	path := filepath.Join(dir, "genesis.json")
	genesis, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, append([]byte(`{"bridges":[{}],`), genesis[1:]...), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, command := range [][]string{{"config", "check"}, {"run", "--no-supervise", "--allow-debugger"}} {
		clitest.MustContain(t, clitest.MustFail(t, bare, append(command, "--config", conf)...),
			"bridges", importLine("bridge"))
	}
}
