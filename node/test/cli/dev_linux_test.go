package cli

import (
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/baton-ha/baton/node/apptest"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/cli/clitest"
	"github.com/baton-ha/baton/node/cli/cmdutil"
	"github.com/baton-ha/baton/node/cli/rootcmd"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/localnet"
)

// devFixture runs `dev` as a separate process. Commands that the test runs in its own process can find it.
type devFixture struct {
	t            *testing.T
	port         int
	temp, output string
	process      *localnet.Process
}

func newDevFixture(t *testing.T) *devFixture {
	t.Helper()
	t.Setenv("XDG_STATE_HOME", t.TempDir())
	d := &devFixture{t: t, temp: t.TempDir()}
	var err error
	d.port, err = localnet.FindPorts(t.Context(), 3)
	d.must(err)
	return d
}

func (d *devFixture) must(err error) {
	d.t.Helper()
	if err != nil {
		d.t.Fatalf("%v; dev has printed:\n%s", err, localnet.Tail(d.output, 50))
	}
}

// start runs dev with one of the applications of TestMain, and waits for the banner.
func (d *devFixture) start(app string, args ...string) {
	d.t.Helper()
	cmd := exec.CommandContext(d.t.Context(), os.Args[0], append([]string{"dev", "--base-port", strconv.Itoa(d.port)}, args...)...)
	cmd.Env = append(cmd.Environ(), asBaton+"="+app, "TMPDIR="+d.temp)
	cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) }
	d.output = filepath.Join(d.t.TempDir(), "output")
	launcher := localnet.NewLauncher()
	d.t.Cleanup(launcher.Close)
	process, err := launcher.StartLogged(cmd, d.output, nil)
	d.must(err)
	d.t.Cleanup(func() { <-process.Exited() })
	d.process = process
	d.await("Ctrl-C")
}

// await waits until dev's output matches pattern, and returns the submatches.
func (d *devFixture) await(pattern string) (match []string) {
	d.t.Helper()
	re := regexp.MustCompile(pattern)
	d.must(localnet.Await(d.t.Context(), 2*time.Minute, pattern, func() (bool, error) {
		text, err := os.ReadFile(d.output)
		match = re.FindStringSubmatch(string(text))
		return match != nil || !d.process.Running(), err
	}))
	if match == nil {
		d.must(localnet.ErrStopped)
	}
	return match
}

func (d *devFixture) interrupt() {
	d.t.Helper()
	d.must(syscall.Kill(-d.process.PID(), syscall.SIGINT))
	<-d.process.Exited()
	d.must(d.process.Err())
}

// isClean reports whether dev has left no files, processes or registration behind.
func (d *devFixture) isClean() (bool, error) {
	files, _ := os.ReadDir(d.temp)
	_, _, stderr := baton(d.t, "account", "show", "bob")
	return len(files) == 0 && strings.Contains(stderr, "baton dev"), localnet.CheckPorts(d.t.Context(), d.port, 3)
}

func TestDev(t *testing.T) {
	d := newDevFixture(t)
	d.start("ledger")
	d.await("http://127.0.0.1:" + strconv.Itoa(d.port+2) + "/")
	d.await("alice +" + apptest.Account("alice").String())

	mustSucceed(t, strings.Fields(d.await(` (tx .*)\n`)[1])...) // the suggested command
	d.await(`block 1 +alice: transfer amount="1" asset="native" to=bob\n`)
	d.await(`event +transfer amount="1" asset="native" from=alice to=bob\n`)
	clitest.MustContain(t, mustSucceed(t, "account", "show", "bob"), "1000001")

	// The leader rejects the first transaction. The other two never reach it.
	mustFail(t, "tx", "transfer", "--key", "bob", "--to", "alice", "--amount", "5000000")
	d.await(`rejected +bob: transfer .*: insufficient funds.* \(insufficient_funds\)\n`)
	mustFail(t, "tx", "send", "--key", "bob", "--message", `{"type":"typo"}`)
	d.await(`rejected +bob: typo: .* \(malformed\)\n`)
	mustFail(t, "tx", "send", "--key", "alice", "--nonce", "0", "--message", `{"type":"noop"}`)
	d.await(`rejected +alice: noop: .* \(bad_nonce\)\n`)

	clitest.MustContain(t, mustFail(t, "tx", "transfer", "--key", "carol", "--to", "bob", "--amount", "1"),
		`"carol"`, "alice, bob", "key new")

	// The names must mean nothing on other chains, because their keys are public.
	clitest.MustContain(t, mustFail(t, "tx", "transfer", "--api", closedURL(), "--key", "alice", "--to", "bob", "--amount", "1"), `--to: "bob"`)

	d.interrupt()
	d.must(localnet.Await(t.Context(), time.Minute, "the cleanup", d.isClean))
	clitest.MustContain(t, mustFail(t, "account", "show", "bob"), "--api", "baton dev")
}

func TestDevRefuses(t *testing.T) {
	d := newDevFixture(t)
	port, apiPort := strconv.Itoa(d.port), strconv.Itoa(d.port+2)
	production, _ := cluster(t, "--nodes", "1")
	t.Setenv("TMPDIR", d.temp)
	clitest.MustContain(t, mustFail(t, "dev", "--dir", production), "did not create")
	clitest.MustContain(t, mustFail(t, "dev", "--nodes", "0"), "--nodes")
	clitest.MustContain(t, mustFail(t, "dev", "--version", "typo"), `"typo"`, chain.LedgerVersion)

	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:"+apiPort)
	d.must(err)
	clitest.MustContain(t, mustFail(t, "dev", "--base-port", port), "port "+apiPort+" is in use", "--base-port")
	d.must(l.Close())

	t.Setenv("BATON_API_LISTEN", "0.0.0.0:"+apiPort)
	clitest.MustContain(t, mustFail(t, "dev", "--base-port", port), "api.listen", "loopback")
	d.must(localnet.Await(t.Context(), time.Minute, "the cleanup", d.isClean))
}

