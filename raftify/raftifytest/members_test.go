package raftifytest_test

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/raftifytest"
)

const kickAfter = 5 * minET

func automatic(maxVoters int) *core.Membership {
	return &core.Membership{DemoteAfter: kickAfter, MaxVoters: maxVoters}
}

// change makes a membership change on the leader, retrying for a while if necessary.
func (r *run) change(t *testing.T, kind core.ChangeKind, who core.NodeID) {
	t.Helper()
	var last error
	if !r.RunUntil(10*minET, func() bool {
		done := false
		r.Do(r.LeaseHolder(), func(k *core.Core, now core.Instant) {
			last = k.ReconfigureConfirmed(now, core.Change{Kind: kind, Member: core.Member{ID: who}})
			done = last == nil
		})
		return done
	}) {
		t.Fatalf("%v %s: %v, %v", kind, who, last, r.Err())
	}
}

// settled waits until a majority has the leader's configuration.
func (r *run) settled(t *testing.T) {
	t.Helper()
	ok := false
	if !r.RunUntil(10*minET, func() bool {
		r.Do(r.LeaseHolder(), func(k *core.Core, now core.Instant) { ok = k.Settled(now) == nil })
		return ok
	}) {
		t.Fatalf("the configuration does not settle: %v", r.Err())
	}
}

// voters returns the voters in the configuration of the lease holder.
func (r *run) voters() []core.NodeID {
	if h := r.LeaseHolder(); h != "" {
		return r.Node(h).Core().Status().Cfg.Voters()
	}
	return nil
}

func (r *run) untilVoters(t *testing.T, limit time.Duration, want ...core.NodeID) {
	t.Helper()
	if !r.RunUntil(limit, func() bool { return slices.Equal(r.voters(), want) }) {
		t.Fatalf("voters %v after %v, want %v: %v", r.voters(), limit, want, r.Err())
	}
}

// Two failed voters out of five are demoted one after the other. The remaining three survive one more failure.
func TestTwoOfFiveVotersFail(t *testing.T) {
	r := newRun(nil, raftifytest.Config{Seed: 1, Nodes: 5, Membership: automatic(5)})
	r.lead(t)
	r.Crash("4")
	r.Crash("5")
	r.untilVoters(t, 10*minET, "1", "2", "3")
	r.settled(t)
	r.Crash("1")
	if err := r.require(10 * minET); err != nil {
		t.Fatal(err)
	}
	for _, id := range []core.NodeID{"1", "4", "5"} {
		r.Start(id)
	}
	r.untilVoters(t, 20*minET, "1", "2", "3", "4", "5")
}

// After three of five voters fail, there is no leader until one of them returns.
func TestThreeOfFiveVotersFail(t *testing.T) {
	r := newRun(nil, raftifytest.Config{Seed: 1, Nodes: 5, Membership: automatic(5)})
	r.lead(t)
	for _, id := range []core.NodeID{"1", "4", "5"} {
		r.Crash(id)
	}
	if err := r.Run(3 * kickAfter); err != nil {
		t.Fatal(err)
	}
	if r.LeaseHolder() != "" {
		t.Fatalf("%s leads two of five", r.LeaseHolder())
	}
	r.Start("4")
	if err := r.require(10 * minET); err != nil {
		t.Fatal(err)
	}
}

// After a single failure, a cluster of four voters shrinks to three, but a cluster of five keeps all five.
func TestOneFailureOfFourAndOfFive(t *testing.T) {
	r := newRun(nil, raftifytest.Config{Seed: 1, Nodes: 4, Membership: automatic(5)})
	r.lead(t)
	r.Crash("4")
	r.untilVoters(t, 10*minET, "1", "2", "3")
	r = newRun(nil, raftifytest.Config{Seed: 1, Nodes: 5, Membership: automatic(5)})
	r.lead(t)
	r.Crash("5")
	if err := r.Run(4 * kickAfter); err != nil {
		t.Fatal(err)
	}
	if v := r.voters(); len(v) != 5 {
		t.Fatalf("voters %v", v)
	}
}

