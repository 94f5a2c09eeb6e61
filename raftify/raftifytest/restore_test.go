package raftifytest_test

import (
	"errors"
	"testing"
	"time"

	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/raftifytest"
)

// oldDir returns a three-node cluster in which node 3 is about to start from a backup. Since the backup, node 3 has
// restarted and voted for node 2, which leads while node 1 is partitioned. noticed controls whether node 1 has learned
// of that restart.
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
	if !r.RunUntil(20*minET, func() bool { return r.LeaseHolder() == "2" || r.LeaseHolder() == "3" }) {
		t.Fatalf("nobody leads: %v", r.Err())
	}
	if r.LeaseHolder() == "3" {
		r.spend(t, beat) // 2 gets the configuration of this term
		r.Do("3", func(k *core.Core, now core.Instant) { _ = k.Transfer(now, "2") })
		if !r.RunUntil(5*minET, func() bool { return r.LeaseHolder() == "2" }) {
			t.Fatalf("2 does not lead: %v", r.Err())
		}
	}
	r.Crash("3")
	r.Restore("3")
	return r
}

// schedule35 lets node 1, which is partitioned from node 2, ask the restored node 3 for a vote in a term in which node
// 3 has already voted. Node 1 remembers that node 3 restarted after the backup.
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

// The stale copy is detected and is never used again. With an empty directory, the node can rejoin.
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

// restoredVote is a schedule in which only node 2 remembers the latest run of the restored node 3. Node 1 asks node 3
// for a vote immediately, as in a leadership transfer, which does not wait for MinElection. Node 3 must finish its
// startup check before it votes.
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

// copyOfLatestRun is a schedule in which node 3 starts from a copy of its directory that was taken during its latest
// run. The copy lacks only one configuration change in the same term, which node 3 has acknowledged. The other nodes
// must remember that acknowledgement although they have restarted too.
func copyOfLatestRun(t *testing.T, off func(*core.Core)) error {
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

func TestCopyOfLatestRun(t *testing.T) { pass(t, copyOfLatestRun) }

// killedRun is a schedule in which run 2 of node 3 is killed before any of its messages has arrived. Node 3 then starts
// from a copy of its directory from run 1, and so reuses boot number 2. The others know of the original run 2 only from
// its exit notice.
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

// Another machine starts with a copy of a running node's directory. If the cluster accepts the copy, the original node
// must abandon its directory.
func TestCopiedDir(t *testing.T) {
	r := newRun(nil, raftifytest.Config{Seed: 1, Membership: automatic(3)})
	r.lead(t)
	copied := r.Node("3").Core().Header("1")
	copied.Boot = copied.Boot + 1
	copied.Session = copied.Session + 1
	r.Checker.OnRestore(copied.Inc) // both directories are now below the high-water mark
	startedAt := core.Statement{Sig: []byte("signed"), HighWaterMark: core.HighWaterMark{
		ID: "3", Inc: copied.Inc, Boot: copied.Boot, Session: copied.Session, Term: copied.Term,
		Cfg: r.Node("3").Core().Status().Cfg.Version,
	}}
	r.Do("1", func(k *core.Core, now core.Instant) {
		if err := k.Step(now, core.Message{
			Type: core.MsgPing, Header: copied, Seq: copied.Session,
			Statement: &startedAt,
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

// dirFromBeforeBootstrap returns a schedule in which node 3 starts from a copy of its directory that predates its first
// configuration, in a cluster whose members have not changed. The node must not vote. If promised is set, the copy
// contains the promise that bootstrapped the cluster, and the others remember what node 3 has done since. Otherwise the
// others have been restarted and remember nothing.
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
		if !r.RunUntil(5*minET, func() bool { return r.LeaseHolder() == "2" }) {
			t.Fatalf("2 does not lead: %v", r.Err())
		}
		r.Crash("3")
		if !promised {
			for _, id := range []core.NodeID{"1", "2"} {
				r.Crash(id)
				r.Start(id)
			}
			if err := r.require(coldStart + 10*minET); err != nil {
				return err
			}
		}
		r.arm()
		r.Restore("3")
		r.Start("3")
		if err := r.Run(5 * minET); err != nil {
			return err
		}
		r.Crash(r.LeaseHolder())
		if err := r.Run(10 * minET); err != nil {
			return err
		}
		if h := r.LeaseHolder(); h != "" {
			t.Errorf("%s leads, and 3 must have voted for it", h)
		}
		for _, id := range []core.NodeID{"1", "2"} {
			r.Start(id)
		}
		r.LoseDisk("3")
		r.Start("3")
		inc := r.Node("3").Core().Status().Inc
		if !r.RunUntil(40*minET, func() bool {
			h := r.LeaseHolder()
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

// Restoring a copy from before the node joined reuses its incarnation, with lower boot numbers. An exit notice for a
// run before the restore must not end the voters' stickiness to a run after the restore.
func TestExitNoticeOfReusedIncarnation(t *testing.T) {
	for seed := uint64(1); seed <= 10; seed++ {
		r := newRun(nil, raftifytest.Config{Seed: seed, Nodes: 5, Voters: 4, Membership: automatic(5)})
		joins := func() {
			r.Start("5")
			if !r.RunUntil(200*minET, func() bool {
				if r.LeaseHolder() == "" {
					return false
				}
				m, _ := r.Node(r.LeaseHolder()).Status.Cfg.Member("5")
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
