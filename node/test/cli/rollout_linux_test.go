package cli

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/baton-ha/baton/node/cli/clitest"
	"github.com/baton-ha/baton/node/localnet"
)

// rollout is a site whose nodes can run different releases.
type rollout struct {
	*site
	launcher  *localnet.Launcher
	processes [3]*localnet.Process
}

func newRollout(t *testing.T) *rollout {
	t.Helper()
	if testing.Short() {
		t.Skip("too long for -short")
	}
	r := &rollout{site: newSite(t, 3), launcher: localnet.NewLauncher()}
	t.Cleanup(func() {
		// A killed supervisor would not wait for its worker, which could then still write to the test's directory.
		for i := range r.processes {
			r.terminate(i)
		}
		r.launcher.Close()
	})
	r.install(goodRelease, 0, 1, 2)
	awaitOutput(t, r.on(0, "status"), "3 of 3 voters")
	r.pay()
	return r
}

// install restarts the given nodes with a release, one after the other and without any check.
func (r *rollout) install(release string, nodes ...int) {
	r.t.Helper()
	for _, i := range nodes {
		r.terminate(i)
		cmd := exec.Command(os.Args[0], r.on(i, "run")...) //nolint:noctx // it is stopped by a signal
		cmd.Env = append(cmd.Environ(), asBaton+"="+release)
		var err error
		r.processes[i], err = r.launcher.StartLogged(cmd, r.file(i, "log"), nil)
		r.must(err)
	}
}

func (r *rollout) terminate(i int) {
	if p := r.processes[i]; p != nil {
		_, _ = p.Terminate(context.WithoutCancel(r.t.Context()), waitTimeout) // a crashing node may exit with an error
	}
}

func (r *rollout) awaitVoters() {
	r.t.Helper()
	for i := range r.processes {
		awaitOutput(r.t, r.on(i, fmt.Sprint("check --voter node", i+1)), "exit 0")
	}
}

// The check protects the last node with the good release, but lets both other nodes be rolled back.
func TestRolloutStopsAfterACrash(t *testing.T) {
	r := newRollout(t)
	r.install(crashingRelease, 0)
	eventually(t, "node1 crashes as the leader", func() bool {
		execute(t, r.program, r.on(2, "leader transfer --to node1")...) // fails while node1 is restarting
		return metric(t, at(r.hosts[0]), `baton_health{reason="crashed"}`) == "1"
	})
	r.install(crashingRelease, 1)
	r.awaitVoters()

	// If the check waited, it would pass once the report of the crash has expired.
	clitest.MustContain(t, mustFail(t, r.on(2, "check --stop node3 --wait 1h")...), "which runs bad", "process died",
		"roll back without this check")
	awaitOutput(t, r.on(0, "check --stop node1"), "exit 0")
	awaitOutput(t, r.on(1, "check --stop node2"), "exit 0")

	r.install(goodRelease, 0, 1)
	awaitOutput(t, r.on(2, "check --stop node3"), "exit 0")
	r.pay()
	r.wantPaid(2)
}

// Only the nodes with the good release notice that the new leader's block is wrong. They must not be upgraded.
func TestRolloutStopsAfterARefusedBlock(t *testing.T) {
	r := newRollout(t)
	r.install(lenientRelease, 0)
	r.awaitVoters()
	eventually(t, "the check protects node2", func() bool {
		// Both commands may fail, because a leader whose block is refused steps down.
		execute(t, r.program, r.on(1, "leader transfer --to node1")...)
		execute(t, r.program, "tx", "transfer", "--api", at(r.hosts[0]), "--key", r.payer, "--to", receiver,
			"--amount", "1000000000", "--timeout", "5s")
		_, _, refusal := execute(t, r.program, r.on(1, "check --stop node2")...)
		return strings.Contains(refusal, "different releases")
	})
	awaitOutput(t, r.on(0, "check --stop node1"), "exit 0")
}

// The check cannot pass while a release keeps the chain down, so its refusal says how to roll back.
func TestRollbackOfAStoppedChain(t *testing.T) {
	r := newRollout(t)
	r.install(crashingRelease, 0, 1, 2)
	awaitOutput(t, r.on(0, "check --stop node1"), "has no leader", "`systemctl restart baton`", "exit 1")

	for i := range r.processes {
		awaitOutput(t, r.on(i, "config check --local"), "exit 0")
		r.install(goodRelease, i)
	}
	r.awaitVoters()
	r.pay()
	r.wantPaid(2)
}