// A node with a new disk joins as a new incarnation, first as a learner and then as a voter.
func TestFreshDiskComesBack(t *testing.T) {
	r := newRun(nil, raftifytest.Config{Seed: 1, Membership: automatic(3)})
	r.lead(t)
	old := r.Node("3").Core().Status().Inc
	r.LoseDisk("3")
	r.Start("3")
	ok := func() bool {
		h := r.LeaseHolder()
		if h == "" {
			return false
		}
		m, _ := r.Node(h).Core().Status().Cfg.Member("3")
		return m.Voter && m.Inc != old && m.Inc == r.Node("3").Core().Status().Inc
	}
	if !r.RunUntil(20*minET, ok) {
		t.Fatalf("3 is not back: %v", r.Err())
	}
	for _, step := range []string{"joined", "change: demote", "change: add", "change: promote"} {
		if r.Count[step] != 1 {
			t.Errorf("%s %d times: %v", step, r.Count[step], r.Count)
		}
	}
}

// A new incarnation cannot replace a voter with the same id in one step. The voter must be demoted first.
func TestReplaceOnlyDemoted(t *testing.T) {
	r := newRun(nil, raftifytest.Config{Seed: 1})
	r.lead(t)
	r.settled(t)
	fresh := core.Member{ID: "3", Inc: core.Inc{9}, Addr: "new:1"}
	r.Do("1", func(k *core.Core, now core.Instant) {
		if err := k.Reconfigure(now, core.Change{Kind: core.ChangeAdd, Member: fresh}); !errors.Is(err,
			core.ErrStillVoter) {
			t.Errorf("add over a voter: %v", err)
		}
	})
	r.change(t, core.ChangeDemote, "3")
	r.settled(t)
	r.Do("1", func(k *core.Core, now core.Instant) {
		if err := k.Reconfigure(now, core.Change{Kind: core.ChangeAdd, Member: fresh}); err != nil {
			t.Error(err)
		}
		if m, _ := k.Status().Cfg.Member("3"); m != fresh {
			t.Errorf("member %+v", m)
		}
	})
}

// A node that leaves immediately becomes a learner. It remains a learner across restarts and leader changes until it is
// promoted. Meanwhile the others survive one failure.
func TestLeave(t *testing.T) {
	r := newRun(nil, raftifytest.Config{Seed: 1, Nodes: 4, Membership: automatic(5)})
	r.lead(t)
	r.change(t, core.ChangeLeave, "4")
	r.untilVoters(t, minET, "1", "2", "3")
	r.settled(t)
	r.Crash("4")
	r.Start("4")
	r.Crash("1")
	if err := r.require(10 * minET); err != nil {
		t.Fatal(err)
	}
	r.Start("1")
	if err := r.Run(20 * minET); err != nil {
		t.Fatal(err)
	}
	r.untilVoters(t, minET, "1", "2", "3")
	if err := r.Err(); err != nil {
		t.Fatal(err)
	}
	r.change(t, core.ChangePromote, "4")
	r.untilVoters(t, minET, "1", "2", "3", "4")
}

// transferTo transfers leadership from 1 to id.
func (r *run) transferTo(t *testing.T, id core.NodeID) {
	t.Helper()
	r.Do("1", func(k *core.Core, now core.Instant) {
		if err := k.Transfer(now, id); err != nil {
			t.Fatal(err)
		}
	})
	if !r.RunUntil(5*minET, func() bool { return r.LeaseHolder() == id }) {
		t.Fatalf("%s does not lead: %v", id, r.Err())
	}
}

