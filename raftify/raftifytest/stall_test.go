package raftifytest_test

import (
	"errors"
	"testing"
	"time"

	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/raftifytest"
)

// pausedMachine is a schedule in which the machine that hosts all nodes is paused repeatedly, for longer than any
// timeout. No node is ever silent while another node is running, so the leader must not change.
func pausedMachine(t *testing.T, off func(*core.Core)) error {
	t.Helper()
	return seeds(20, func(seed uint64) error {
		r := newRun(off, raftifytest.Config{Seed: seed})
		r.lead(t)
		r.arm()
		term := r.Node("1").Core().Status().Term
		for range 10 {
			for _, n := range r.Nodes() {
				r.Pause(n.ID)
			}
			if err := r.Run(r.Rand.Between(minET, 5*minET)); err != nil {
				return err
			}
			for _, i := range r.Rand.Perm(3) { // one after the other
				r.Resume(r.Nodes()[i].ID)
				if err := r.Run(r.Rand.Between(0, beat/2)); err != nil {
					return err
				}
			}
			if err := r.Run(2 * minET); err != nil {
				return err
			}
			if s := r.Node("1").Core().Status(); s.Term != term || r.LeaseHolder() != "1" {
				r.Checker.Fail("R18", "term %d and leader %q, it was term %d of 1", s.Term, r.LeaseHolder(), term)
				return r.Err()
			}
		}
		return nil
	})
}

func TestStalledMachineKeepsLeader(t *testing.T) { pass(t, pausedMachine) }

// A leader that stalls constantly and receives no responses eventually steps down.
func TestStallGraceEnds(t *testing.T) {
	r := newRun(nil, raftifytest.Config{Seed: 1})
	r.lead(t)
	r.cutBoth([2]core.NodeID{"1", "2"}, [2]core.NodeID{"1", "3"})
	begin := r.Now()
	leads := func() bool { return r.Node("1").Core().Status().Role == core.RoleLeader }
	for leads() && r.Now() < begin+20*minET {
		r.Pause("1")
		if err := r.Run(3 * beat); err != nil {
			t.Fatal(err)
		}
		r.Resume("1")
		if err := r.Run(beat / 4); err != nil {
			t.Fatal(err)
		}
	}
	// The limit allows for the lease, a stall that starts as the lease expires, the grace period for that stall, and
	// one more turn.
	if limit := 2*minET + 8*beat; leads() || r.Now()-begin > limit {
		t.Errorf("leads %v: %v after it was cut off: %v at most", leads(), r.Now()-begin, limit)
	}
	if err := r.require(10 * minET); err != nil {
		t.Error(err)
	}
	if r.Count["stalled"] == 0 {
		t.Error("the leader was never stalled")
	}
}

// Followers that stall constantly still replace a failed leader.
func TestFollowersWithStallsElect(t *testing.T) {
	r := newRun(nil, raftifytest.Config{Seed: 1})
	r.lead(t)
	r.Crash("1")
	begin := r.Now()
	for r.LeaseHolder() == "" && r.Now() < begin+20*minET {
		for _, id := range []core.NodeID{"2", "3"} {
			r.Pause(id)
		}
		if err := r.Run(3 * beat); err != nil {
			t.Fatal(err)
		}
		for _, id := range []core.NodeID{"2", "3"} {
			r.Resume(id)
		}
		if err := r.Run(beat / 2); err != nil {
			t.Fatal(err)
		}
	}
	if took := r.Now() - begin; r.LeaseHolder() == "" || took > 10*minET {
		t.Errorf("leader %q after %v", r.LeaseHolder(), took.Round(time.Millisecond))
	}
}

// stallOnce stalls the leader's owner loop for longer than any election takes. The heartbeat repeater keeps running for
// pulse after the loop's last turn, or for half an election timeout if pulse is 0.
func stallOnce(t *testing.T, pulse time.Duration) error {
	t.Helper()
	return seeds(20, func(seed uint64) error {
		r := newRun(nil, raftifytest.Config{Seed: seed, RepeatFor: pulse})
		r.lead(t)
		before := r.Count["heartbeat repeated"]
		r.Stall("1")
		begin := r.Now()
		if err := r.requireOther("1", 10*minET); err != nil {
			return err
		}
		if r.Count["heartbeat repeated"] == before {
			t.Error("nothing was repeated")
		}
		if took := r.Now() - begin; took < minET {
			t.Errorf("another led after %v", took)
		}
		r.Resume("1")
		return r.Run(5 * minET)
	})
}

// requireOther reports a violation of liveness (I14) unless a node other than id holds the lease within limit.
func (r *run) requireOther(id core.NodeID, limit time.Duration) error {
	other := func() bool {
		h := r.LeaseHolder()
		return h != "" && h != id
	}
	if !r.RunUntil(limit, other) && r.Err() == nil {
		r.Checker.Fail("I14", "nobody but %s leads within %v", id, limit)
	}
	return r.Err()
}

func TestStalledLoopIsReplaced(t *testing.T) {
	if err := stallOnce(t, 0); err != nil {
		t.Error(err)
	}
}

// If the repeater never stops, a hung node remains the leader forever.
func TestStalledLoopIsReplaced_Mutation(t *testing.T) {
	var v *raftifytest.Violation
	if err := stallOnce(t, time.Hour); !errors.As(err, &v) || v.Invariant != "I14" {
		t.Errorf("with a repeater that never stops: %v, want I14 broken", err)
	}
}

// The heartbeat repeater helps a leader survive short stalls of its owner loop on a slow network. With the repeater,
// fewer than half as many leaders must be lost as without it.
func TestShortStallsKeepTheLeader(t *testing.T) {
	lost := func(pulse time.Duration) (n int) {
		for seed := range uint64(40) {
			r := newRun(nil, raftifytest.Config{Seed: seed + 1, RepeatFor: pulse, Net: raftifytest.NetRates{
				MinDelay: time.Millisecond, MaxDelay: 3 * time.Millisecond, Slow: 0.3, MaxSlow: minET / 2,
			}})
			r.lead(t)
			term := r.Node("1").Core().Status().Term
			r.Stall("1")
			if err := r.Run(minET + minET/4); err != nil {
				t.Fatal(err)
			}
			r.Resume("1")
			if err := r.Run(3 * minET); err != nil {
				t.Fatal(err)
			}
			if s := r.Node("1").Core().Status(); s.Term != term || s.Role != core.RoleLeader {
				n++
			}
		}
		return n
	}
	with := lost(0)
	without := lost(time.Nanosecond)
	t.Logf("leaders lost in 40 runs: %d with the repeater, %d without", with, without)
	if 2*with >= without {
		t.Errorf("%d leaders lost with the repeater, %d without", with, without)
	}
}
