package raftifytest_test

import (
	"testing"
	"time"

	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/raftifytest"
)

// These are the schedules of PROTOCOL.md that elections alone can show. Each function returns the violation that a
// checker has found. off switches off rules (nil: none). The tests in this file run them with all rules on. The tests
// in schedules_faults_test.go run them with a rule off and require the violation.

// schedule1: 1 wins term 5 with 2 and 5, and changes the configuration from {1,2,3,4,5} by way of (5,2) = {1,2,3,4}
// to (5,3) = {1,3,4}. 3 has accepted 1 as its leader. 4 was a candidate of the same term, and receives (5,3) from
// another node. 3 and 4 are a majority of it. Only the closed vote of 3, or the vote that it gave by accepting its
// leader, or the end of the candidacy of 4 prevents a second leader.
func schedule1(_ *testing.T, off func(*core.Core)) error {
	return seeds(30, func(seed uint64) error {
		state := inTerm4(5)
		first := state("1").Cfg
		r := newRun(off, raftifytest.Config{Seed: seed, Nodes: 5, State: state})
		r.arm()
		for i, a := range r.Nodes() {
			for _, b := range r.Nodes()[:i] {
				if a.ID != "2" && a.ID != "5" || b.ID != "1" {
					r.Net.CutBoth(a.ID, b.ID)
				}
			}
		}
		r.sendTimeoutNow("1")
		r.sendTimeoutNow("4")
		if !r.RunUntil(minET, func() bool { return r.Leader() == "1" }) {
			return r.Err()
		}
		pick := func(ids string) (ms []core.Member) {
			for _, m := range first.Members {
				for _, x := range ids {
					if m.ID == core.NodeID(x) {
						ms = append(ms, m)
					}
				}
			}
			return ms
		}
		second := core.NewConfig(core.ConfigVersion{CTerm: 5, Ver: 2}, pick("1234"))
		third := core.NewConfig(core.ConfigVersion{CTerm: 5, Ver: 3}, pick("134"))
		r.step("1", "3", core.Message{Type: core.MsgHB, Seq: 100, Cfg: &second})
		r.step("1", "3", core.Message{Type: core.MsgHB, Seq: 101, Cfg: &third})
		r.step("2", "4", core.Message{Type: core.MsgTerm, Cfg: &third})
		r.Crash("1")
		if err := r.Run(minET + minET/20); err != nil { // 3 is not sticky any more
			return err
		}
		r.Net.Heal()
		return r.Run(2 * minET)
	})
}

func TestSchedule01ClosedVote(t *testing.T) { pass(t, schedule1) }

// schedule10: the leader's machine sleeps, and its monotonic clock stops.
func schedule10(t *testing.T, off func(*core.Core)) error {
	t.Helper()
	r := newRun(off, raftifytest.Config{Seed: 1})
	r.lead(t)
	r.arm()
	if err := r.Run(5 * beat); err != nil {
		return err
	}
	r.Pause("1")
	r.Node("1").Clock.Suspend(r.Now(), true)
	if err := r.Run(10 * minET); err != nil {
		return err
	}
	if h := r.Holder(); h == "" || h == "1" {
		t.Errorf("the lease is with %q", h)
	}
	r.Node("1").Clock.Suspend(r.Now(), false)
	r.Resume("1")
	return r.Run(minET)
}

func TestSchedule10SleepingLeader(t *testing.T) { pass(t, schedule10) }

// schedule11: a voter acknowledges a heartbeat, crashes, and restarts before the lease ends. A node that has not
// had a heartbeat for long asks for its vote.
func schedule11(t *testing.T, off func(*core.Core)) error {
	t.Helper()
	r := newRun(off, raftifytest.Config{Seed: 1})
	r.lead(t)
	r.cutBoth([2]core.NodeID{"1", "3"})
	if err := r.Run(4 * minET); err != nil {
		return err
	}
	if r.Holder() != "1" {
		t.Errorf("%q holds the lease, 1 did", r.Holder())
	}
	r.armStarts()
	r.cutBoth([2]core.NodeID{"1", "2"})
	r.Crash("2")
	r.Start("2")
	return r.demandThird()
}

