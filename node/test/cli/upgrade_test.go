package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/cli/clitest"
	"github.com/baton-ha/baton/node/cli/cmdutil"
	"github.com/baton-ha/baton/node/cli/rootcmd"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
)

// upgradeable is a single-node chain that started with version shop-1. The newer program also contains shop-2.
type upgradeable struct {
	older, newer *rootcmd.CLI
	dir, conf    string
}

func newUpgradeable(t *testing.T, initArgs ...string) *upgradeable {
	t.Helper()
	u := &upgradeable{
		older: rootcmd.New("shop", cmdutil.Registered(), shop("shop-1")),
		newer: rootcmd.New("shop", cmdutil.Registered(), shop("shop-2"), shop("shop-1")),
		dir:   filepath.Join(t.TempDir(), "cluster"),
	}
	args := append([]string{"init", "--out", u.dir, "--nodes", "1", "--hosts", clitest.UniqueHost()}, initArgs...)
	if code, _, stderr := execute(t, u.older, args...); code != 0 {
		t.Fatal(stderr)
	}
	u.conf = filepath.Join(u.dir, "node1", "config.json")
	return u
}

// start runs the node with program p until stop is called.
func (u *upgradeable) start(t *testing.T, p *rootcmd.CLI) (stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	t.Cleanup(cancel)
	var log bytes.Buffer
	ended := make(chan int, 1)
	go func() {
		ended <- p.Execute(ctx, []string{"run", "--no-supervise", "--config", u.conf}, &bytes.Buffer{}, &log)
	}()
	return func() {
		t.Helper()
		cancel()
		if code := <-ended; code != 0 {
			t.Fatal(log.String())
		}
	}
}

// await repeats a command until its stdout contains want.
func (u *upgradeable) await(t *testing.T, want string, args ...string) {
	t.Helper()
	for startedAt := time.Now(); ; {
		_, stdout, stderr := execute(t, u.newer, append(args, "--config", u.conf)...)
		if strings.Contains(stdout, want) {
			return
		}
		if time.Since(startedAt) > waitTimeout {
			t.Fatalf("%v: %s%s", args, stdout, stderr)
		}
	}
}

// After the chain has upgraded, an older binary cannot execute the new blocks. It must not report the data directory as
// corrupt because of that.
func TestVerifyWithOlderBinary(t *testing.T) {
	u := newUpgradeable(t)
	stop := u.start(t, u.newer)
	u.await(t, "version shop-2 since block 3\nthe chain now runs shop-2", "upgrade", "propose", "--to", "shop-2",
		"--wait", "1m")
	stop()
	if code, stdout, stderr := execute(t, u.newer, "block", "verify", "--execute", "--config", u.conf); code != 0 ||
		!strings.Contains(stdout, "is valid: 3 blocks") {
		t.Errorf("the newer program: %s%s", stdout, stderr)
	}
	code, _, stderr := execute(t, u.older, "block", "verify", "--execute", "--config", u.conf)
	if code != 1 || !strings.Contains(stderr, `this binary lacks the required application version: "shop-2"`) ||
		strings.Contains(stderr, "corrupt") {
		t.Errorf("the older program: status %d, %s", code, stderr)
	}
}

func TestLostAdmitIsReported(t *testing.T) {
	u := newUpgradeable(t)
	// The second version has no admission check.
	first, second := shop("shop-1"), chain.App{Name: "shop", Version: "shop-2"}
	second.Handlers = chain.Handlers{chain.Transfers()}
	withNilAdmit := second
	withNilAdmit.Handlers = chain.Handlers{chain.Transfers(), chain.OnAdmit(nil)}
	mistaken := rootcmd.New("shop", cmdutil.Registered(), withNilAdmit, first)
	for _, command := range [][]string{{"config", "check"}, {"run", "--no-supervise"}} {
		code, stdout, stderr := execute(t, mistaken, append(command, "--config", u.conf)...)
		if code == 0 || !strings.Contains(stdout+stderr, "OnAdmit: the function is nil") {
			t.Fatalf("%v: status %d, %s%s", command, code, stdout, stderr)
		}
	}

	u.newer = rootcmd.New("shop", cmdutil.Registered(), second, first)
	defer u.start(t, u.newer)()
	u.await(t, `"state": "leader"`, "status", "--json")
	for _, command := range []string{"rehearse", "propose"} {
		code, stdout, stderr := execute(t, u.newer, "upgrade", command, "--to", "shop-2", "--force", "--config", u.conf)
		if code != 0 || !strings.Contains(stderr, "warning: version shop-2 drops the admission check") {
			t.Errorf("%s: status %d, %s%s", command, code, stdout, stderr)
		}
	}
}

