package raftifytest_test

import (
	"errors"
	"testing"

	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/raftifytest"
)

// admission returns the admission of node 4 in the configuration of the lease holder.
func (r *run) admission() core.Admission {
	if h := r.LeaseHolder(); h != "" {
		p, _ := r.Node(h).Core().Status().Cfg.Admission("4")
		return p
	}
	return core.Admission{}
}

// withUnknownNode returns a cluster of nodes 1 to 3, plus node 4. Node 4 knows the others, but is not in their peer
// list.
func withUnknownNode(t *testing.T, maxVoters int) *run {
	t.Helper()
	r := newRun(nil, raftifytest.Config{
		Seed: 1, Nodes: 4, Voters: 3, Membership: automatic(maxVoters),
		Knows: func(id, peer core.NodeID) bool { return id == "4" || peer != "4" },
	})
	r.lead(t)
	return r
}

// An unknown node cannot join. Once invited, it can join even after a leader change and a restart of all nodes, and it
// becomes a voter although the cluster already has MaxVoters voters.
func TestInvitationSurvivesLeaderChange(t *testing.T) {
	r := withUnknownNode(t, 3)
	if err := r.Run(20 * minET); err != nil {
		t.Fatal(err)
	}
	if r.Count["join refused"] == 0 || r.Node("4").Core().Status().Cfg.Version.Ver != 0 {
		t.Fatalf("an unknown node was admitted: %v", r.Count)
	}
	r.Crash("4")
	r.Do("1", func(k *core.Core, now core.Instant) {
		if err := k.Reconfigure(now, core.Change{
			Kind: core.ChangeInvite, Member: core.Member{ID: "4"},
			Info: "key",
		}); err != nil {
			t.Fatal(err)
		}
	})
	r.settled(t)
	for _, id := range []core.NodeID{"1", "2", "3"} {
		r.Crash(id)
		r.Start(id)
	}
	r.Crash("1")
	if err := r.require(20 * minET); err != nil {
		t.Fatal(err)
	}
	r.Start("1")
	r.Start("4")
	r.untilVoters(t, 30*minET, "1", "2", "3", "4")
	for _, n := range r.Nodes() {
		if p, _ := n.Core().Status().Cfg.Admission("4"); p.State != core.AdmissionMember || p.Info != "key" {
			t.Errorf("%s has the admission %+v", n.ID, p)
		}
	}
	// The node is now known, so it can rejoin with an empty disk.
	r.LoseDisk("4")
	r.Start("4")
	if !r.RunUntil(30*minET, func() bool {
		h := r.LeaseHolder()
		if h == "" || r.Node("4").Core() == nil {
			return false
		}
		m, _ := r.Node(h).Core().Status().Cfg.Member("4")
		return m.Voter && m.Inc == r.Node("4").Core().Status().Inc
	}) {
		t.Fatalf("4 is not back: %v", r.Err())
	}
}

// A configured peer that was removed cannot rejoin, even with an empty disk.
func TestRemovedNodeCannotRejoinWithEmptyDisk(t *testing.T) {
	r := newRun(nil, raftifytest.Config{Seed: 1, Nodes: 4, Membership: automatic(5)})
	r.lead(t)
	r.change(t, core.ChangeRemove, "4")
	r.settled(t)
	r.LoseDisk("4")
	r.Start("4")
	if err := r.Run(10 * minET); err != nil {
		t.Fatal(err)
	}
	if len(r.voters()) != 3 || r.Count["join refused"] == 0 {
		t.Fatalf("voters %v, %v", r.voters(), r.Count)
	}
	if err := r.Run(20 * minET); err != nil {
		t.Fatal(err)
	}
	if p := r.admission(); p.State != core.AdmissionRemoved || len(r.voters()) != 3 {
		t.Fatalf("admission %+v, voters %v", p, r.voters())
	}
	r.change(t, core.ChangeInvite, "4")
	r.untilVoters(t, 30*minET, "1", "2", "3", "4")
	if p := r.admission(); p.State != 0 {
		t.Errorf("admission %+v of a configured peer that has joined again", p)
	}
}