func TestSchedule11RestartInsideTheLease(t *testing.T) { pass(t, schedule11) }

// schedule12: TimeoutNow is delayed for so long that the leader cancels the transfer.
func schedule12(t *testing.T, off func(*core.Core)) error {
	t.Helper()
	r := newRun(off, raftifytest.Config{Seed: 1})
	r.lead(t)
	r.arm()
	r.Do("1", func(k *core.Core, now core.Instant) {
		if err := k.Transfer(now, "2"); err != nil {
			t.Fatal(err)
		}
	})
	var late []raftifytest.Packet
	for end := r.Now() + 3*minET/2; r.Now() < end; {
		late = append(late, r.Net.Take(func(e raftifytest.Packet) bool {
			return e.Msg.Type == core.MsgTimeoutNow
		})...)
		if err := r.Run(time.Millisecond / 2); err != nil {
			return err
		}
	}
	if len(late) == 0 {
		t.Fatal("no TimeoutNow was sent")
	}
	r.cutBoth([2]core.NodeID{"1", "2"}, [2]core.NodeID{"1", "3"})
	r.Do("2", func(k *core.Core, now core.Instant) { _ = k.Step(now, *late[0].Msg) })
	if err := r.Run(2 * minET); err != nil {
		return err
	}
	return r.demand(10 * minET)
}

func TestSchedule12LateTimeoutNow(t *testing.T) { pass(t, schedule12) }

// shortLease returns timings with a lease that is much shorter than the election timeout.
func shortLease(lease time.Duration) core.Timing {
	tm := core.DefaultTiming(1)
	tm.Lease = lease
	return tm
}

// schedule18: a firewall rejects connections to the leader's host, and both followers notice. The leader's clock is
// as slow as allowed, and the others' clocks are as fast as allowed.
func schedule18(lease time.Duration) func(t *testing.T, off func(*core.Core)) error {
	return func(t *testing.T, off func(*core.Core)) error {
		t.Helper()
		r := newRun(off, raftifytest.Config{Seed: 1, Timing: shortLease(lease)})
		r.lead(t)
		r.arm()
		for _, n := range r.Nodes() {
			rate := 1 + r.drift()
			if n.ID == "1" {
				rate = 1 - r.drift()
			}
			n.Clock.SetRates(r.Now(), rate, rate)
		}
		r.cutBoth([2]core.NodeID{"1", "2"}, [2]core.NodeID{"1", "3"})
		r.Refuse("1", "2")
		r.Refuse("1", "3")
		if err := r.Run(2 * minET); err != nil {
			return err
		}
		return r.demand(10 * minET)
	}
}

func TestSchedule18RejectedConnections(t *testing.T) {
	pass(t, schedule18(minET))
	pass(t, schedule18(3*beat))
}

// TestRefusedConnection: if the host of a crashed leader refuses connections, another node leads as soon as the
// leases have ended, or at once without leases. If the host does not answer, it takes the election timeout.
func TestRefusedConnection(t *testing.T) {
	for _, lease := range []time.Duration{0, 3 * beat, minET} {
		r := newRun(nil, raftifytest.Config{Seed: 1, Timing: shortLease(lease)})
		r.lead(t)
		r.Crash("1")
		if err := r.Run(beat / 4); err != nil { // its last heartbeats arrive
			t.Fatal(err)
		}
		r.Refuse("1", "2")
		r.Refuse("1", "3")
		if err := r.demand(lease + beat); err != nil {
			t.Errorf("lease of %v: %v", lease, err)
		}
	}
	r := newRun(nil, raftifytest.Config{Seed: 1, Timing: shortLease(3 * beat)})
	r.lead(t)
	r.Crash("1")
	if err := r.Run(minET - beat); err != nil || r.Holder() != "" {
		t.Errorf("%q leads before the election timeout: %v", r.Holder(), err)
	}
	if err := r.demand(2 * minET); err != nil {
		t.Error(err)
	}
}

