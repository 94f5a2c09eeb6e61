package cli

import (
	"bufio"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/cli/clitest"
)

// eventually polls ok until it returns true, and fails the test on timeout.
func eventually(t *testing.T, what string, ok func() bool) {
	t.Helper()
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for startedAt := time.Now(); !ok(); <-tick.C {
		if time.Since(startedAt) > waitTimeout {
			t.Fatalf("waited %v in vain until %s", waitTimeout, what)
		}
	}
}

// metric returns the value of a metric as a string, or "" if the node lacks the metric or does not respond.
func metric(t *testing.T, url, name string) string {
	t.Helper()
	resp, err := http.Get(url + "/metrics") //nolint:noctx // a test's own node
	if err != nil {
		return ""
	}
	defer resp.Body.Close() //nolint:errcheck // only read from
	for lines := bufio.NewScanner(resp.Body); lines.Scan(); {
		if value, ok := strings.CutPrefix(lines.Text(), name+" "); ok {
			return value
		}
	}
	return ""
}

// fullPipe creates a named pipe whose buffer is full, and returns its path and its read end.
func fullPipe(t *testing.T) (path string, reader *os.File) {
	t.Helper()
	path = filepath.Join(t.TempDir(), "pipe")
	if err := syscall.Mkfifo(path, 0o600); err != nil {
		t.Fatal(err)
	}
	fd, err := syscall.Open(path, syscall.O_RDWR|syscall.O_NONBLOCK|syscall.O_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	for err == nil {
		_, err = syscall.Write(fd, make([]byte, 4096))
	}
	reader = os.NewFile(uintptr(fd), path)
	t.Cleanup(func() { _ = reader.Close() })
	return path, reader
}

// The supervisor and the worker keep running when nobody reads the log and the trace, and also after the log's reader
// has closed the pipe.
func TestLogWithoutReader(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	me := filepath.Join(t.TempDir(), "me.json")
	host := clitest.UniqueHost()
	_, conf := cluster(t, "--nodes", "1", "--hosts", host, "--fund",
		strings.TrimSpace(mustSucceed(t, "key", "new", "--out", me))+"=100")
	log, reader := fullPipe(t)
	trace, _ := fullPipe(t)
	stderr, err := os.OpenFile(log, os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer stderr.Close() //nolint:errcheck // the node has its own copy
	node := exec.CommandContext(t.Context(), os.Args[0], "run", "--config", conf, "--trace", trace)
	node.Stderr = stderr
	if err := node.Start(); err != nil {
		t.Fatal(err)
	}
	payAndKill := func(height int) {
		t.Helper()
		clitest.MustContain(t, mustSucceed(t, "tx", "transfer", "--api", at(host), "--key", me, "--to", receiver, "--amount", "1",
			"--timeout", waitTimeout.String()), fmt.Sprint("block ", height))
		old := awaitStatus(t, at(host), "an answer", func(api.Status) bool { return true })
		if err := syscall.Kill(old.PID, syscall.SIGKILL); err != nil { // makes the supervisor write to the log
			t.Fatal(err)
		}
		awaitStatus(t, at(host), "a new worker", func(s api.Status) bool { return s.PID != old.PID })
	}
	payAndKill(1)
	if err := reader.Close(); err != nil {
		t.Fatal(err)
	}
	payAndKill(2)
	eventually(t, "lost lines are counted", func() bool {
		return strings.Trim(metric(t, at(host), "baton_log_lines_dropped_total"), "0") != ""
	})
	if err := errors.Join(node.Process.Signal(syscall.SIGTERM), node.Wait()); err != nil {
		t.Errorf("the node ended with %v", err)
	}
}

// inNamespaces runs a script from testdata in new network, mount and PID namespaces, and returns its output.
func inNamespaces(t *testing.T, script string) string {
	t.Helper()
	if testing.Short() {
		t.Skip("too long for -short")
	}
	unshare := []string{"--net", "--mount", "--pid", "--fork", "--kill-child"}
	if exec.CommandContext(t.Context(), "unshare", append(unshare, "true")...).Run() != nil {
		t.Skip("needs root and namespaces")
	}
	if _, err := exec.LookPath("ip"); err != nil && os.Getenv("CI") != "true" {
		t.Skip("needs iproute2")
	}
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), "unshare", append(unshare, "bash", "-eu", "testdata/"+script)...)
	cmd.Env = append(os.Environ(), "B="+self, "D="+t.TempDir())
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return string(out)
}

// On Debian, a machine's own host name resolves to 127.0.1.1. The node must refuse to start instead of choosing an
// address, which could belong to the management network if the cluster's network comes up late.
func TestDebianHostNames(t *testing.T) {
	out := inNamespaces(t, "debianhosts.sh")
	clitest.MustContain(t, out, "* node", "10.9.0.1:7000", "10.9.0.1:7002")
	for _, addr := range []string{"0.0.0.0:700", "*:700", "10.8.0.1:700"} {
		if strings.Contains(out, addr) {
			t.Errorf("a node listens on %s:\n%s", addr, out)
		}
	}
}

// A client that uses a single host name for all nodes can pay while the first node is partitioned or unresponsive.
func TestOneNameForAllNodes(t *testing.T) {
	clitest.MustContain(t, inNamespaces(t, "onename.sh"), "block 1", "block 2", "block 3")
}

// `baton status` reports a host name that does not resolve. If one of two name servers is down, the nodes still find
// each other and a client still finds a node.
func TestDeadNameServer(t *testing.T) {
	if _, err := exec.LookPath("python3"); err != nil && os.Getenv("CI") != "true" {
		t.Skip("needs python3")
	}
	clitest.MustContain(t, inNamespaces(t, "deadnameserver.sh"), "lookup n2.test", "block 1")
}

// Members send all traffic from their listen addresses, so it passes a firewall that allows only those addresses.
func TestSourceAddress(t *testing.T) {
	if _, err := exec.LookPath("nft"); err != nil && os.Getenv("CI") != "true" {
		t.Skip("needs nftables")
	}
	clitest.MustContain(t, inNamespaces(t, "sourceaddress.sh"), "block 1", "block 2")
}

// A node cannot start on a completely full disk, so the advice must not involve a restart.
func TestAdviceForAFullDisk(t *testing.T) {
	out := inNamespaces(t, "fulldisk.sh")
	clitest.MustContain(t, out, "Next: Free space", "might fail to restart", "block 2")
	if strings.Contains(strings.Replace(out, "might fail to restart", "", 1), "restart") {
		t.Errorf("the advice mentions a restart:\n%s", out)
	}
}
