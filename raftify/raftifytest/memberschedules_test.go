package raftifytest_test

import (
	"slices"
	"testing"
	"time"

	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/raftifytest"
)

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