// A leader cannot leave until it has transferred leadership.
func TestLeavingLeader(t *testing.T) {
	r := newRun(nil, raftifytest.Config{Seed: 1, Membership: automatic(5)})
	r.lead(t)
	r.settled(t)
	leave := func(id, who core.NodeID) (err error) {
		r.Do(id, func(k *core.Core, now core.Instant) {
			err = k.Reconfigure(now, core.Change{Kind: core.ChangeLeave, Member: core.Member{ID: who}})
		})
		return err
	}
	if err := leave("1", "1"); !errors.Is(err, core.ErrSelf) {
		t.Fatalf("the leader could leave: %v", err)
	}
	r.transferTo(t, "2")
	r.change(t, core.ChangeLeave, "1")
	r.untilVoters(t, minET, "2", "3")
	r.settled(t)
	r.Crash("3") // one of two voters fails, so neither can leave
	if err := r.Run(2 * minET); err != nil {
		t.Fatal(err)
	}
	if h := r.LeaseHolder(); h != "" {
		t.Errorf("%s leads with one of two", h)
	}
}

// First a follower and then the leader move to a new address, and the configuration is updated each time.
func TestMovedNode(t *testing.T) {
	t.Run("as usual", func(t *testing.T) { moveNodes(t, false) })
	t.Run("during a pause", func(t *testing.T) { moveNodes(t, true) })
}

func moveNodes(t *testing.T, paused bool) {
	t.Helper()
	r := newRun(nil, raftifytest.Config{Seed: 1, Membership: automatic(3)})
	r.lead(t)
	for _, id := range []core.NodeID{"3", "1"} {
		r.Crash(id)
		if err := r.Run(minET / 4); err != nil {
			t.Fatal(err)
		}
		want := "elsewhere" + string(id) + ":1"
		r.Move(id, want)
		r.Start(id)
		for _, n := range r.Nodes() {
			n.Core().SetPaused(paused)
		}
		if !r.RunUntil(30*minET, func() bool {
			for _, n := range r.Nodes() {
				if m, _ := n.Core().Status().Cfg.Member(id); m.Addr != want || !m.Voter {
					return false
				}
			}
			return true
		}) {
			t.Fatalf("the configuration has an old address of %s: %v", id, r.Err())
		}
	}
	if r.Count["change: move"] != 2 {
		t.Errorf("%v", r.Count)
	}
}

// A leader is partitioned, is demoted by its successor, and then returns.
func TestDemotedLeader(t *testing.T) {
	r := newRun(nil, raftifytest.Config{Seed: 1, Nodes: 4, Membership: automatic(5)})
	r.lead(t)
	r.cutBoth([2]core.NodeID{"1", "2"}, [2]core.NodeID{"1", "3"}, [2]core.NodeID{"1", "4"})
	r.untilVoters(t, 30*minET, "2", "3", "4")
	term := r.Node(r.LeaseHolder()).Core().Status().Term
	r.Net.Heal()
	r.untilVoters(t, 30*minET, "1", "2", "3", "4")
	if err := r.require(10 * minET); err != nil {
		t.Fatal(err)
	}
	if s := r.Node(r.LeaseHolder()).Core().Status(); s.Term != term {
		t.Errorf("the node that returned caused an election: term %d after %d", s.Term, term)
	}
}

// A heartbeat response without a list of reachable members, as another version might send, prevents a demotion.
func TestMissingReachableListPreventsDemotion(t *testing.T) {
	for _, old := range []bool{false, true} {
		r := newRun(nil, raftifytest.Config{
			Seed: 1, Nodes: 4, Membership: automatic(5),
			Arrives: func(m *core.Message) {
				if m.Type == core.MsgHBAck && old {
					m.OK = false
					m.Reachable = nil
				}
			},
		})
		r.lead(t)
		r.Crash("4")
		if err := r.Run(5 * kickAfter); err != nil {
			t.Fatal(err)
		}
		if n := r.Count["change: demote"]; (n == 0) != old {
			t.Errorf("old=%v: %d demoted", old, n)
		}
	}
}