// TestOneRefusedConnection: if the leader's host refuses only one node, the leader stays, and that node goes on
// following it.
func TestOneRefusedConnection(t *testing.T) {
	r := newRun(nil, raftifytest.Config{Seed: 1, Timing: shortLease(3 * beat)})
	r.lead(t)
	for range 100 {
		r.Refuse("1", "3")
		if err := r.Run(beat / 2); err != nil {
			t.Fatal(err)
		}
		if got := r.Node("3").Core().Status(); r.Holder() != "1" || got.Leader != "1" {
			t.Fatalf("%q holds the lease, and 3 follows %q", r.Holder(), got.Leader)
		}
	}
	r.cutBoth([2]core.NodeID{"1", "3"}) // now it campaigns, and 2 refuses
	r.Refuse("1", "3")
	if err := r.Run(5 * minET); err != nil || r.Holder() != "1" {
		t.Fatalf("%q holds the lease: %v", r.Holder(), err)
	}
}

// schedule29: the supervisor of 1 and its process are replaced. The exit notice of the old process arrives when 1
// leads again in a new run.
func schedule29(t *testing.T, off func(*core.Core)) error {
	t.Helper()
	r := newRun(off, raftifytest.Config{Seed: 1})
	r.lead(t)
	r.Kill("1")
	notices := r.Net.Take(func(e raftifytest.Packet) bool { return e.Msg.Type == core.MsgExitNotice })
	if len(notices) != 2 {
		t.Fatalf("%d notices were sent", len(notices))
	}
	r.Start("1")
	r.lead(t)
	r.arm()
	r.cutBoth([2]core.NodeID{"1", "2"}, [2]core.NodeID{"1", "3"})
	for _, e := range notices {
		r.Do(e.To, func(k *core.Core, now core.Instant) { _ = k.Step(now, *e.Msg) })
	}
	if err := r.Run(2 * minET); err != nil {
		return err
	}
	return r.demand(10 * minET)
}

func TestSchedule29NoticeOfAnotherRun(t *testing.T) { pass(t, schedule29) }

// TestExitNotice: an exit notice replaces the leader long before any timeout, in each order of the ids, and also if
// only one of the others receives it.
func TestExitNotice(t *testing.T) {
	for seed := range uint64(40) {
		r := newRun(nil, raftifytest.Config{Seed: seed + 1})
		r.lead(t)
		r.Kill("1")
		if seed%4 > 1 { // one of them is lost
			r.Net.Take(func(e raftifytest.Packet) bool {
				return e.Msg.Type == core.MsgExitNotice && e.To == core.NodeID("23"[seed%2:seed%2+1])
			})
		}
		if err := r.demand(minET / 2); err != nil {
			t.Errorf("seed %d: %v", seed+1, err)
		}
	}
}

// schedule20: the node that wins can never finish its takeover.
func schedule20(_ *testing.T, off func(*core.Core)) error {
	var stuck core.NodeID
	r := newRun(off, raftifytest.Config{Seed: 1, Hook: func(id core.NodeID) core.Hook {
		return &stuckApp{id: id, stuck: &stuck}
	}})
	r.arm()
	return r.demand(15 * minET)
}

func TestSchedule20TakeoverThatNeverEnds(t *testing.T) { pass(t, schedule20) }

// schedule21: only 1 reaches a majority, and one of its two voters has a higher term.
func schedule21(_ *testing.T, off func(*core.Core)) error {
	state := inTerm4(5)
	r := newRun(off, raftifytest.Config{Seed: 1, Nodes: 5, State: func(id core.NodeID) core.HardState {
		hs := state(id)
		if id == "2" {
			hs.Term = 9
		}
		return hs
	}})
	r.arm()
	r.Crash("4")
	r.Crash("5")
	r.cutBoth([2]core.NodeID{"2", "3"})
	return r.demand(10 * minET)
}

