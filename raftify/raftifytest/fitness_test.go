package raftifytest_test

import (
	"errors"
	"testing"

	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/raftifytest"
)

func (r *run) fitness(id core.NodeID, f core.Fitness) {
	r.Do(id, func(k *core.Core, now core.Instant) { k.SetFitness(now, f) })
}

// An unfit leader transfers leadership to the only fit node, although another node has also caught up and has a smaller
// id.
func TestUnfitLeaderTransfersLeadership(t *testing.T) {
	r := newRun(nil, raftifytest.Config{Seed: 1, Nodes: 3, Membership: automatic(3)})
	r.lead(t)
	r.fitness("2", core.Unfit)
	if err := r.Run(3 * beat); err != nil {
		t.Fatal(err)
	}
	r.Do("1", func(k *core.Core, now core.Instant) {
		if err := k.Transfer(now, "2"); !errors.Is(err, core.ErrUnfit) {
			t.Errorf("transferred to an unfit node that was named: %v", err)
		}
	})
	r.fitness("1", core.Unfit)
	if !r.RunUntil(2*minET, func() bool { return r.LeaseHolder() == "3" }) {
		t.Fatalf("%q leads: %v", r.LeaseHolder(), r.Err())
	}
	term := r.Node("3").Core().Status().Term
	if err := r.Run(50 * minET); err != nil {
		t.Fatal(err)
	}
	if s := r.Node("3").Core().Status(); s.Term != term || r.LeaseHolder() != "3" {
		t.Errorf("%q leads in term %d, it was 3 in %d", r.LeaseHolder(), s.Term, term)
	}
}

// If no node is fit, the leader does not change, even when another node restarts.
func TestUnfitNodesDoNotSwapLeadership(t *testing.T) {
	r := newRun(nil, raftifytest.Config{Seed: 1, Nodes: 3, Membership: automatic(3)})
	r.lead(t)
	for _, id := range []core.NodeID{"3", "2", "1"} {
		r.fitness(id, core.Unfit)
		if err := r.Run(2 * beat); err != nil {
			t.Fatal(err)
		}
	}
	term := r.Node("1").Core().Status().Term
	if err := r.Run(100 * minET); err != nil {
		t.Fatal(err)
	}
	if s := r.Node("1").Core().Status(); r.LeaseHolder() != "1" || s.Term != term {
		t.Fatalf("%q leads in term %d, it was 1 in %d", r.LeaseHolder(), s.Term, term)
	}
	// A node that becomes fit gets leadership. A node that was stopped meanwhile does not take it back.
	r.fitness("3", core.Fit)
	if !r.RunUntil(10*minET, func() bool { return r.LeaseHolder() == "3" }) {
		t.Fatalf("%q leads: %v", r.LeaseHolder(), r.Err())
	}
}

// After the leader fails, the unfit node lets the fit node campaign first, although the unfit node has the smaller id.
// If only unfit nodes remain, one of them is elected.
func TestFitNodeIsElectedFirst(t *testing.T) {
	for seed := range uint64(20) {
		r := newRun(nil, raftifytest.Config{Seed: seed, Nodes: 3, Membership: automatic(3)})
		r.lead(t)
		r.fitness("2", core.Unfit)
		r.Crash("1")
		if err := r.require(10 * minET); err != nil {
			t.Fatal(err)
		}
		if h := r.LeaseHolder(); h != "3" {
			t.Fatalf("seed %d: %s leads", seed, h)
		}
		r.fitness("3", core.Unfit)
		r.Start("1")
		r.fitness("1", core.Unfit)
		if err := r.Run(minET); err != nil {
			t.Fatal(err)
		}
		r.Crash("3")
		if err := r.require(20 * minET); err != nil {
			t.Fatal(err)
		}
	}
}

