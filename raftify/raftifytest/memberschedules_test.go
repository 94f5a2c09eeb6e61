package raftifytest_test

import (
	"slices"
	"testing"
	"time"

	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/raftifytest"
)

// schedule4: 1 leads five nodes and installs one configuration after the other, although only its side has the first
// one. 4 and 5 still have the old one, and elect.
func schedule4(t *testing.T, off func(*core.Core)) error {
	t.Helper()
	r := newRun(off, raftifytest.Config{Seed: 1, Nodes: 5})
	r.lead(t)
	r.arm()
	for _, a := range []core.NodeID{"1", "2"} {
		for _, b := range []core.NodeID{"3", "4", "5"} {
			r.Net.CutBoth(a, b)
		}
	}
	// The quorum of 1 stays valid for a while. In that time it removes the nodes that are cut off.
	for _, who := range []core.NodeID{"5", "4", "3"} {
		r.Do("1", func(k *core.Core, now core.Instant) {
			_ = k.Reconfigure(now, core.Change{Kind: core.ChangeDemote, Member: core.Member{ID: who}})
		})
		if err := r.Run(beat / 2); err != nil {
			return err
		}
	}
	return r.Run(10 * minET)
}

func TestSchedule04SplitQuorums(t *testing.T) { pass(t, schedule4) }

// schedule9: 3 votes for 1, which wins with that vote. Then 3 loses its disk, and 2 asks it for a vote in the same
// term.
func schedule9(_ *testing.T, off func(*core.Core)) error {
	return seeds(20, func(seed uint64) error {
		r := newRun(off, raftifytest.Config{Seed: seed, State: inTerm4(3), Membership: automatic(3)})
		r.arm()
		if err := r.Run(beat); err != nil { // each node has finished the check of its folder
			return err
		}
		r.cutBoth([2]core.NodeID{"1", "2"})
		for _, to := range []core.NodeID{"1", "2"} {
			r.step("3", to, core.Message{Type: core.MsgHB, Seq: 1})
			r.step("3", to, core.Message{Type: core.MsgTimeoutNow})
		}
		r.Net.Cut("2", "3")
		if !r.RunUntil(minET, func() bool { return r.Leader() == "1" }) {
			return r.Err()
		}
		r.cutBoth([2]core.NodeID{"1", "3"})
		r.LoseDisk("3")
		r.Start("3")
		if err := r.Run(minET + minET/10); err != nil {
			return err
		}
		r.Net.Mend("2", "3")
		return r.Run(5 * minET)
	})
}

func TestSchedule09LostDiskVotesAgain(t *testing.T) { pass(t, schedule9) }

// schedule13: one of three voters fails for longer than DemoteAfter and returns. Then another one fails.
func schedule13(t *testing.T, off func(*core.Core)) error {
	t.Helper()
	r := newRun(off, raftifytest.Config{Seed: 1, Membership: &core.Membership{DemoteAfter: kickAfter}})
	r.lead(t)
	r.arm()
	r.Crash("3")
	if err := r.Run(4 * kickAfter); err != nil {
		return err
	}
	r.Start("3")
	if err := r.Run(5 * minET); err != nil {
		return err
	}
	r.Crash("1")
	return r.demand(20 * minET)
}

func TestSchedule13DemoteToTwo(t *testing.T) { pass(t, schedule13) }

// schedule14: only the links between the leader and 4 and 5 are cut. Both run, and must not be demoted.
func schedule14(t *testing.T, off func(*core.Core)) error {
	t.Helper()
	r := newRun(off, raftifytest.Config{Seed: 1, Nodes: 5, Membership: automatic(5)})
	r.lead(t)
	r.arm()
	r.cutBoth([2]core.NodeID{"1", "4"}, [2]core.NodeID{"1", "5"})
	if err := r.Run(5 * kickAfter); err != nil {
		return err
	}
	if n := r.Count["change: demote"]; n > 0 {
		r.Checker.Fail("R16", "%d voters that others reach were demoted", n)
	}
	return r.Err()
}

func TestSchedule14OneLinkCut(t *testing.T) { pass(t, schedule14) }

// schedule32: while 3 is down, 2 and 1 are replaced by 4 and 5. 3 does not know the present members, and the ones
// that it knows are gone.
func schedule32(t *testing.T, off func(*core.Core)) error {
	t.Helper()
	r := newRun(off, raftifytest.Config{Seed: 1, Nodes: 5, Voters: 3, Membership: automatic(5)})
	r.lead(t)
	r.Crash("3")
	r.untilVoters(t, 30*minET, "1", "2", "3", "4", "5")
	r.change(t, core.ChangeRemove, "2")
	r.Crash("2")
	r.transferTo(t, "4")
	r.change(t, core.ChangeRemove, "1")
	r.Crash("1")
	r.arm()
	r.Start("3")
	if !r.RunUntil(10*minET, func() bool { return r.Node("3").Core().Status().Leader == "4" }) && r.Err() == nil {
		r.Checker.Fail("I14", "3 does not find the cluster that it is a member of")
	}
	return r.Err()
}

