package raftifytest_test

import (
	"slices"
	"testing"
	"time"

	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/raftifytest"
)

// unsafeChange is a schedule in which one of three voters has failed, and an operator tries to remove another voter.
// The cluster must keep a leader.
func unsafeChange(_ *testing.T, off func(*core.Core)) error {
	r := newRun(off, raftifytest.Config{Seed: 1})
	if err := r.require(10 * minET); err != nil {
		return err
	}
	if err := r.Run(5 * beat); err != nil {
		return err
	}
	r.arm()
	lead := r.LeaseHolder()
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
	return r.require(10 * minET)
}

func TestUnsafeChange(t *testing.T) { pass(t, unsafeChange) }

// leaveDuringFailure is a schedule in which one of three voters fails, and another voter leaves before the failure can
// be detected. Whatever the timing, the two running nodes must still be able to have a leader.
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
		for range 3 * minET / beat { // retry until the leader responds
			r.Do("3", func(k *core.Core, now core.Instant) { _ = k.Leave(now, false) })
			if err := r.Run(beat); err != nil {
				return err
			}
		}
		if err := r.Run(3 * minET); err != nil {
			return err
		}
		if err := r.require(10 * minET); err != nil {
			return err
		}
	}
	return nil
}

func TestLeaveDuringFailure(t *testing.T) { pass(t, leaveDuringFailure) }

// leave makes the given nodes request to leave, and keeps retrying for long enough that the leader has decided.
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

// twoLeave is a schedule in which two of three voters try to leave at the same time. One of them must remain a voter.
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

// A Leave lasts until the node restarts: no leader promotes the run that left. The node's next run is promoted again,
// unless an operator has also demoted it.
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

// slowerLeader is a schedule in which the leader uses longer timeouts (a higher performance level) than the other
// voters, and is then partitioned. They elect a new leader long before a lease based on the old leader's timeouts would
// expire.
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
	return r.require(10 * minET)
}

func TestLeaseWithMixedTimings(t *testing.T) { pass(t, slowerLeader) }