// An invitation can be withdrawn, but only once.
func TestInvitationIsWithdrawn(t *testing.T) {
	r := withUnknownNode(t, 5)
	r.Crash("4")
	r.change(t, core.ChangeInvite, "4")
	r.settled(t)
	r.change(t, core.ChangeRemove, "4")
	r.settled(t)
	r.Do("1", func(k *core.Core, now core.Instant) {
		err := k.Reconfigure(now, core.Change{Kind: core.ChangeRemove, Member: core.Member{ID: "4"}})
		if !errors.Is(err, core.ErrNoChange) {
			t.Errorf("removed twice: %v", err)
		}
	})
	r.Start("4")
	if err := r.Run(20 * minET); err != nil {
		t.Fatal(err)
	}
	if r.Node("4").Core().Status().Cfg.Version.Ver != 0 {
		t.Error("4 was let in")
	}
}

// A voter that leaves immediately becomes a learner. It remains a learner, even though it keeps responding and
// restarts, until an operator promotes it.
func TestLeaveSurvivesLeaderChange(t *testing.T) {
	r := newRun(nil, raftifytest.Config{Seed: 1, Nodes: 4, Membership: automatic(5)})
	r.lead(t)
	r.change(t, core.ChangeLeave, "4")
	if v := r.voters(); len(v) != 3 {
		t.Fatalf("voters %v", v)
	}
	r.settled(t)
	r.Crash("4")
	r.Start("4")
	if err := r.Run(20 * minET); err != nil {
		t.Fatal(err)
	}
	if v := r.voters(); len(v) != 3 || r.admission().State != core.AdmissionNoVote {
		t.Fatalf("voters %v, admission %+v", v, r.admission())
	}
	r.change(t, core.ChangePromote, "4")
	r.untilVoters(t, 10*minET, "1", "2", "3", "4")
	if r.admission().State != 0 {
		t.Errorf("admission %+v", r.admission())
	}
}

// leaveAndLoseDisk is a schedule in which a voter leaves and then gets a new disk. It must return as a learner that
// only an operator can promote.
func leaveAndLoseDisk(t *testing.T, off func(*core.Core)) error {
	t.Helper()
	r := newRun(off, raftifytest.Config{Seed: 1, Nodes: 4, Membership: automatic(5)})
	r.lead(t)
	r.arm()
	r.change(t, core.ChangeLeave, "4")
	r.settled(t)
	r.LoseDisk("4")
	r.Start("4")
	member := func() bool {
		m, ok := r.Node("1").Core().Status().Cfg.Member("4")
		return ok && m.Inc == r.Node("4").Core().Status().Inc
	}
	if !r.RunUntil(30*minET, member) {
		t.Fatalf("4 is not back: %v", r.Err())
	}
	if err := r.Run(20 * minET); err != nil {
		return err
	}
	if v := r.voters(); len(v) != 3 {
		r.Checker.Fail("R16", "4 left, nobody promoted it, and the voters are %v", v)
		return r.Err()
	}
	r.change(t, core.ChangePromote, "4")
	r.untilVoters(t, 10*minET, "1", "2", "3", "4")
	return r.Err()
}

func TestLeaveSurvivesDiskLoss(t *testing.T) { pass(t, leaveAndLoseDisk) }

// The number of admissions is bounded. At the limit, admissions for ids that are not in any peer list are dropped
// first.
func TestAdmissionsAreBounded(t *testing.T) {
	r := withUnknownNode(t, 5)
	r.Crash("4")
	for i := range core.MaxAdmissions {
		id := core.NodeID("x" + string(rune('A'+i%26)) + string(rune('a'+i/26)))
		r.change(t, core.ChangeInvite, id)
		r.settled(t)
		if i == 0 {
			r.change(t, core.ChangeRemove, id)
			r.settled(t)
		}
	}
	r.change(t, core.ChangeInvite, "y1") // replaces the entry of a removed id
	r.settled(t)
	r.Do("1", func(k *core.Core, now core.Instant) {
		err := k.Reconfigure(now, core.Change{Kind: core.ChangeInvite, Member: core.Member{ID: "y2"}})
		if !errors.Is(err, core.ErrTooManyAdmissions) {
			t.Errorf("one more than the wire carries: %v", err)
		}
	})
}