func TestDevCluster(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	d := newDevFixture(t)
	d.start("ledger", "--nodes", "3")
	leader := d.await(`(node.) is the leader \(pid (\d+)\)`)
	pid, _ := strconv.Atoi(leader[2])
	d.must(syscall.Kill(pid, syscall.SIGKILL))
	mustSucceed(t, "tx", "transfer", "--key", "alice", "--to", "bob", "--amount", "1")
	d.await(`block 1 +alice`)
	d.await(leader[1] + " has died")
	d.await(`(?s)is the leader.*is the leader`)

	// After SIGTERM the supervisor exits too, so dev has to restart the node.
	pid, _ = strconv.Atoi(d.await(leader[1] + ` is running again \(pid (\d+)\)`)[1])
	d.must(syscall.Kill(pid, syscall.SIGTERM))
	d.await(`(?s)is running again.*is running again`)

	d.process.Kill()
	d.must(localnet.Await(t.Context(), time.Minute, "the cleanup", d.isClean))
}

func TestDevWithEditedApplication(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	d, dir := newDevFixture(t), t.TempDir()
	send := func() { mustSucceed(t, "tx", "send", "--key", "alice", "--message", `{"type":"do","what":"date"}`) }
	d.start("oops", "--dir", dir)
	send()
	d.interrupt()

	indexed := newOops("oops-1")
	indexed.Handlers[3] = chain.Uses(chain.NewMap("notes", chain.NewIndex("text", func(_, text string) string { return text })))
	for want, app := range map[string]chain.App{
		"different schema": indexed, "needs version oops-1": newOops("oops-2"), "name or genesis.json": chain.Ledger(),
	} {
		status, stdout, stderr := clitest.Run(t, rootcmd.New("baton", cmdutil.Registered(), app), "dev", "--dir", dir)
		if status != 1 || stdout != "" {
			t.Errorf("%s: got status %d and stdout %q", want, status, stdout)
		}
		clitest.MustContain(t, stderr, want, "delete")
	}
	clitest.MustContain(t, mustFail(t, "dev", "--dir", dir, "--nodes", "3"), "created with --nodes 1")
	clitest.MustContain(t, mustFail(t, "dev", "--dir", dir, "--app", `{"fee":"1"}`), "different --app")

	d.start("oops, changed", "--dir", dir) // its handler would give block 1 a different result
	send()
	d.await(`block 2 +alice`)
	d.interrupt()

	d.start("oops, seeded", "--dir", dir)
	d.await("Genesis method has changed")
	d.interrupt()

	d.start("oops, next", "--dir", dir)
	d.await(`upgrade propose .* --to oops-2`)
}

func TestDevMigration(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	d, dir := newDevFixture(t), t.TempDir()
	d.start("oops, next", "--dir", dir, "--version", "oops-1")
	d.await(`\(version oops-1\)`)
	// Blocks with and without events alternate, and each event must follow its own transaction.
	for _, message := range []string{`{"type":"do","what":"date"}`, `{"type":"noop"}`, hostileMessage} {
		mustSucceed(t, "tx", "send", "--key", "alice", "--message", message)
	}
	d.await(`block 1 .*\n.* event +dated\n.*block 2 .*\n.*block 3 .*\n.* event +` +
		regexp.QuoteMeta(`said what="a\n\u001b[2J?2J?"`))
	suggested := d.await(` (upgrade propose .*)\n`)[1]
	clitest.MustContain(t, mustSucceed(t, strings.Fields(suggested+" --wait 2m")...), "oops-2 since")
	d.interrupt()

	clitest.MustContain(t, mustFail(t, "dev", "--dir", dir, "--version", "oops-3"), "created with --version oops-1")
	d.start("oops, next", "--dir", dir, "--version", "oops-1")
	startup := d.await(`(?s)opening the chain.*checking that.*starting the chain.*\(version oops-2\).*Ctrl-C`)[0]
	if strings.Contains(startup, "restart any clients") {
		t.Errorf("the chain is not new, but dev printed:\n%s", startup)
	}
}

func TestDevNamesScheduledMessages(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	d := newDevFixture(t)
	d.start("shop")
	mustSucceed(t, "tx", "send", "--key", "alice", "--message",
		`{"type":"offer","asset":"native","count":1,"price":1,"seconds":1}`)
	d.await(`block 2 +scheduled: expire timer=1\n`)
}

func TestDevTellsClientsToRestart(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	d := newDevFixture(t)
	d.start("ledger")
	c, err := client.New([]string{d.await(`API +(.*)\n`)[1]}, client.Options{})
	d.must(err)
	sender, noop := c.NewSender(apptest.Key("alice")), []byte(`{"type":"noop"}`)
	_, err = sender.Send(t.Context(), noop)
	d.must(err)
	d.interrupt()

	d.start("ledger")
	d.await("restart any clients")
	if _, err := sender.Send(t.Context(), noop); err == nil || !strings.Contains(err.Error(), "restart the client") {
		t.Errorf("a client of the previous chain got %v", err)
	}
}

func TestDevWorkerAndQuery(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	d := newDevFixture(t)
	d.start("oops, working")
	d.await(`block 1 +worker: do what="nothing"`)
	clitest.MustContain(t, mustFail(t, "query", "scores", "alice"), "no entry", apptest.Account("alice").String())
}
