package main

import (
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/baton-ha/baton/config/provision"
	"github.com/baton-ha/baton/node/test/bench/internal/baseline"
	"github.com/baton-ha/baton/node/test/bench/internal/delay"
	"github.com/baton-ha/baton/node/test/bench/internal/load"
	"github.com/baton-ha/baton/node/test/bench/internal/proc"
)

// TestSignalsDoNotRestartAnFsyncDelay matters because systems differ in how many signals they use.
func TestSignalsDoNotRestartAnFsyncDelay(t *testing.T) {
	const pause, calls = 50 * time.Millisecond, 5
	line, err := delay.NewLine(pause)
	if err != nil {
		t.Fatal(err)
	}
	fsyncs := proc.Fsyncs{Line: line}
	cmd := exec.CommandContext(t.Context(), os.Args[0], "fsyncs")
	startedAt := time.Now()
	if err := fsyncs.Start(cmd); err != nil {
		t.Fatal(err)
	}
	go func() { _ = cmd.Wait() }()
	for tick := time.Tick(time.Millisecond); cmd.Process.Signal(syscall.SIGURG) == nil; <-tick {
		if time.Since(startedAt) > 20*time.Second {
			t.Fatalf("only %d of %d fsyncs have returned", fsyncs.Count(), calls)
		}
	}
	if took := time.Since(startedAt); fsyncs.Count() != calls || took < calls*pause {
		t.Errorf("%d fsyncs took %v, want %d fsyncs of at least %v each", fsyncs.Count(), took, calls, pause)
	}
}

// TestDelaysAndRecipients verifies that replication and forwarding are delayed, and that transfers to random recipients
// are checked. The delays are long, so that they dominate the latency even on a busy machine.
func TestDelaysAndRecipients(t *testing.T) {
	ctx := t.Context()
	if _, err := baseline.FindPostgres(); (err != nil || os.Geteuid() != 0) && os.Getenv("CI") != "true" {
		t.Skip("requires root and PostgreSQL")
	}
	if os.Getenv(insideEnv) == "" { // newNetwork replaces the process, which would repeat the other tests
		cmd := exec.CommandContext(ctx, "unshare", "--net", "--mount", os.Args[0], "-test.run=^"+t.Name()+"$")
		cmd.Env = append(os.Environ(), insideEnv+"=1")
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		return
	}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	bed := &testbed{recipients: 100, delays: delays{Fsync: 2 * time.Millisecond, RoundTrip: 10 * time.Millisecond}}
	must(bed.startDelays(ctx))
	must(bed.open(bed.flags("test", 7000), nil))
	defer func() { must(bed.close(false)) }()
	// the genesis
	_, err := bed.addBaton("baton", "unused", provision.InitOptions{Out: bed.path("baton"), Fund: funds()})
	must(err)
	must(bed.startPeer(ctx, peerRaft))
	must(bed.startPeer(ctx, peerPostgresBatch))
	gen, err := startLoad(bed.launcher)
	must(err)
	defer gen.close()

	r := &report{Delays: bed.delays}
	fsync, roundTrip := ms(bed.delays.Fsync), ms(bed.delays.RoundTrip)
	for _, s := range bed.systems[1:] {
		got, err := bed.delays.probe(ctx, s)
		must(err)
		if got.FsyncMs < fsync || got.RoundTripMs < roundTrip || got.RoundTripMs >= 2*roundTrip {
			t.Errorf("%s: the latencies are %+v, want about %+v", s.name, got, bed.delays)
		}
		res, err := r.window(ctx, options{measure: 2 * time.Second}, s, load.Shape{Clients: 1, List: 1, Transfers: 8}, gen)
		must(err)
		if len(r.Problems) > 0 || atLeader(res) < fsync+roundTrip || atFollowers(res) < fsync+2*roundTrip {
			t.Errorf("%s: latencies %v, problems %q; want one round trip at the leader and two at a follower", s.name, res.NodeP50, r.Problems)
		}
		must(s.check(ctx, s.nonces))
		must(s.checkBalances(ctx))
		s.recipients[0]++
		if s.checkBalances(ctx) == nil {
			t.Errorf("%s: a recipient's wrong balance was not detected", s.name)
		}
		if s.useRecipients(ctx, bed.recipients+1) == nil {
			t.Errorf("%s: a missing recipient was not detected", s.name)
		}
	}
	if _, err := bed.delays.measure(bed.systems[0], func() error { return nil }); err == nil || !strings.Contains(err.Error(), "delays were") {
		t.Errorf("a system without delayed calls: %v, want an error about the delays", err)
	}
}
