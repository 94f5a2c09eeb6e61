package localnet_test

import (
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/baton-ha/baton/node/localnet"
)

func TestProcess(t *testing.T) {
	l := localnet.NewLauncher()
	defer l.Close()
	exits := make(chan *localnet.Process, 1)
	log := filepath.Join(t.TempDir(), "log")
	start := func(script string) *localnet.Process {
		p, err := l.StartLogged(exec.CommandContext(t.Context(), "sh", "-c", script), log, func(p *localnet.Process) {
			exits <- p
		})
		if err != nil {
			t.Fatal(err)
		}
		return p
	}

	p := start("echo one; echo two; exit 3")
	if <-exits; p.ExitExpected() || p.Err() == nil {
		t.Errorf("a process that failed: expected %v, error %v", p.ExitExpected(), p.Err())
	}
	if got := localnet.Tail(log, 1); got != "two" {
		t.Errorf("the log ends with %q", got)
	}

	p = start("trap 'exit 0' TERM; echo ready; while :; do sleep 0.01; done")
	for localnet.Tail(log, 1) != "ready" {
		time.Sleep(time.Millisecond)
	}
	if _, err := p.Terminate(t.Context(), time.Minute); err != nil || !p.ExitExpected() || p.Running() {
		t.Errorf("terminated: %v, expected %v, running %v", err, p.ExitExpected(), p.Running())
	}
	<-exits

	p = start("trap '' TERM; echo deaf; while :; do sleep 0.01; done")
	for localnet.Tail(log, 1) != "deaf" {
		time.Sleep(time.Millisecond)
	}
	if _, err := p.Terminate(t.Context(), 10*time.Millisecond); err == nil || p.Running() {
		t.Errorf("a process that ignores SIGTERM: %v, running %v", err, p.Running())
	}
}

// FindPorts reserves its ports even while nobody listens on them. Otherwise these ranges would almost certainly
// overlap.
func TestFindPortsReserves(t *testing.T) {
	const nodes = 5
	taken := map[int]bool{}
	for range 60 {
		base, err := localnet.FindPorts(t.Context(), nodes)
		if err != nil {
			t.Fatal(err)
		}
		for port := base; port < base+nodes*localnet.PortStep; port += localnet.PortStep {
			if taken[port] {
				t.Fatalf("port %d was returned twice", port)
			}
			taken[port] = true
		}
	}
}
