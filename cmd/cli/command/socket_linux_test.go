package command

import (
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/baton-ha/baton/cmd/cli/internal/clitest"
)

// A node that has halted gives its reason to every command, also if its API needs a token.
func TestHaltedNodeServesTheAdminSocket(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	old := newSite(t, 1)
	old.start()
	old.pay()
	old.backUp(0)
	old.pay() // the restored cluster lacks this block
	old.stop()
	next, restore := old.successor(1)
	good(t, restore...)
	next.recoverAll()
	next.pay()

	line := good(t, "token", "issue", "--name", "shop", "--scopes", "read", "--out", old.dir+"/shop.token")
	old.must(os.WriteFile(old.file(0, "tokens"), []byte(line), 0o600))
	old.set(0, "api.auth", "tokens")
	old.start()
	until(t, old.on(0, "status"), "HALTED: ", "split brain", "exit 2")
	clitest.MustHave(t, refused(t, old.on(0, "leader show")...), "split brain")
	clitest.MustHave(t, refused(t, old.on(0, "reload")...), "split brain")
	clitest.MustHave(t, good(t, old.on(0, "history")...), "starts with version") // it works without the node

	// The node takes the socket back.
	next.stop()
	good(t, old.on(0, "recover keep --chain-id mine")...)
	until(t, old.on(0, "leader show"), "node1 leads")
}

// The machine has a proxy in its environment that does not reach the cluster. Go reads those variables once, so the
// test needs processes.
func TestProxyInTheEnvironment(t *testing.T) {
	const far = "192.0.2.1" // no proxy is used for loopback
	proxy := strings.TrimPrefix(closedURL(), "http://")
	command := func(args ...string) *exec.Cmd {
		cmd := exec.CommandContext(t.Context(), os.Args[0], args...)
		cmd.Env = append(os.Environ(), "HTTP_PROXY=", "NO_PROXY=", "no_proxy=", "http_proxy=http://me:secret@"+proxy)
		cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
		return cmd
	}
	dir, _ := cluster(t, "--nodes", "1")
	conf := writeReplica(t, dir, far, ownHost())
	replica := command("run", "--no-supervise", "--config", conf)
	if err := replica.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = replica.Wait() })
	until(t, []string{"status", "--config", conf}, "CUT OFF", "through the proxy "+proxy+" of http_proxy")

	// The command does not use the address of the API, so it does not matter that only the proxy leads there.
	status := command("status", "--config", conf)
	status.Env = append(status.Env, "BATON_API_LISTEN="+far+":7002")
	out, _ := status.Output() // the exit status is that of the verdict
	if !strings.HasPrefix(string(out), "CUT OFF") || strings.Contains(string(out), "secret") {
		t.Errorf("status prints %s", out)
	}
}
