package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/baton-ha/baton/config/provision"
	"github.com/baton-ha/baton/node/internal/pkg/timerslack"
	"github.com/baton-ha/baton/node/localnet"
	"github.com/baton-ha/baton/node/test/bench/internal/load"
	"github.com/baton-ha/baton/node/test/bench/internal/proc"
)

// TestMain lets the tests execute the test binary as a child of bench, or as a program that calls fsync five times.
func TestMain(m *testing.M) {
	switch os.Args[min(1, len(os.Args)-1)] {
	case peerComet, peerRaft, peerPostgresBatch, "load", "probe":
		main()
	case "fsyncs":
		for range 2 {
			_ = syscall.Fsync(-1) // failed calls count too
			_ = syscall.Fdatasync(-1)
		}
		_ = syscall.Fsync(-1)
	default:
		m.Run()
	}
}

func TestFsyncsOfChildrenAreCounted(t *testing.T) {
	var fsyncs proc.Fsyncs
	cmd := exec.CommandContext(t.Context(), "sh", "-c", `"$0" fsyncs && "$0" fsyncs`, os.Args[0])
	if err := errors.Join(fsyncs.Start(cmd), cmd.Wait()); err != nil {
		t.Fatal(err)
	}
	if got := fsyncs.Count(); got != 10 {
		t.Errorf("counted %d fsyncs, want 10", got)
	}
}

// TestCometExecutesTransfers verifies that every validator accepts a transfer and that all of them execute it. It also
// checks that the comparison is fair: CometBFT creates no empty blocks, and still fsyncs every block.
func TestCometExecutesTransfers(t *testing.T) {
	ctx := t.Context()
	port, err := localnet.FindPorts(ctx, 2*validators)
	if err != nil {
		t.Fatal(err)
	}
	bed := &testbed{dir: t.TempDir(), basePort: port, countFsyncs: true}
	defer bed.stopSystems()
	// the genesis
	_, err = bed.addBaton("baton", "unused", provision.InitOptions{Out: bed.path("baton"), Fund: funds()})
	if err := errors.Join(err, bed.startPeer(ctx, peerComet)); err != nil {
		t.Fatal(err)
	}
	s := bed.systems[1]
	checkTimerSlack(t, s)
	send := func(chain string, node int, nonce uint64) error {
		p, err := load.NewProbe(chain, 0, s.addrs()[node], nonce)
		if err != nil {
			t.Fatal(err)
		}
		defer p.Close()
		_, err = p.Send(ctx)
		return err
	}
	before := s.fsyncs.Count()
	for i := range validators {
		if err := send(chainID, i, uint64(i)); err != nil {
			t.Fatal(err)
		}
	}
	if err := s.check(ctx, []uint64{validators}); err != nil {
		t.Fatal(err)
	}
	if st, err := s.await(ctx, true); err != nil || st.height != 1+validators {
		t.Errorf("height %d, error %v; want the first block and one for each transfer", st.height, err)
	}
	if got := s.fsyncs.Count() - before; got < validators*validators {
		t.Errorf("%d fsyncs, want at least one for each block and validator", got)
	}
	if err := send(chainID, 0, validators+1); err == nil || !strings.Contains(err.Error(), "nonce") {
		t.Errorf("a transfer that skips a nonce: %v", err)
	}
	if err := send("other", 0, validators); err == nil {
		t.Error("a transfer of another chain was acknowledged")
	}
}

// checkTimerSlack verifies that every thread of a peer's first node has the timer slack of a baton node.
func checkTimerSlack(t *testing.T, s *system) {
	t.Helper()
	threads, err := os.ReadDir(fmt.Sprintf("/proc/%d/task", s.Nodes[0].Process().PID()))
	if err != nil {
		t.Fatal(err)
	}
	for _, thread := range threads {
		text, err := os.ReadFile("/proc/" + thread.Name() + "/timerslack_ns")
		if errors.Is(err, os.ErrPermission) {
			t.Log("only root can read the timer slack of another process")
			return
		}
		slack, _ := strconv.Atoi(strings.TrimSpace(string(text)))
		if err != nil || time.Duration(slack) < timerslack.Slack {
			t.Errorf("thread %s has a timer slack of %d ns (%v), want %v", thread.Name(), slack, err, timerslack.Slack)
		}
	}
}
