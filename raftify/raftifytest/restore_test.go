package raftifytest_test

import (
	"errors"
	"testing"
	"time"

	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/raftifytest"
)

// oldDir returns a cluster of three in which 3 is about to start from a backup. After the backup 3 has started
// once more and has voted for 2, which leads without 1. noticed is whether 1 has learned of that start.
func oldDir(t *testing.T, off func(*core.Core), noticed bool) *run {
	t.Helper()
	r := newRun(off, raftifytest.Config{Seed: 1, Membership: automatic(3)})
	r.lead(t)
	r.Crash("3")
	r.Backup("3")
	if !noticed {
		r.cutBoth([2]core.NodeID{"1", "3"})
	}
	r.Start("3")
	if err := r.Run(2 * minET); err != nil {
		t.Fatal(err)
	}
	r.cutBoth([2]core.NodeID{"1", "2"}, [2]core.NodeID{"1", "3"})
	if !r.RunUntil(20*minET, func() bool { return r.Holder() == "2" || r.Holder() == "3" }) {
		t.Fatalf("nobody leads: %v", r.Err())
	}
	if r.Holder() == "3" {
		r.spend(t, beat) // 2 gets the configuration of this term
		r.Do("3", func(k *core.Core, now core.Instant) { _ = k.Transfer(now, "2") })
		if !r.RunUntil(5*minET, func() bool { return r.Holder() == "2" }) {
			t.Fatalf("2 does not lead: %v", r.Err())
		}
	}
	r.Crash("3")
	r.Restore("3")
	return r
}

// schedule35: 1, cut off from 2, asks 3 for a vote in a term in which 3 has voted. 1 remembers that 3 has started
// after the backup.
func schedule35(t *testing.T, off func(*core.Core)) error {
	t.Helper()
	r := oldDir(t, off, true)
	r.arm()
	r.armStarts()
	r.Net.HealLink("1", "3")
	r.Net.HealLink("3", "1")
	r.cutBoth([2]core.NodeID{"2", "3"})
	r.Start("3")
	if err := r.Run(10 * minET); err != nil {
		return err
	}
	if r.Node("3").Up() {
		r.Checker.Fail("R3", "3 runs on its old directory")
	}
	return r.Err()
}

// TestSchedule35RestoredDir: the stale copy is detected and never used again. With an empty directory the node joins.
func TestSchedule35RestoredDir(t *testing.T) {
	pass(t, schedule35)
	r := oldDir(t, nil, true)
	r.Start("3")
	if !r.RunUntil(minET, func() bool { return !r.Node("3").Up() }) {
		t.Fatalf("3 runs on its old directory: %v", r.Err())
	}
	hs := r.Node("3").Durable()
	if _, err := core.New(core.Options{State: hs, Timing: core.DefaultTiming(1)}); !errors.Is(err,
		core.ErrStaleDir) {
		t.Errorf("the next start: %v", err)
	}
	r.Net.Heal()
	r.LoseDisk("3")
	r.Start("3")
	r.untilVoters(t, 40*minET, "1", "2", "3")
}

// restoredVote: 1 knows nothing of the newest run of 3, and 2 remembers it. 1 asks 3 for a vote at once, as in a
// leadership transfer, which does not wait for MinElection. 3 has to check its directory first.
func restoredVote(t *testing.T, off func(*core.Core)) error {
	t.Helper()
	r := oldDir(t, off, false)
	r.Net.HealLink("1", "3")
	r.Net.HealLink("3", "1")
	r.cutBoth([2]core.NodeID{"2", "3"}) // until 3 could have voted
	r.armStarts()
	r.Start("3")
	term := r.Node("3").Core().Status().Term
	cfg := r.Node("1").Core().Status().Cfg
	for i := range 20 {
		if i == 4 {
			r.Net.HealLink("2", "3")
			r.Net.HealLink("3", "2")
		}
		if !r.Node("3").Up() {
			return r.Err()
		}
		m := core.Message{Type: core.MsgVote, TransferOf: term, Cfg: &cfg}
		m.Header = r.Node("1").Core().Header("3")
		m.Term = term + 1
		r.Do("3", func(k *core.Core, now core.Instant) { _ = k.Step(now, m) })
		if err := r.Run(beat / 8); err != nil {
			return err
		}
	}
	r.Checker.Fail("R3", "3 runs on its old directory")
	return r.Err()
}

