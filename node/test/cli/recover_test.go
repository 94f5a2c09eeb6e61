package cli

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/cli/clitest"
	"github.com/baton-ha/baton/node/internal/recovery"
)

// crashedDir runs a single-node cluster for three blocks and stops it. It returns the node's config file and data
// directory, and a second data directory that contains the same blocks but, as after a crash, does not record the last
// block as final.
func crashedDir(t *testing.T, host string) (conf, data, crashed string) {
	t.Helper()
	me := filepath.Join(t.TempDir(), "me.json")
	pub := strings.TrimSpace(mustSucceed(t, "key", "new", "--out", me))
	dir, conf := cluster(t, "--nodes", "1", "--hosts", host, "--fund", pub+"=100", "--chain-id", "mine")
	node := start(t, conf, "--no-supervise")
	for range 3 {
		mustSucceed(t, "tx", "transfer", "--api", at(host), "--key", me, "--to", strings.Repeat("1", 64), "--amount", "1")
	}
	clitest.MustContain(t, mustFail(t, "recover", "start", "--config", conf, "--chain-id", "mine"), "stop the node")
	clitest.MustContain(t, mustFail(t, "recover", "keep", "--config", conf, "--chain-id", "mine"), "nothing to decide")
	clitest.MustContain(t, mustFail(t, "block", "accept-loss", "--config", conf), "no history")
	clitest.MustContain(t, mustSucceed(t, "recover", "show", "--config", conf), "node1, running", "durable height  3",
		"led by node1")
	node.wait(t)

	data = filepath.Join(dir, "node1", "data")
	crashed = filepath.Join(dir, "crashed")
	file := filepath.Join(dir, "two.baton")
	mustSucceed(t, "block", "export", "--config", conf, "--out", file, "--to", "2")
	clitest.MustContain(t, mustFail(t, "block", "export", "--config", conf, "--out", file, "--to", "1"),
		"choose a new file")
	mustSucceed(t, "block", "import", "--config", conf, "--in", file, "--data-dir", crashed)
	from, errFrom := blockstore.OpenReader(nil, data)
	to, errTo := blockstore.Open(blockstore.Options{Dir: crashed})
	if err := errors.Join(errFrom, errTo); err != nil {
		t.Fatal(err)
	}
	last, err := from.Block(3)
	if err == nil {
		err = to.Write(blockstore.Batch{Append: []*block.Block{last}})
	}
	if err := errors.Join(err, from.Close(), to.Close()); err != nil {
		t.Fatal(err)
	}
	return conf, data, crashed
}

func TestRecoverFromCrashedDir(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	host := clitest.UniqueHost()
	conf, data, crashed := crashedDir(t, host)
	for _, command := range [][]string{{"block", "verify"}, {"block", "export", "--out", crashed + ".baton"}} {
		code, _, stderr := execute(t, batonProgram(), append(command, "--config", conf, "--data-dir", crashed)...)
		if code != 0 {
			t.Errorf("%v ends with %d", command, code)
		}
		clitest.MustContain(t, stderr, "blocks 3 to 3", "recover start")
	}
	if err := os.RemoveAll(data); err != nil {
		t.Fatal(err)
	}
	clitest.MustContain(t, mustSucceed(t, "recover", "show", "--config", conf), "no: the data directory is empty")

	order := func(args ...string) []string {
		return append([]string{"recover", "start", "--config", conf}, args...)
	}
	clitest.MustContain(t, mustFail(t, order("--chain-id", "yours")...), `the chain "mine"`)
	clitest.MustContain(t, mustFail(t, order("--chain-id", "mine")...), "--from")
	clitest.MustContain(t, mustFail(t, order("--chain-id", "mine", "--from", conf)...), "will not start until")
	clitest.MustContain(t, mustFail(t, "run", "--config", conf, "--no-supervise"), "run it again")
	var report recovery.Formation
	clitest.ReadJSON(t, mustSucceed(t, order("--chain-id", "mine", "--from", crashed, "--json")...), &report)
	if report.Final.Height != 2 || report.Tip.Height != 3 || report.LostFrom != 3 {
		t.Errorf("%+v", report)
	}

	node := start(t, conf)
	awaitStatus(t, at(host), "the last block is final",
		func(s api.Status) bool { return s.TipHash == report.Tip.Hash })
	if code, log := node.wait(t); code != 0 {
		t.Errorf("status %d: %s", code, log)
	}
	mustSucceed(t, "block", "verify", "--config", conf, "--execute")
	text, err := os.ReadFile(filepath.Join(filepath.Dir(conf), "node1.recovery.txt"))
	if err != nil {
		t.Fatal(err)
	}
	clitest.MustContain(t, string(text), "was formed by node1", "Possibly lost: blocks from height 3 on")
}