func TestSchedule21LowerTermsAreAnswered(t *testing.T) { pass(t, schedule21) }

// schedule22chained: only 3 receives no heartbeats, and it reaches a voter that does.
func schedule22chained(t *testing.T, off func(*core.Core)) error {
	t.Helper()
	return seeds(10, func(seed uint64) error {
		r := newRun(off, raftifytest.Config{Seed: seed})
		r.lead(t)
		r.arm()
		r.cutBoth([2]core.NodeID{"1", "3"})
		if err := r.Run(20 * minET); err != nil {
			return err
		}
		if r.Holder() != "1" {
			t.Errorf("seed %d: %q holds the lease, 1 did", seed, r.Holder())
		}
		return nil
	})
}

func TestSchedule22Chained(t *testing.T) { pass(t, schedule22chained) }

// schedule22quorumLoss: the leader reaches only 3, which reaches all nodes. The others reach only 3.
func schedule22quorumLoss(t *testing.T, off func(*core.Core)) error {
	t.Helper()
	r := newRun(off, raftifytest.Config{Seed: 1, Nodes: 5})
	r.lead(t)
	r.arm()
	for i, a := range r.Nodes() {
		for _, b := range r.Nodes()[:i] {
			if a.ID != "3" && b.ID != "3" {
				r.Net.CutBoth(a.ID, b.ID)
			}
		}
	}
	return r.demandThird()
}

func TestSchedule22QuorumLoss(t *testing.T) { pass(t, schedule22quorumLoss) }

// oneWay: one direction of each of the leader's links is cut, and the leader must be replaced.
func oneWay(t *testing.T, off func(*core.Core), cut func(r *run, other core.NodeID)) error {
	t.Helper()
	r := newRun(off, raftifytest.Config{Seed: 1})
	r.lead(t)
	r.arm()
	cut(r, "2")
	cut(r, "3")
	if err := r.Run(10 * minET); err != nil {
		return err
	}
	if h := r.Holder(); h != "2" && h != "3" {
		r.Checker.Fail("I14", "the leader is not replaced")
	}
	return r.Err()
}

// schedule22deaf: the leader can send, and receives nothing.
func schedule22deaf(t *testing.T, off func(*core.Core)) error {
	t.Helper()
	return oneWay(t, off, func(r *run, other core.NodeID) { r.Net.Cut(other, "1") })
}

func TestSchedule22DeafLeader(t *testing.T) { pass(t, schedule22deaf) }

// schedule22mute: the leader receives, and cannot send.
func schedule22mute(t *testing.T, off func(*core.Core)) error {
	t.Helper()
	return oneWay(t, off, func(r *run, other core.NodeID) { r.Net.Cut("1", other) })
}

func TestSchedule22MuteLeader(t *testing.T) { pass(t, schedule22mute) }