func TestSchedule32AllKnownMembersReplaced(t *testing.T) { pass(t, schedule32) }

// unsafeChange: one of three voters has failed, and an operator removes another one.
func unsafeChange(_ *testing.T, off func(*core.Core)) error {
	r := newRun(off, raftifytest.Config{Seed: 1})
	if err := r.demand(10 * minET); err != nil {
		return err
	}
	if err := r.Run(5 * beat); err != nil {
		return err
	}
	r.arm()
	lead := r.Holder()
	others := slices.DeleteFunc(r.voters(), func(id core.NodeID) bool { return id == lead })
	r.Crash(others[0])
	if err := r.Run(2 * minET); err != nil {
		return err
	}
	r.Do(lead, func(k *core.Core, now core.Instant) {
		_ = k.Reconfigure(now, core.Change{Kind: core.ChangeRemove, Member: core.Member{ID: others[1]}})
	})
	if err := r.Run(5 * minET); err != nil {
		return err
	}
	return r.demand(10 * minET)
}

func TestUnsafeChange(t *testing.T) { pass(t, unsafeChange) }

// leaveDuringFailure: one of three voters fails, and another one leaves before anybody can know of the failure.
// Whatever the leader has received until then, the two running nodes must be able to go on.
func leaveDuringFailure(t *testing.T, off func(*core.Core)) error {
	t.Helper()
	for after := time.Duration(0); after < minET+beat; after += beat / 4 {
		r := newRun(off, raftifytest.Config{Seed: 1, Membership: automatic(3)})
		r.lead(t)
		r.settled(t)
		r.arm()
		r.Crash("2")
		if err := r.Run(after); err != nil {
			return err
		}
		for range 3 * minET / beat { // repeated until there is an answer
			r.Do("3", func(k *core.Core, now core.Instant) { _ = k.Leave(now, false) })
			if err := r.Run(beat); err != nil {
				return err
			}
		}
		if err := r.Run(3 * minET); err != nil {
			return err
		}
		if err := r.demand(10 * minET); err != nil {
			return err
		}
	}
	return nil
}

func TestLeaveDuringFailure(t *testing.T) { pass(t, leaveDuringFailure) }

// leave repeats the Leave of some nodes for long enough that the leader has decided.
func (r *run) leave(ids ...core.NodeID) error {
	for range 6 * minET / beat {
		for _, id := range ids {
			r.Do(id, func(k *core.Core, now core.Instant) { _ = k.Leave(now, false) })
		}
		if err := r.Run(beat); err != nil {
			return err
		}
	}
	return nil
}

// twoLeave: two of three voters leave at the same time. One of them must stay.
func twoLeave(t *testing.T, off func(*core.Core)) error {
	t.Helper()
	r := newRun(off, raftifytest.Config{Seed: 1, Membership: automatic(3)})
	r.lead(t)
	r.arm()
	if r.leave("2", "3") == nil && len(r.voters()) != 2 {
		r.Checker.Fail("R16", "the voters are %v", r.voters())
	}
	return r.Err()
}

func TestLeaveKeepsTwoVoters(t *testing.T) { pass(t, twoLeave) }

// TestLeaveLastsForOneRun: no leader promotes the run that has left. The next run is promoted, unless an operator has
// taken the vote away.
func TestLeaveLastsForOneRun(t *testing.T) {
	r := newRun(nil, raftifytest.Config{Seed: 1, Membership: automatic(3)})
	restart := func(id core.NodeID, voters int) {
		t.Helper()
		r.Crash(id)
		r.Start(id)
		if err := r.Run(20 * minET); err != nil {
			t.Fatal(err)
		}
		r.lead(t)
		if len(r.voters()) != voters {
			t.Fatalf("after the restart of %s the voters are %v, want %d", id, r.voters(), voters)
		}
	}
	r.lead(t)
	if err := r.leave("3"); err != nil {
		t.Fatal(err)
	}
	restart("1", 2)
	restart("3", 3)
	r.change(t, core.ChangeLeave, "3")
	if err := r.leave("3"); err != nil {
		t.Fatal(err)
	}
	restart("3", 2)
}

// slowerLeader: the leader has a higher performance level than its voters, and is cut off. They elect another leader
// long before a lease by the leader's own timings would end.
func slowerLeader(t *testing.T, off func(*core.Core)) error {
	t.Helper()
	r := newRun(off, raftifytest.Config{Seed: 1, Timings: map[core.NodeID]core.Timing{"1": core.DefaultTiming(4)}})
	r.arm()
	if err := r.Run(10 * minET); err != nil {
		return err
	}
	r.lead(t)
	r.cutBoth([2]core.NodeID{"1", "2"}, [2]core.NodeID{"1", "3"})
	if err := r.Run(5 * minET); err != nil {
		return err
	}
	return r.demand(10 * minET)
}

func TestLeaseWithMixedTimings(t *testing.T) { pass(t, slowerLeader) }
