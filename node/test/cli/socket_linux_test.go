package cli

import (
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/baton-ha/baton/node/cli/clitest"
)

// A halted node reports the reason to every command over the admin socket, even if its API requires a token.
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
	mustSucceed(t, restore...)
	next.recoverAll()
	next.pay()

	line := mustSucceed(t, "token", "issue", "--name", "shop", "--scopes", "read", "--out", old.dir+"/shop.token")
	old.must(os.WriteFile(old.file(0, "tokens"), []byte(line), 0o600))
	old.set(0, "api.auth", "tokens")
	old.start()
	awaitOutput(t, old.on(0, "status"), "HALTED: ", "split brain", "exit 2")
	clitest.MustContain(t, mustFail(t, old.on(0, "member list")...), "split brain")
	clitest.MustContain(t, mustFail(t, old.on(0, "reload")...), "split brain")
	clitest.MustContain(t, mustSucceed(t, old.on(0, "history")...), "starts with version") // needs no running node

	// After `recover keep`, the node resumes and serves the admin socket normally again.
	next.stop()
	mustSucceed(t, old.on(0, "recover keep --chain-id mine")...)
	awaitOutput(t, old.on(0, "member list"), "node1", "exit 0")
	awaitOutput(t, old.on(0, "status"), "* node1")
}

// The environment configures an HTTP proxy that cannot reach the cluster, and the status must name that proxy. Go reads
// the proxy variables only once, so the test uses separate processes.
func TestProxyInTheEnvironment(t *testing.T) {
	const far = "192.0.2.1" // loopback addresses would bypass the proxy
	proxy := strings.TrimPrefix(closedURL(), "http://")
	command := func(args ...string) *exec.Cmd {
		cmd := exec.CommandContext(t.Context(), os.Args[0], args...)
		cmd.Env = append(os.Environ(), "HTTP_PROXY=", "NO_PROXY=", "no_proxy=", "http_proxy=http://me:secret@"+proxy)
		cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
		return cmd
	}
	dir, _ := cluster(t, "--nodes", "1")
	conf := writeReplica(t, dir, far, clitest.UniqueHost())
	replica := command("run", "--no-supervise", "--config", conf)
	if err := replica.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = replica.Wait() })
	awaitOutput(t, []string{"status", "--config", conf}, "CUT OFF", "through the proxy "+proxy+" of http_proxy")

	// The command does not use the API address, so it works even if that address is reachable only through the proxy.
	status := command("status", "--config", conf)
	status.Env = append(status.Env, "BATON_API_LISTEN="+far+":7002")
	out, _ := status.Output() // the exit status reflects the verdict
	if !strings.HasPrefix(string(out), "CUT OFF") || strings.Contains(string(out), "secret") {
		t.Errorf("status prints %s", out)
	}
}
