package cli

import (
	"bytes"
	"encoding/json"
	"net"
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

// waitTimeout is the timeout for every wait. It is generous, so that tests also pass on an overloaded machine.
const waitTimeout = 2 * time.Minute

// awaitStatus polls a node's status until ok returns true.
func awaitStatus(t *testing.T, url, what string, ok func(api.Status) bool) api.Status {
	t.Helper()
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	late := time.After(waitTimeout)
	for {
		var st api.Status
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url+"/v1/status", nil)
		if err != nil {
			t.Fatal(err)
		}
		resp, err := http.DefaultClient.Do(req)
		if err == nil {
			err = json.NewDecoder(resp.Body).Decode(&st)
			_ = resp.Body.Close()
		}
		if err == nil && ok(st) {
			return st
		}
		select {
		case <-tick.C:
		case <-late:
			t.Fatalf("never came: %s (%v, %+v)", what, err, st)
		}
	}
}

// manager is a fake service manager that receives sd_notify messages. Like systemd, it reads them immediately, because
// a full socket would block the sender.
type manager struct{ notifications chan string }

// fakeServiceManager acts as the service manager for all processes that the test starts afterwards.
func fakeServiceManager(t *testing.T) manager {
	t.Helper()
	socket := filepath.Join(t.TempDir(), "notify")
	conn, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: socket, Net: "unixgram"})
	if err != nil {
		t.Fatal(err)
	}
	m := manager{make(chan string, 1<<16)}
	done := make(chan struct{})
	go func() {
		defer close(done)
		for buf := make([]byte, 1500); ; {
			n, err := conn.Read(buf)
			if err != nil {
				return
			}
			m.notifications <- string(buf[:n])
		}
	}()
	t.Cleanup(func() {
		_ = conn.Close()
		<-done
	})
	t.Setenv("NOTIFY_SOCKET", socket)
	return m
}

// await waits for a message that satisfies the predicate is.
func (m manager) await(t *testing.T, want string, is func(said string) bool) {
	t.Helper()
	late := time.After(waitTimeout)
	for {
		select {
		case said := <-m.notifications:
			if is(said) {
				return
			}
		case <-late:
			t.Fatalf("the service manager was not told %q", want)
		}
	}
}

// A supervised node consists of two processes. The supervisor restarts a killed worker and notifies the service
// manager.
func TestSupervisedRun(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	host := clitest.UniqueHost()
	dir, conf := cluster(t, "--nodes", "1", "--hosts", host)
	url := at(host)
	manager := fakeServiceManager(t)

	node := start(t, conf)
	leads := func(st api.Status) bool { return st.State == api.StateLeader }
	first := awaitStatus(t, url, "it leads", leads)
	if first.SupervisorPID != os.Getpid() || first.PID == os.Getpid() || first.PID == 0 {
		t.Errorf("pid %d, supervisor %d, this is %d", first.PID, first.SupervisorPID, os.Getpid())
	}
	said := func(want string) {
		t.Helper()
		manager.await(t, want, func(said string) bool { return said == want })
	}
	said("READY=1")
	said("WATCHDOG=1")
	if err := syscall.Kill(first.PID, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	second := awaitStatus(t, url, "it leads again", func(st api.Status) bool {
		return leads(st) && st.PID != first.PID
	})
	if second.SupervisorPID != os.Getpid() || second.Term <= first.Term {
		t.Errorf("after %+v: %+v", first, second)
	}
	clitest.MustContain(t, mustFail(t, "run", "--config", conf), filepath.Join(dir, "node1/data"), "in use")
	code, log := node.wait(t)
	if code != 0 || strings.Contains(log, "baton:") || !strings.Contains(log, "the worker died") {
		t.Errorf("status %d, log:\n%s", code, log)
	}
	said("STOPPING=1")
}

// The worker exits when its supervisor is killed, and the node can be restarted immediately.
func TestWorkerExitsWithSupervisor(t *testing.T) {
	host := clitest.UniqueHost()
	_, conf := cluster(t, "--nodes", "1", "--hosts", host)
	url := at(host)
	before := 0
	for range 2 {
		var stderr bytes.Buffer
		cmd := exec.CommandContext(t.Context(), os.Args[0], "run", "--config", conf)
		cmd.Stdout, cmd.Stderr = nil, &stderr
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		st := awaitStatus(t, url, "it leads", func(st api.Status) bool {
			return st.State == api.StateLeader && st.PID != before
		})
		if st.SupervisorPID != cmd.Process.Pid {
			t.Errorf("supervisor is %d, want %d", st.SupervisorPID, cmd.Process.Pid)
		}
		before = st.PID
		if err := cmd.Process.Kill(); err != nil {
			t.Fatal(err)
		}
		_ = cmd.Wait() // also waits for the worker, which shares the stderr pipe
		clitest.MustContain(t, stderr.String(), "stops on request")
	}
	mustSucceed(t, "block", "verify", "--config", conf)
}

func TestRunWithoutSupervisor(t *testing.T) {
	host := clitest.UniqueHost()
	_, conf := cluster(t, "--nodes", "1", "--hosts", host)
	node := start(t, conf, "--no-supervise")
	st := awaitStatus(t, at(host), "it leads", func(st api.Status) bool { return st.State == api.StateLeader })
	if st.PID != os.Getpid() || st.SupervisorPID != 0 {
		t.Errorf("pid %d, supervisor %d, this is %d", st.PID, st.SupervisorPID, os.Getpid())
	}
	if code, log := node.wait(t); code != 0 {
		t.Errorf("status %d, log:\n%s", code, log)
	}
}