// schedule23: 1 founds a cluster with 2 and loses its disk. With an empty one it meets 3, which does not know the
// cluster, and receives an old BootInfo of 2.
func schedule23(t *testing.T, off func(*core.Core)) error {
	t.Helper()
	r := newRun(off, raftifytest.Config{Seed: 1, Expect: 3})
	r.arm()
	var info []raftifytest.Packet
	bootInfoOf := func(from core.NodeID) func(e raftifytest.Packet) bool {
		return func(e raftifytest.Packet) bool {
			return e.Msg.Type == core.MsgBootInfo && e.From == from
		}
	}
	if !r.RunUntil(minET, func() bool { info = r.Net.Take(bootInfoOf("2")); return len(info) > 0 }) {
		t.Fatal("2 sent no BootInfo")
	}
	for _, e := range info {
		r.Net.Put(e)
	}
	proposed := func(e raftifytest.Packet) bool {
		return e.Msg.Type == core.MsgBootPropose && e.To == "3"
	}
	if !r.RunUntil(minET, func() bool { return len(r.Net.Take(proposed)) > 0 }) {
		t.Fatal("nothing was proposed")
	}
	r.cutBoth([2]core.NodeID{"1", "3"}, [2]core.NodeID{"2", "3"})
	r.RunUntil(10*minET, func() bool { return r.Leader() != "" }) // with the rule there is no leader
	r.cutBoth([2]core.NodeID{"1", "2"})
	r.LoseDisk("1")
	r.Start("1")
	r.Net.Mend("1", "3")
	r.Net.Mend("3", "1")
	r.Do("1", func(k *core.Core, now core.Instant) { _ = k.Step(now, *info[0].Msg) })
	if err := r.Run(20 * minET); err != nil {
		return err
	}
	r.Net.Heal()
	return r.Run(10 * minET)
}

func TestSchedule23TwoBootstraps(t *testing.T) { pass(t, schedule23) }

// schedule26: the lease of 1 rests on 3 alone, and a firewall makes 3 suspect 1.
func schedule26(t *testing.T, off func(*core.Core)) error {
	t.Helper()
	r := newRun(off, raftifytest.Config{Seed: 1})
	r.lead(t)
	r.cutBoth([2]core.NodeID{"1", "2"})
	if err := r.Run(4 * minET); err != nil {
		return err
	}
	if r.Holder() != "1" {
		t.Errorf("%q holds the lease, 1 did", r.Holder())
	}
	r.arm()
	r.cutBoth([2]core.NodeID{"1", "3"})
	r.Refuse("1", "3")
	if n := r.Count["suspected"]; n != 1 {
		t.Errorf("3 was refused a connection, and %d nodes suspect 1", n)
	}
	if err := r.Run(2 * minET); err != nil {
		return err
	}
	return r.demand(10 * minET)
}

func TestSchedule26StickyCandidate(t *testing.T) { pass(t, schedule26) }

// schedule27: 1 and 3 are candidates of one term. 1 wins it late, and no node acknowledges a heartbeat of it. 3 wins
// the next term in a time in which 1 would still have a lease.
func schedule27(_ *testing.T, off func(*core.Core)) error {
	return seeds(20, func(seed uint64) error {
		r := newRun(off, raftifytest.Config{Seed: seed, State: inTerm4(3)})
		r.arm()
		r.cutBoth([2]core.NodeID{"1", "3"})
		r.sendTimeoutNow("1")
		r.sendTimeoutNow("3")
		r.Net.Cut("3", "2")
		granted := func(e raftifytest.Packet) bool { return e.Msg.Type == core.MsgVoteResp && e.Msg.OK }
		var vote []raftifytest.Packet
		if !r.RunUntil(minET, func() bool { vote = r.Net.Take(granted); return len(vote) > 0 }) {
			return r.Err()
		}
		r.Net.Cut("1", "2") // no heartbeat makes 2 sticky
		vote[0].At = 9 * minET / 10
		r.Net.Put(vote[0])
		if !r.RunUntil(minET, func() bool { return r.Leader() == "1" }) {
			return r.Err()
		}
		r.cutBoth([2]core.NodeID{"1", "2"})
		r.Net.Mend("3", "2")
		r.Net.Take(func(e raftifytest.Packet) bool { return e.From == "1" })
		return r.Run(10 * minET)
	})
}

func TestSchedule27UnacknowledgedLease(t *testing.T) { pass(t, schedule27) }

// schedule28: one of three voters has failed, and one has a disk that needs 5 MinElection. It has to work, but takes
// more than 10 MinElection.
func schedule28(_ *testing.T, off func(*core.Core)) error {
	return seeds(20, func(seed uint64) error {
		r := newRun(off, raftifytest.Config{Seed: seed})
		r.arm()
		r.Crash("3")
		r.Node("2").Disk.Rates = raftifytest.DiskRates{Min: 5 * minET, Max: 11 * minET / 2}
		return r.demand(200 * minET)
	})
}