// After an upgrade, the binary may drop the first version. A new replica then has to fetch a snapshot from other nodes.
func TestNewReplicaWithoutTheFirstVersion(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	u := newUpgradeable(t)
	host, _, _ := strings.Cut(apiListen(t, u.conf), ":")
	u.await(t, "", "config", "set", "sync.listen", host+":7003")
	defer u.start(t, u.newer)()
	u.await(t, "version shop-2 since block 3", "upgrade", "propose", "--to", "shop-2", "--wait", "1m")

	latest := rootcmd.New("shop", cmdutil.Registered(), shop("shop-2"))
	replica := &upgradeable{older: latest, newer: latest, conf: writeReplica(t, u.dir, host, clitest.UniqueHost())}
	if code, _, stderr := execute(t, latest, "config", "check", "--config", replica.conf); code != 0 {
		t.Fatal(stderr)
	}
	defer replica.start(t, latest)()
	replica.await(t, "shop-2", "block", "show", "latest")
}

// An operator follows the guide, but forgets a replica that serves the clients. The proposal is refused until the
// replica has the new version, so that the replica keeps serving across the switch.
func TestUpgradeLeavesNoReplicaBehind(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	payer := filepath.Join(t.TempDir(), "payer.json")
	funds := strings.TrimSpace(mustSucceed(t, "key", "new", "--out", payer)) + "=100"
	u := newUpgradeable(t, "--fund", funds, "--listeners", "1/1") // a proposal stays pending until it is confirmed
	host, _, _ := strings.Cut(apiListen(t, u.conf), ":")
	u.await(t, "", "config", "set", "sync.listen", host+":7003")
	defer u.start(t, u.newer)()
	replica := &upgradeable{newer: u.newer, conf: writeReplica(t, u.dir, host, clitest.UniqueHost())}
	stop := replica.start(t, u.older)
	propose := []string{"upgrade", "propose", "--to", "shop-2"}
	const named, lacks = "replica replica1 at ", " lacks version shop-2: its binary contained only shop-1"

	u.await(t, "is pending", append(propose, "--ignore-replicas")...)
	u.await(t, lacks, "upgrade", "status")
	replica.await(t, lacks, "upgrade", "status")
	u.await(t, "no upgrade is pending", "upgrade", "cancel")
	for _, flag := range []string{"--force=false", "--force"} {
		code, stdout, stderr := execute(t, u.newer, append(propose, flag, "--config", u.conf)...)
		if code != 1 {
			t.Fatalf("%s: status %d, %s%s; want a refusal", flag, code, stdout, stderr)
		}
		clitest.MustContain(t, stderr, named, lacks, "--ignore-replicas")
	}
	code, _, stderr := execute(t, u.newer, append(propose, "--ignore-replicas", "--config", u.conf)...)
	if code != 0 || !strings.Contains(stderr, "warning: "+named) {
		t.Errorf("--ignore-replicas: status %d, %s; want a warning", code, stderr)
	}
	u.await(t, "no upgrade is pending", "upgrade", "cancel")

	stop()
	defer replica.start(t, u.newer)()
	u.await(t, "is pending", propose...)
	clitest.MustSucceed(t, u.newer, "upgrade", "confirm", "--to", "shop-2", "--api", at(host),
		"--key", filepath.Join(u.dir, "listeners", "listener1.json"))
	replica.await(t, `"chain_version": "shop-2"`, "block", "show", "latest", "--json")
	clitest.MustSucceed(t, u.newer, "tx", "transfer", "--api", "http://"+apiListen(t, replica.conf), "--key", payer,
		"--to", receiver, "--amount", "1")
}

// Listeners and approvers are replicas, and the guide changes their upgrade.to setting without a restart.
func TestReplicaReloadsUpgradeTo(t *testing.T) {
	u := newUpgradeable(t)
	host, _, _ := strings.Cut(apiListen(t, u.conf), ":")
	replica := &upgradeable{newer: u.newer, conf: writeReplica(t, u.dir, host, clitest.UniqueHost())}
	defer replica.start(t, u.newer)()
	replica.await(t, "nothing changed", "reload")
	clitest.MustSucceed(t, u.newer, "config", "set", "--config", replica.conf, "upgrade.to", "shop-2")
	var done adminapi.ReloadResult
	clitest.ReadJSON(t, clitest.MustSucceed(t, u.newer, "reload", "--config", replica.conf, "--json"), &done)
	if !slices.Equal(done.Changed, []string{"upgrade.to"}) {
		t.Errorf("reloaded %+v, want upgrade.to to take effect", done)
	}
}

