package raftifytest_test

import (
	"testing"
	"time"

	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/raftifytest"
)

// Elections succeed even if the responses to a pre-vote take up to MinElection.
func TestLongRoundTrips(t *testing.T) {
	for _, delay := range []time.Duration{20, 40, 60, 70} {
		d := delay * time.Millisecond
		r := newRun(nil, raftifytest.Config{
			Seed: 3,
			Net:  raftifytest.NetRates{MinDelay: d, MaxDelay: d + 5*time.Millisecond},
		})
		if err := r.require(10 * minET); err != nil {
			t.Errorf("a delay of %v: %v", d, err)
		}
	}
}

// lateProposal is a schedule in which an old bootstrap proposal arrives after the node's promise for the current
// proposal has been counted. The old proposal must not replace that promise, which the node needs in order to adopt the
// configuration (R26).
func lateProposal(t *testing.T, off func(*core.Core)) error {
	t.Helper()
	r := newRun(off, raftifytest.Config{Seed: 1, Expect: 3})
	r.arm()
	var old []raftifytest.Packet
	toTwo := func(e raftifytest.Packet) bool {
		return e.Msg.Type == core.MsgBootPropose && e.To == "2"
	}
	if !r.RunUntil(2*minET, func() bool { old = r.Net.Take(toTwo); return len(old) > 0 }) {
		t.Fatal("nothing was proposed")
	}
	r.LoseDisk("3") // forces a new proposal
	r.Start("3")
	if !r.RunUntil(10*minET, func() bool { return r.Node("1").Durable().Cfg.Version.Ver == 1 }) {
		t.Fatal("the second proposal is not adopted")
	}
	if r.Node("2").Durable().Cfg.Version.Ver > 0 {
		t.Fatal("2 has the configuration already: the test shows nothing")
	}
	r.Do("2", func(k *core.Core, now core.Instant) { _ = k.Step(now, *old[0].Msg) })
	if !r.RunUntil(10*minET, func() bool { return r.Node("2").Durable().Cfg.Version.Ver == 1 }) && r.Err() == nil {
		r.Checker.Fail("I14", "2 stays outside")
	}
	if r.Err() != nil {
		return r.Err()
	}
	return r.require(10 * minET)
}

func TestLateProposal(t *testing.T) { pass(t, lateProposal) }

// A node with a new disk is not a member of the configuration and cannot vote, although it has the same id (R3).
func TestLostDiskDoesNotVote(t *testing.T) {
	r := newRun(nil, raftifytest.Config{Seed: 1})
	r.lead(t)
	r.LoseDisk("2")
	r.Start("2")
	r.Crash("1")
	if err := r.Run(20 * minET); err != nil {
		t.Error(err)
	}
	if l := r.Leader(); l != "" {
		t.Errorf("%s leads with the vote of an empty directory", l)
	}
	r.Start("1")
	if err := r.require(10 * minET); err != nil {
		t.Error(err)
	}
}

// TestFailover measures how long a cluster has no lease after its leader was killed.
func TestFailover(t *testing.T) {
	var worst, sum time.Duration
	const n = 200
	for seed := uint64(1); seed <= n; seed++ {
		r := newRun(nil, raftifytest.Config{Seed: seed})
		r.lead(t)
		r.Crash("1")
		from := r.Now()
		if err := r.require(10 * minET); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		worst = max(worst, r.Now()-from)
		sum = sum + r.Now() - from
	}
	t.Logf("mean %v, worst %v", sum/n, worst)
	if sum/n > 2*minET {
		t.Errorf("a failover takes %v on average", sum/n)
	}
}
