package cli

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/cli/clitest"
)

func leads(st api.Status) bool { return st.State == api.StateLeader }

// Without --allow-debugger, a process that holds keys writes no core dump and cannot be inspected.
func TestKeysAreNotReadable(t *testing.T) {
	dumpable := func() int {
		v, err := unix.PrctlRetInt(unix.PR_GET_DUMPABLE, 0, 0, 0, 0)
		if err != nil {
			t.Fatal(err)
		}
		return v
	}
	allow := func() {
		if err := unix.Prctl(unix.PR_SET_DUMPABLE, 1, 0, 0, 0); err != nil {
			t.Error(err)
		}
	}
	defer allow()
	for _, c := range []struct {
		flags []string
		want  int
	}{{[]string{"--no-supervise", "--allow-debugger"}, 1}, {[]string{"--no-supervise"}, 0}} {
		allow()
		host := clitest.UniqueHost()
		_, conf := cluster(t, "--nodes", "1", "--hosts", host)
		node := start(t, conf, c.flags...)
		awaitStatus(t, at(host), "it leads", leads)
		if got := dumpable(); got != c.want {
			t.Errorf("%v: dumpable is %d, want %d", c.flags, got, c.want)
		}
		if code, log := node.wait(t); code != 0 {
			t.Errorf("%v: status %d, log:\n%s", c.flags, code, log)
		}
	}
	var core unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_CORE, &core); err != nil || core.Max != 0 {
		t.Errorf("core dumps of %d bytes are allowed (%v)", core.Max, err)
	}
}

// Flooding all ports with unauthenticated connections does not exhaust the node's file descriptors. The node keeps
// running and serving clients.
func TestConnectionsDoNotExhaustFDs(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	me := filepath.Join(t.TempDir(), "me.json")
	pub := strings.TrimSpace(mustSucceed(t, "key", "new", "--out", me))
	host := clitest.UniqueHost()
	_, conf := cluster(t, "--nodes", "1", "--hosts", host, "--fund", pub+"=100")
	cmd := exec.CommandContext(t.Context(), "sh", "-c", `ulimit -n 320 && exec "$0" run --config "$1"`, os.Args[0],
		conf)
	cmd.Env = append(os.Environ(), "BATON_SYNC_LISTEN="+host+":7003")
	var log strings.Builder
	cmd.Stderr = &log
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() {
		_ = cmd.Process.Signal(unix.SIGTERM)
		if err := cmd.Wait(); err != nil || t.Failed() {
			t.Errorf("the node ended with %v:\n%s", err, log.String())
		}
		if strings.Contains(log.String(), "too many open files") {
			t.Errorf("strangers took all descriptors:\n%s", log.String())
		}
	}()
	first := awaitStatus(t, at(host), "it leads", leads)
	limits, err := os.ReadFile(fmt.Sprintf("/proc/%d/limits", first.PID))
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"Max core file size 0 0 bytes", "Max open files 320 320 files"} {
		if got := strings.Join(strings.Fields(string(limits)), " "); !strings.Contains(got, want) {
			t.Errorf("the limits lack %q:\n%s", want, limits)
		}
	}
	strangers := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(clitest.UniqueHost())}, Timeout: 10 * time.Second}
	for range 400 {
		for _, port := range []string{"7000", "7002", "7003"} {
			conn, err := strangers.DialContext(t.Context(), "tcp", host+":"+port)
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close() //nolint:errcheck // it says nothing
		}
	}
	clitest.MustContain(t, mustSucceed(t, "tx", "transfer", "--api", at(host), "--key", me, "--to", receiver, "--amount", "30"),
		"block 1")
	if last := awaitStatus(t, at(host), "it leads", leads); last.PID != first.PID {
		t.Errorf("it was %+v, and is %+v", first, last)
	}
}