// Every operator mistake during an upgrade produces a one-line error that says what to do, and changes nothing.
func TestUpgradeMistakes(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	u := newUpgradeable(t, "--listeners", "1/1")
	api := "http://" + apiListen(t, u.conf)
	listener, stranger := filepath.Join(u.dir, "listeners", "listener1.json"),
		filepath.Join(u.dir, "node1", "keys", "node.json")
	confirm := func(key, to string, more ...string) []string {
		return append([]string{"upgrade", "confirm", "--api", api, "--key", key, "--to", to}, more...)
	}
	propose := func(to string, more ...string) []string {
		return append([]string{"upgrade", "propose", "--config", u.conf, "--to", to}, more...)
	}
	status := func() string {
		t.Helper()
		code, stdout, stderr := execute(t, u.newer, "upgrade", "status", "--api", api, "--json")
		if code != 0 {
			t.Fatal(stderr)
		}
		_, block, _ := execute(t, u.newer, "block", "show", "latest", "--config", u.conf)
		return stdout + block
	}
	mistake := func(want string, args []string) {
		t.Helper()
		before := status()
		code, stdout, stderr := execute(t, u.newer, args...)
		errorLines := strings.Count(stderr, "\n") - strings.Count(stderr, "progress: ")
		if code != 1 || errorLines != 1 || !strings.Contains(stderr, want) {
			t.Errorf("%v: status %d, %s%s, want %q", args, code, stdout, stderr, want)
		}
		if after := status(); after != before {
			t.Errorf("%v has changed\n%s to\n%s", args, before, after)
		}
	}

	stop := u.start(t, u.newer)
	u.await(t, "version shop-1 since block 1", "upgrade", "status")
	u.await(t, `"state": "leader"`, "status", "--json") // its takeover is complete
	rehearse := []string{"upgrade", "rehearse", "--config", u.conf, "--to", "shop-2"}
	mistake("this node is the leader", rehearse)
	if code, stdout, stderr := execute(t, u.newer, append(rehearse, "--force")...); code != 0 ||
		!strings.Contains(stdout, "0 transactions would be rejected") {
		t.Errorf("rehearse: status %d, %s%s", code, stdout, stderr)
	}
	mistake("version \"shop 2\" is not a valid name (1 to 64 characters", propose("shop 2"))
	mistake("the chain is already running version shop-1", propose("shop-1"))
	mistake("no node can run shop-3: install a binary with a working implementation of that version first; node1: the binary contains only shop-2, shop-1",
		propose("shop-3"))
	mistake("no upgrade is proposed", []string{"upgrade", "cancel", "--config", u.conf})
	mistake("no upgrade is pending: an operator must first run", confirm(listener, "shop-2"))

	if code, _, stderr := execute(t, u.newer, propose("shop-2", "--wait", "1ms")...); code != 1 ||
		!strings.Contains(stderr, "has not switched to shop-2 after 1ms, and the proposal remains pending: "+
			"the proposal is confirmed by 0 of 1 listeners") {
		t.Errorf("status %d, %s", code, stderr)
	}
	mistake("the pending upgrade is to shop-2 (proposed in block 1), not shop-3: nothing was confirmed",
		confirm(listener, "shop-3"))
	mistake("the confirmation does not match the current proposal, which is version shop-2 (block 1): review that proposal before confirming again",
		confirm(listener, "shop-2", "--proposed-at", "7"))
	mistake("not a listener or approver", confirm(stranger, "shop-2"))
	if code, _, stderr := execute(t, u.newer, confirm(listener, "shop-2")...); code != 0 {
		t.Fatal(stderr)
	}
	u.await(t, "version shop-2 since block 4\nno upgrade is pending", "upgrade", "status")
	mistake("version shop-1 was already used for blocks 1 to 3: choose a new code version", propose("shop-1"))
	mistake("the chain already runs shop-2: there is nothing to confirm", confirm(listener, "shop-2"))
	stop()

	// Binaries whose versions do not match the data directory refuse to run.
	before := dirContent(t, u.dir)
	code, _, stderr := execute(t, u.older, "run", "--no-supervise", "--config", u.conf)
	if code != 1 || strings.Count(stderr, "\n") != 1 ||
		!strings.Contains(stderr,
			"requires version shop-2, but this binary contains only shop-1: install the newer binary") {
		t.Errorf("an old program: status %d, %s", code, stderr)
	}
	onlyNew := rootcmd.New("shop", cmdutil.Registered(), shop("shop-3"))
	code, _, stderr = execute(t, onlyNew, "run", "--no-supervise", "--config", u.conf)
	if code != 1 || strings.Count(stderr, "\n") != 1 || !strings.Contains(stderr, "shop-3") {
		t.Errorf("a program without the chain's versions: status %d, %s", code, stderr)
	}
	if after := dirContent(t, u.dir); after != before {
		t.Errorf("files outside the database were changed:\n%s\nnow\n%s", before, after)
	}
	stop = u.start(t, u.newer)
	u.await(t, "version shop-2 since block 4\nno upgrade is pending", "upgrade", "status")
	stop()
}

// apiListen returns the api.listen setting of a config file.
func apiListen(t *testing.T, conf string) string {
	t.Helper()
	data, err := os.ReadFile(conf)
	if err != nil {
		t.Fatal(err)
	}
	var c struct {
		API struct {
			Listen string `json:"listen"`
		} `json:"api"`
	}
	if err := json.Unmarshal(data, &c); err != nil {
		t.Fatal(err)
	}
	return c.API.Listen
}

// dirContent returns the files under dir. It skips the database files, because every start rewrites the database's log.
func dirContent(t *testing.T, dir string) string {
	t.Helper()
	var out strings.Builder
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() || filepath.Base(filepath.Dir(path)) == "data" {
			return err
		}
		data, err := os.ReadFile(path)
		out.WriteString(path + " " + string(data) + "\n")
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return out.String()
}
