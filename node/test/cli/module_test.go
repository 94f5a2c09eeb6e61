package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/cli/clitest"
	"github.com/baton-ha/baton/node/cli/rootcmd"
)

// importLine returns the line that adds a module to a binary, as main_test.go does.
func importLine(module string) string {
	return `import _ "github.com/baton-ha/baton/node/modules/` + module + `"`
}

// A binary that lacks a module rejects the commands, flags and files that require it, and prints the missing line.
func TestMissingModules(t *testing.T) {
	bare := rootcmd.New("baton", nil, chain.Ledger())
	dir, conf := cluster(t, "--indexers", "1")
	clitest.MustSucceed(t, bare, "config", "check", "--config", conf)
	clitest.MustContain(t, clitest.MustFail(t, bare, "demo"), "unknown command")
	clitest.MustContain(t, clitest.MustFail(t, bare, "bridge", "deploy", "--dir", dir), importLine("bridge"))
	clitest.MustContain(t, clitest.MustFail(t, bare, "init", "--out", t.TempDir(), "--submitters", "1"),
		importLine("bridge"))
	clitest.MustContain(t, clitest.MustFail(t, bare, "version", "--versions", "renamed"), "unknown flag")
	mustSucceed(t, "version", "--versions", "renamed")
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

// Without the s3 module, every command that would open a bucket prints the missing line.
func TestBucketsRequireS3Module(t *testing.T) {
	const bucket = "s3://bucket/chain"
	bare := rootcmd.New("baton", nil, chain.Ledger())
	dir, conf := cluster(t, "--chain-id", "test")
	key := filepath.Join(t.TempDir(), "backup.key")
	recipient := mustSucceed(t, "key", "backup", "--genesis", filepath.Join(dir, "genesis.json"), "--out", key)

	for _, command := range [][]string{
		{"backup", "verify"},
		{"backup", "blocks"},
		{"restore", "--hosts", "127.0.0.1,127.0.0.2,127.0.0.3", "--out", filepath.Join(t.TempDir(), "restored")},
	} {
		clitest.MustContain(t, clitest.MustFail(t, bare, append(command, "--key", key, "--from", bucket)...),
			bucket, importLine("s3"))
	}

	useBucket := []string{
		"config", "set", "--config", conf, "backup.to", bucket, "backup.recipient", strings.TrimSpace(recipient),
	}
	clitest.MustContain(t, clitest.MustFail(t, bare, useBucket...), "backup.to", importLine("s3"))
	mustSucceed(t, useBucket...)
	for _, command := range [][]string{
		{"config", "check"},
		{"run", "--no-supervise", "--allow-debugger"},
		{"backup"},
		{"recover", "show"},
		{"recover", "start", "--chain-id", "test"},
	} {
		clitest.MustContain(t, clitest.MustFail(t, bare, append(command, "--config", conf)...), importLine("s3"))
	}
}