func TestSchedule28SlowDisk(t *testing.T) { pass(t, schedule28) }

// schedule34: the leader is paused, and its wall clock steps back one hour.
func schedule34(t *testing.T, off func(*core.Core)) error {
	t.Helper()
	r := newRun(off, raftifytest.Config{Seed: 1})
	r.lead(t)
	r.arm()
	if err := r.Run(5 * beat); err != nil {
		return err
	}
	r.Pause("1")
	r.Node("1").Clock.StepReal(r.Now(), -time.Hour)
	if err := r.Run(10 * minET); err != nil {
		return err
	}
	if h := r.Holder(); h == "" || h == "1" {
		t.Errorf("the lease is with %q", h)
	}
	return nil
}

func TestSchedule34ClockStepsBack(t *testing.T) { pass(t, schedule34) }

// voterCrash: a voter crashes right after it has voted, again and again.
func voterCrash(_ *testing.T, off func(*core.Core)) error {
	return seeds(20, func(seed uint64) error {
		r := newRun(off, raftifytest.Config{Seed: seed, Disk: raftifytest.DiskRates{Min: beat / 2, Max: beat}})
		r.arm()
		granted := func(e raftifytest.Packet) bool { return e.Msg.Type == core.MsgVoteResp && e.Msg.OK }
		var who core.NodeID
		r.RunUntil(10*minET, func() bool {
			for _, e := range r.Net.Take(granted) {
				who = e.From
				r.Net.Put(e)
			}
			return who != ""
		})
		if r.Err() != nil {
			return r.Err()
		}
		r.Crash(who)
		r.Start(who)
		return r.demand(10 * minET)
	})
}

func TestVoteIsDurableBeforeItIsSent(t *testing.T) { pass(t, voterCrash) }

// lowerTermGrant: the leader fails. Node 3 can win, and is one term ahead of node 2 after a failed candidacy. Node 2
// votes but does not campaign. So only the pre-vote of node 3 can show that both agree.
func lowerTermGrant(passive func(r *run)) func(t *testing.T, off func(*core.Core)) error {
	return func(t *testing.T, off func(*core.Core)) error {
		t.Helper()
		return seeds(5, func(seed uint64) error {
			r := newRun(off, raftifytest.Config{Seed: seed, Hook: func(id core.NodeID) core.Hook {
				return &voterApp{id: id}
			}})
			r.lead(t)
			r.arm()
			passive(r)
			r.Crash("1")
			vote := func(e raftifytest.Packet) bool { return e.Msg.Type == core.MsgVote }
			for failed := r.Node("3").Core().Backoff(); r.Node("3").Core().Backoff() == failed; {
				r.Net.Take(vote)
				if err := r.Run(time.Millisecond / 4); err != nil {
					return err
				}
			}
			r.Net.Take(vote)
			if ahead, behind := r.Node("3").Core().Status().Term, r.Node("2").Core().Status().Term; ahead <= behind {
				t.Fatalf("seed %d: 3 is in term %d, 2 in term %d", seed, ahead, behind)
			}
			return r.demandThird()
		})
	}
}

// voterApp is an application in which only node 2 cannot finish a takeover (R25).
type voterApp struct {
	core.BasicHook
	id core.NodeID
}

func (v *voterApp) CanCampaign() bool { return v.id != "2" }

func nobodyElse(*run) {}

func TestPreVoteGrantedInALowerTerm(t *testing.T) {
	pass(t, lowerTermGrant(nobodyElse))
	pass(t, lowerTermGrant(func(r *run) { r.fitness("2", core.Unable) }))
	pass(t, lowerTermGrant(func(r *run) { r.fitness("2", core.Leaving) }))
}