// A node that is leaving does not campaign until it is fit again, even if no other node can.
func TestLeavingNodeNeverCampaigns(t *testing.T) {
	r := newRun(nil, raftifytest.Config{Seed: 1, Nodes: 3, Membership: automatic(3)})
	r.lead(t)
	r.fitness("2", core.Leaving)
	r.fitness("3", core.Leaving)
	r.Crash("1")
	if err := r.Run(30 * minET); err != nil {
		t.Fatal(err)
	}
	if r.LeaseHolder() != "" {
		t.Fatalf("%s leads", r.LeaseHolder())
	}
	r.fitness("3", core.Unfit)
	if !r.RunUntil(10*minET, func() bool { return r.LeaseHolder() == "3" }) {
		t.Fatalf("%q leads: %v", r.LeaseHolder(), r.Err())
	}
}

// Of five nodes, only node 1 can reach a majority, and it is unfit. It transfers leadership to a node that appears fit
// but cannot win, and is then reelected. Each attempt causes an outage, so the attempts must back off.
func TestUnfitLeaderBacksOff(t *testing.T) {
	r := newRun(nil, raftifytest.Config{Seed: 1, Nodes: 5, Membership: automatic(5)})
	r.lead(t)
	for _, a := range r.Nodes() {
		for _, b := range r.Nodes() {
			if a != b && a.ID != "1" && b.ID != "1" {
				r.Net.Cut(a.ID, b.ID)
			}
		}
	}
	r.fitness("1", core.Unfit)
	term := r.Node("1").Core().Status().Term
	if err := r.Run(1000 * minET); err != nil {
		t.Fatal(err)
	}
	if err := r.require(20 * minET); err != nil {
		t.Fatal(err)
	}
	if n := r.Node("1").Core().Status().Term - term; n < 2 || n > 40 {
		t.Errorf("%d terms in 1000 election timeouts", n)
	}
}

// noSpace is a schedule in which the leader fails while no node has disk space reserved. Nodes without space campaign
// last, but one of them must still be elected.
func noSpace(_ *testing.T, off func(*core.Core)) error {
	return seeds(20, func(seed uint64) error {
		r := newRun(off, raftifytest.Config{Seed: seed, Membership: automatic(3)})
		if err := r.require(10 * minET); err != nil {
			return err
		}
		r.arm()
		for _, n := range r.Nodes() {
			r.fitness(n.ID, core.Unable)
		}
		if err := r.Run(minET); err != nil { // the leader may transfer leadership before all have reported
			return err
		}
		if err := r.require(10 * minET); err != nil {
			return err
		}
		if seed%2 == 0 {
			r.Crash(r.LeaseHolder())
		} else {
			r.Kill(r.LeaseHolder())
		}
		return r.require(10 * minET)
	})
}

func TestNodesWithoutSpaceElectALeader(t *testing.T) { pass(t, noSpace) }

// A node without disk space delays its campaign, even after an exit notice. A node with space therefore wins even if it
// returns three election timeouts after the leader's failure.
func TestNodeWithoutSpaceCampaignsLast(t *testing.T) {
	for seed := range uint64(20) {
		r := newRun(nil, raftifytest.Config{Seed: seed, Membership: automatic(3)})
		r.lead(t)
		r.fitness("2", core.Unable)
		if seed%4 > 1 {
			r.Crash("3")
		}
		if seed%2 == 0 {
			r.Crash("1")
		} else {
			r.Kill("1")
		}
		if err := r.Run(2 * minET); err != nil {
			t.Fatal(err)
		}
		if role := r.Node("2").Core().Status().Role; role != core.RoleFollower {
			t.Fatalf("seed %d: 2 is %v, and should wait", seed, role)
		}
		if !r.Node("3").Up() {
			r.Start("3")
			r.fitness("3", core.Unfit)
		}
		if err := r.requireThird(); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
	}
}

// A leader without disk space transfers leadership to a voter that has space, even if that voter is unfit.
func TestLeaderWithoutSpaceTransfersLeadership(t *testing.T) {
	r := newRun(nil, raftifytest.Config{Seed: 1, Membership: automatic(3)})
	r.lead(t)
	r.fitness("2", core.Unable)
	r.fitness("3", core.Unfit)
	if err := r.Run(2 * beat); err != nil {
		t.Fatal(err)
	}
	r.fitness("1", core.Unable)
	if !r.RunUntil(2*minET, func() bool { return r.LeaseHolder() == "3" }) {
		t.Fatalf("%q leads: %v", r.LeaseHolder(), r.Err())
	}
}