// If DemoteAfter is not set, no voter is demoted, however long it is silent.
func TestDemotionDisabled(t *testing.T) {
	r := newRun(nil, raftifytest.Config{Seed: 1, Nodes: 4, Membership: &core.Membership{MaxVoters: 5}})
	r.lead(t)
	r.Crash("4")
	if err := r.Run(30 * kickAfter); err != nil {
		t.Fatal(err)
	}
	if n := r.Count["change: demote"]; n != 0 {
		t.Errorf("%d demoted", n)
	}
}

// A restart does not change the membership.
func TestRestartIsNotALeave(t *testing.T) {
	r := newRun(nil, raftifytest.Config{Seed: 1, Membership: automatic(3)})
	r.lead(t)
	r.Crash("3")
	if err := r.Run(4 * kickAfter); err != nil {
		t.Fatal(err)
	}
	r.Start("3")
	if err := r.Run(5 * minET); err != nil {
		t.Fatal(err)
	}
	if v := r.Node("1").Core().Status().Cfg; v.Version.Ver != 1 || len(v.Voters()) != 3 {
		t.Errorf("configuration %v", v)
	}
}

// A removed node whose directory is intact can rejoin only after an invitation.
func TestRemovedNodeStaysOutUntilInvited(t *testing.T) {
	r := newRun(nil, raftifytest.Config{Seed: 1, Nodes: 4, Membership: automatic(5)})
	r.lead(t)
	r.change(t, core.ChangeRemove, "4")
	if err := r.Run(20 * minET); err != nil {
		t.Fatal(err)
	}
	if len(r.voters()) != 3 || r.Count["join refused"] == 0 {
		t.Fatalf("voters %v, %v", r.voters(), r.Count)
	}
	if s := r.Node("4").Core().Status(); s.Role != core.RoleLearner {
		t.Errorf("the removed node is %v", s.Role)
	}
	r.change(t, core.ChangeInvite, "4")
	r.untilVoters(t, 20*minET, "1", "2", "3", "4")
}

// A second machine with an empty directory starts with the id 3 while node 3 is still running.
func TestDuplicateNodeID(t *testing.T) {
	r := newRun(nil, raftifytest.Config{Seed: 1, Membership: automatic(3)})
	r.lead(t)
	var evs []core.Event
	for seq := range uint64(10) {
		r.Do("1", func(k *core.Core, now core.Instant) {
			h := r.Node("3").Core().Header("1")
			h.Inc = core.Inc{0x77}
			h.ClusterID = core.ClusterID{}
			h.Term = 0
			_ = k.Step(now, core.Message{Type: core.MsgJoin, Header: h, Addr: "other:1", Seq: seq})
			evs = append(evs, k.Ready().Events...)
		})
		if err := r.Run(minET); err != nil {
			t.Fatal(err)
		}
	}
	if v := r.Node("1").Core().Status().Cfg; v.Version.Ver != 1 {
		t.Errorf("configuration %v", v)
	}
	if !slices.ContainsFunc(evs, func(e core.Event) bool { return e.Kind == core.EventAlarm && e.Peer == "3" }) {
		t.Error("no alarm")
	}
}

// The leader refuses changes that would lose the quorum, remove the leader, or refer to an unknown node.
func TestUnsafeChangesAreRefused(t *testing.T) {
	r := newRun(nil, raftifytest.Config{Seed: 1, Membership: automatic(3)})
	r.lead(t)
	r.Crash("3")
	if err := r.Run(2 * minET); err != nil {
		t.Fatal(err)
	}
	for who, want := range map[core.NodeID]error{"2": core.ErrUnsafe, "1": core.ErrSelf, "9": core.ErrNotMember} {
		r.Do("1", func(k *core.Core, now core.Instant) {
			if err := k.Reconfigure(now,
				core.Change{Kind: core.ChangeRemove, Member: core.Member{ID: who}}); !errors.Is(err, want) {
				t.Errorf("remove %s: %v, want %v", who, err, want)
			}
		})
	}
	r.Do("2", func(k *core.Core, now core.Instant) {
		if err := k.Reconfigure(now, core.Change{Kind: core.ChangeRemove, Member: core.Member{ID: "3"}}); err == nil {
			t.Error("a follower changed the membership")
		}
	})
}

