package raftifytest_test

import (
	"os"
	"testing"
	"time"

	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/raftifytest"
)

const (
	minET = 200 * time.Millisecond // MinElection in core.DefaultTiming(1)
	beat  = 40 * time.Millisecond
)

type run struct {
	*raftifytest.Cluster
	off   func(*core.Core)
	armed bool
}

// newRun starts a cluster with all protocol rules enabled. off, if not nil, disables rules once arm is called.
func newRun(off func(*core.Core), cfg raftifytest.Config) *run {
	r := &run{off: off}
	if *traceFlag {
		cfg.Trace = os.Stderr
	}
	cfg.OnCore = func(k *core.Core) {
		if r.armed && r.off != nil {
			r.off(k)
		}
	}
	r.Cluster = raftifytest.NewCluster(cfg)
	return r
}

// arm applies off to all running cores and to all cores started later. armStarts applies it only to later cores.
func (r *run) arm() {
	r.armed = true
	for _, n := range r.Nodes() {
		if n.Up() && r.off != nil {
			r.off(n.Core())
		}
	}
}

func (r *run) armStarts() { r.armed = true }

// lead runs the cluster until node 1 is the leader and holds a lease.
func (r *run) lead(t *testing.T) {
	t.Helper()
	r.elect(t, "1")
}

// elect runs the cluster until node id is the leader and holds a lease, transferring leadership if necessary.
func (r *run) elect(t *testing.T, id core.NodeID) {
	t.Helper()
	if !r.RunUntil(20*minET, func() bool { return r.LeaseHolder() != "" }) {
		t.Fatalf("no leader to begin with: %v", r.Err())
	}
	if err := r.Run(5 * beat); err != nil {
		t.Fatal(err)
	}
	if r.LeaseHolder() != id {
		r.Do(r.LeaseHolder(), func(k *core.Core, now core.Instant) {
			if err := k.Transfer(now, id); err != nil {
				t.Fatal(err)
			}
		})
	}
	if !r.RunUntil(10*minET, func() bool { return r.LeaseHolder() == id }) {
		t.Fatalf("%s does not lead: %v", id, r.Err())
	}
	if err := r.Run(5 * beat); err != nil {
		t.Fatal(err)
	}
}

// require reports a violation of liveness (I14) if no node holds a lease within limit.
func (r *run) require(limit time.Duration) error {
	if !r.RunUntil(limit, func() bool { return r.LeaseHolder() != "" }) && r.Err() == nil {
		r.Checker.Fail("I14", "no leader within %v", limit)
	}
	return r.Err()
}

func (r *run) cutBoth(pairs ...[2]core.NodeID) {
	for _, p := range pairs {
		r.Net.CutBoth(p[0], p[1])
	}
}

// seeds calls one with the seeds 1 to n, for schedules that depend on a particular random ordering.
func seeds(n uint64, one func(seed uint64) error) error {
	for seed := range n {
		if err := one(seed + 1); err != nil {
			return err
		}
	}
	return nil
}

func pass(t *testing.T, play func(t *testing.T, off func(*core.Core)) error) {
	t.Helper()
	if err := play(t, nil); err != nil {
		t.Error(err)
	}
}

// requireThird reports a violation of liveness (I14) if node 3 does not hold the lease soon.
func (r *run) requireThird() error {
	const limit = 10 * minET
	if !r.RunUntil(limit, func() bool { return r.LeaseHolder() == "3" }) && r.Err() == nil {
		r.Checker.Fail("I14", "3 does not lead within %v", limit)
	}
	return r.Err()
}

// step delivers a message as if another node had sent it.
func (r *run) step(from, to core.NodeID, m core.Message) {
	m.Header = r.Node(from).Core().Header(to)
	r.Do(to, func(k *core.Core, now core.Instant) { _ = k.Step(now, m) })
}