func TestRestoredDirAsksBeforeItVotes(t *testing.T) { pass(t, restoredVote) }

// copyOfNewestRun: 3 starts from a copy of its directory that was made during its newest run. After that it has
// acknowledged another configuration of the same term, and nothing else. The others have restarted as well, and
// remember it.
func copyOfNewestRun(t *testing.T, off func(*core.Core)) error {
	t.Helper()
	r := newRun(off, raftifytest.Config{Seed: 1, Membership: automatic(3)})
	r.lead(t)
	r.Backup("3")
	r.Do("1", func(k *core.Core, now core.Instant) {
		if err := k.Reconfigure(now, core.Change{Kind: core.ChangeInvite, Member: core.Member{ID: "4"}}); err != nil {
			t.Fatal(err)
		}
	})
	if err := r.Run(2 * time.Second); err != nil { // statements are written about once a second
		t.Fatal(err)
	}
	for _, id := range []core.NodeID{"1", "2", "3"} {
		r.Crash(id)
	}
	r.Restore("3")
	r.armStarts()
	for _, id := range []core.NodeID{"1", "2", "3"} {
		r.Start(id)
	}
	if err := r.Run(2 * minET); err != nil {
		return err
	}
	if r.Node("3").Up() {
		r.Checker.Fail("R3", "3 runs on a copy of its newest run's directory")
	}
	return r.Err()
}

func TestCopyOfNewestRun(t *testing.T) { pass(t, copyOfNewestRun) }

// killedRun: run 2 of node 3 is killed before anybody has received a message of it. 3 then starts from its directory of
// run 1, so it is run 2 again. The others know the first run 2 only by its exit notice.
func killedRun(t *testing.T, off func(*core.Core)) error {
	t.Helper()
	r := newRun(off, raftifytest.Config{Seed: 1, Membership: automatic(3)})
	r.arm()
	r.lead(t)
	r.Crash("3")
	r.Backup("3")
	r.cutBoth([2]core.NodeID{"1", "3"}, [2]core.NodeID{"2", "3"})
	r.Start("3")
	notice := r.Node("3").Core().ExitNotice()
	notice.Sig = []byte("signed")
	r.Crash("3")
	if err := r.Run(beat); err != nil { // messages in flight are lost
		return err
	}
	r.Net.Heal()
	r.Notify("1", notice)
	r.Notify("2", notice)
	if err := r.Run(beat); err != nil {
		return err
	}
	r.Restore("3")
	r.Start("3")
	if err := r.Run(2 * minET); err != nil {
		return err
	}
	if r.Node("3").Up() {
		r.Checker.Fail("R3", "3 runs on its directory of run 1")
	}
	return r.Err()
}

func TestKilledRunIsRemembered(t *testing.T) { pass(t, killedRun) }

// TestCopiedDir: another machine starts with a copy of the directory of a running node. Where the copy is accepted,
// the first node gives up.
func TestCopiedDir(t *testing.T) {
	r := newRun(nil, raftifytest.Config{Seed: 1, Membership: automatic(3)})
	r.lead(t)
	copied := r.Node("3").Core().Header("1")
	copied.Boot = copied.Boot + 1
	copied.Session = copied.Session + 1
	r.Checker.Restored(copied.Inc) // each of the two has less than both have shown
	began := core.Statement{Sig: []byte("signed"), HighWaterMark: core.HighWaterMark{
		ID: "3", Inc: copied.Inc, Boot: copied.Boot, Session: copied.Session, Term: copied.Term,
		Cfg: r.Node("3").Core().Status().Cfg.Version,
	}}
	r.Do("1", func(k *core.Core, now core.Instant) {
		if err := k.Step(now, core.Message{
			Type: core.MsgPing, Header: copied, Seq: copied.Session,
			Statement: &began,
		}); err != nil {
			t.Error(err)
		}
	})
	if !r.RunUntil(minET, func() bool { return r.Count["restored directory found"] == 1 }) {
		t.Errorf("3 does not give up: %v", r.Err())
	}
	if err := r.Err(); err != nil {
		t.Error(err)
	}
}