// If all voters are running, a Leave completes within one heartbeat round. A failed voter does not delay its own
// removal, because only the remaining voters have to respond.
func TestLeaveNeedsOneRound(t *testing.T) {
	r := newRun(nil, raftifytest.Config{Seed: 1, Nodes: 5, Membership: automatic(5)})
	r.lead(t)
	r.settled(t)
	for _, c := range []struct {
		kind   core.ChangeKind
		who    core.NodeID
		failed bool
	}{{core.ChangeLeave, "5", false}, {core.ChangeRemove, "4", true}, {core.ChangeDemote, "3", false}} {
		if c.failed {
			r.Crash(c.who)
		}
		var err error
		if !r.RunUntil(2*beat, func() bool {
			r.Do("1", func(k *core.Core, now core.Instant) {
				err = k.ReconfigureConfirmed(now, core.Change{Kind: c.kind, Member: core.Member{ID: c.who}})
			})
			return err == nil
		}) {
			t.Fatalf("%v %s: %v, %v", c.kind, c.who, err, r.Err())
		}
		r.settled(t)
	}
}

// Each Leave requires fresh responses from the remaining voters, and is refused if one of them does not respond in
// time.
func TestLeaveIsRefusedInTime(t *testing.T) {
	r := newRun(nil, raftifytest.Config{Seed: 1, Membership: automatic(3)})
	r.lead(t)
	r.settled(t)
	r.Crash("2")
	ask := func() (err error) {
		r.Do("1", func(k *core.Core, now core.Instant) {
			err = k.ReconfigureConfirmed(now, core.Change{Kind: core.ChangeRemove, Member: core.Member{ID: "3"}})
		})
		return err
	}
	if err := ask(); !errors.Is(err, core.ErrReconfiguring) {
		t.Fatalf("at once: %v", err)
	}
	var err error
	if !r.RunUntil(minET+2*beat, func() bool {
		err = ask()
		return !errors.Is(err, core.ErrReconfiguring)
	}) || !errors.Is(err, core.ErrUnsafe) {
		t.Fatalf("%v, %v", err, r.Err())
	}
	r.Start("2")
	if !r.RunUntil(10*minET, func() bool { return ask() == nil }) {
		t.Fatalf("it came back: %v, %v", ask(), r.Err())
	}
	r.untilVoters(t, minET, "1", "2")
}

// A delayed Leave message does not demote a node that has been promoted again in the meantime.
func TestLateLeave(t *testing.T) {
	r := newRun(nil, raftifytest.Config{Seed: 1, Membership: &core.Membership{MaxVoters: 3}})
	r.lead(t)
	voter := func() bool { return r.Node("1").Core().Status().Cfg.IsVoter("3") }
	ask := func() {
		r.Do("3", func(k *core.Core, now core.Instant) {
			if err := k.Leave(now, false); err != nil {
				t.Error(err)
			}
		})
	}
	key := r.Node("3").Core().Status().Cfg.Version
	ask()
	if !r.RunUntil(minET, func() bool { return !voter() }) {
		t.Fatalf("still a voter: %v", r.Err())
	}
	if err := r.Run(minET); err != nil {
		t.Fatal(err)
	}
	if voter() {
		t.Fatal("promoted by itself")
	}
	r.change(t, core.ChangePromote, "3")
	if err := r.Run(minET); err != nil {
		t.Fatal(err)
	}
	r.step("3", "1", core.Message{Type: core.MsgLeave, CfgVersion: key})
	if err := r.Run(minET); err != nil {
		t.Fatal(err)
	}
	if !voter() {
		t.Error("an old request took the vote of a node that was promoted since")
	}
	ask()
	if !r.RunUntil(minET, func() bool { return !voter() }) {
		t.Errorf("a new request did not: %v", r.Err())
	}
}