// Files that root writes for a node must belong to the owner of the parent directory. If the test does not run as root,
// this holds trivially.
func TestRecoverKeepsTheOwner(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	conf, data, crashed := crashedDir(t, clitest.UniqueHost())
	if err := os.RemoveAll(data); err != nil {
		t.Fatal(err)
	}
	home, user := filepath.Dir(conf), os.Geteuid()
	if user == 0 {
		user = 12345
	}
	if err := os.Chown(home, user, -1); err != nil {
		t.Fatal(err)
	}
	mustSucceed(t, "recover", "start", "--config", conf, "--chain-id", "mine", "--from", crashed)
	for _, name := range []string{"data", "node1.recovery.txt"} {
		err := filepath.Walk(filepath.Join(home, name), func(path string, info fs.FileInfo, err error) error {
			if err == nil && int(info.Sys().(*syscall.Stat_t).Uid) != user {
				t.Errorf("%s does not belong to user %d", path, user)
			}
			return err
		})
		if err != nil {
			t.Error(err)
		}
	}
}

// A node initialized with --systemd is not permitted to start a new chain. `bootstrap` grants that permission once,
// either before or after the node starts.
func TestBootstrap(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	for _, running := range []bool{false, true} {
		host := clitest.UniqueHost()
		_, conf := cluster(t, "--systemd", "--hosts", host, "--chain-id", "mine")
		state := t.TempDir()
		if err := errors.Join(replace(conf, "/var/lib/baton/data", state+"/data"),
			replace(conf, `"/var/lib/baton"`, `"`+state+`"`)); err != nil {
			t.Fatal(err)
		}
		// other is a new chain with the same id, whose operator forgot to wipe the old data directory.
		_, other := cluster(t, "--systemd", "--hosts", host, "--chain-id", "mine")
		if err := errors.Join(replace(other, "/var/lib/baton/data", state+"/data"),
			replace(other, `"/var/lib/baton"`, `"`+state+`"`)); err != nil {
			t.Fatal(err)
		}
		permit := func() {
			clitest.MustContain(t, mustSucceed(t, "bootstrap", "--json", "--config", conf), `"changed": true`)
		}
		if !running {
			permit()
		}
		node := start(t, conf)
		if running {
			awaitStatus(t, at(host), "the node waits",
				func(s api.Status) bool { return strings.Contains(s.Health, "no permission") })
			permit()
		}
		awaitStatus(t, at(host), "the node leads", func(s api.Status) bool { return s.Leader != "" })
		clitest.MustContain(t, mustSucceed(t, "bootstrap", "--config", conf), "already exists; nothing changed")
		clitest.MustContain(t, mustFail(t, "bootstrap", "--config", other), "different genesis file")
		if code, log := node.wait(t); code != 0 {
			t.Errorf("status %d: %s", code, log)
		}
		clitest.MustContain(t, mustSucceed(t, "bootstrap", "--config", conf), "already exists; nothing changed")
		clitest.MustContain(t, mustFail(t, "bootstrap", "--config", other), "different genesis file")
		if _, err := os.Stat(filepath.Join(state, "data", "bootstrap")); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("the permission is left: %v", err)
		}
	}
}