// dirFromBeforeBootstrap: node 3 starts from a copy of its directory that is older than its first configuration, in
// a cluster whose members have not changed. It must not vote. With promised, the copy has the promise that formed
// the cluster, and the others remember what 3 has done since. Otherwise the others were restarted and remember
// nothing.
func dirFromBeforeBootstrap(promised bool) func(t *testing.T, off func(*core.Core)) error {
	return func(t *testing.T, off func(*core.Core)) error {
		t.Helper()
		r := newRun(off, raftifytest.Config{Seed: 1, Expect: 3, Membership: automatic(3)})
		hasPromised := func() bool { return r.Node("3").Durable().Promise != (core.ClusterID{}) }
		if promised && !r.RunUntil(2*minET, hasPromised) {
			t.Fatalf("3 promises nothing: %v", r.Err())
		}
		r.Backup("3")
		if hs := r.Node("3").Durable(); hs.Cfg.Version.Ver > 0 || (hs.Promise != (core.ClusterID{})) != promised {
			t.Fatalf("the copy holds %+v", hs)
		}
		r.lead(t)
		r.Do("1", func(k *core.Core, now core.Instant) { _ = k.Transfer(now, "2") })
		if !r.RunUntil(5*minET, func() bool { return r.Holder() == "2" }) {
			t.Fatalf("2 does not lead: %v", r.Err())
		}
		r.Crash("3")
		if !promised {
			for _, id := range []core.NodeID{"1", "2"} {
				r.Crash(id)
				r.Start(id)
			}
			if err := r.demand(coldStart + 10*minET); err != nil {
				return err
			}
		}
		r.arm()
		r.Restore("3")
		r.Start("3")
		if err := r.Run(5 * minET); err != nil {
			return err
		}
		r.Crash(r.Holder())
		if err := r.Run(10 * minET); err != nil {
			return err
		}
		if h := r.Holder(); h != "" {
			t.Errorf("%s leads, and 3 must have voted for it", h)
		}
		for _, id := range []core.NodeID{"1", "2"} {
			r.Start(id)
		}
		r.LoseDisk("3")
		r.Start("3")
		inc := r.Node("3").Core().Status().Inc
		if !r.RunUntil(40*minET, func() bool {
			h := r.Holder()
			if h == "" {
				return false
			}
			m, _ := r.Node(h).Core().Status().Cfg.Member("3")
			return m.Voter && m.Inc == inc
		}) {
			t.Errorf("with an empty directory 3 does not vote again: %v", r.Err())
		}
		return r.Err()
	}
}

func TestDirFromBeforeBootstrap(t *testing.T) {
	pass(t, dirFromBeforeBootstrap(false))
	pass(t, dirFromBeforeBootstrap(true))
}

// A copy from before the join reuses an incarnation, with lower boot numbers. An exit notice of a run before the
// restore must not end the stickiness to a run after it.
func TestExitNoticeOfReusedIncarnation(t *testing.T) {
	for seed := uint64(1); seed <= 10; seed++ {
		r := newRun(nil, raftifytest.Config{Seed: seed, Nodes: 5, Voters: 4, Membership: automatic(5)})
		joins := func() {
			r.Start("5")
			if !r.RunUntil(200*minET, func() bool {
				if r.Holder() == "" {
					return false
				}
				m, _ := r.Node(r.Holder()).Status.Cfg.Member("5")
				return m.Voter && m.Inc == r.Node("5").Inc()
			}) {
				t.Fatalf("seed %d: 5 does not vote: %v", seed, r.Err())
			}
			r.spend(t, 5*minET)
		}
		others := []core.NodeID{"1", "2", "3"}
		r.Backup("5")
		joins()
		for range 2 {
			r.Crash("5")
			r.Start("5")
			r.spend(t, 10*minET)
		}
		r.elect(t, "5")
		for _, id := range others {
			r.Net.CutBoth("4", id)
		}
		r.Kill("5")
		r.spend(t, beat) // 4 gets the notice, and repeats it in its pre-votes from now on
		r.Net.CutBoth("4", "5")
		r.LoseDisk("5")
		joins()
		r.Restore("5")
		r.Checker.Forget(r.Node("5").Inc())
		joins()
		r.elect(t, "5")
		for _, id := range others {
			r.Net.HealLink("4", id)
			r.Net.HealLink(id, "4")
		}
		r.spend(t, time.Duration(seed)*5*time.Millisecond)
		for _, id := range others {
			r.Net.CutBoth("5", id)
		}
		if err := r.Run(10 * minET); err != nil {
			t.Errorf("seed %d: %v", seed, err)
		}
	}
}
