package raftifytest_test

import (
	"cmp"
	"testing"
	"time"

	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/raftifytest"
	"github.com/baton-ha/baton/raftify/raftifytest/schedule"
)

// elections is a schedule.Simulator that runs only the election, without an application.
type elections struct {
	*run
	t *testing.T
}

func (e *elections) Boot(cfg raftifytest.Config) *raftifytest.Cluster {
	cfg.Seed = cmp.Or(cfg.Seed, 1)
	e.run = newRun(nil, cfg)
	return e.Cluster
}

func (e *elections) Elect(id core.NodeID)                 { e.elect(e.t, id) }
func (e *elections) HealLink(from, to core.NodeID)        { e.Net.HealLink(from, to) }
func (*elections) Command(*schedule.World, []string) bool { return false }
func (*elections) Fact(core.NodeID, string) any           { return nil }
func (*elections) Payloads() []string                     { return nil }

// TestSchedules runs the schedules from PROTOCOL.md that involve only elections.
func TestSchedules(t *testing.T) {
	schedule.Test(t, func(t *testing.T) schedule.Simulator {
		t.Helper()
		return &elections{t: t}
	})
}

// The remaining schedules are written in Go because they compute their steps. Each takes a function off that disables
// rules, or nil to keep them all, and returns the violation that the checker found, if any. The corresponding mutation
// test in schedules_faults_test.go requires that violation.

// shortLease returns timings with a lease that is much shorter than the election timeout.
func shortLease(lease time.Duration) core.Timing {
	tm := core.DefaultTiming(1)
	tm.Lease = lease
	return tm
}

// If the host of a crashed leader refuses connections, another node is elected as soon as the lease has expired, or
// immediately if leases are disabled. If the host does not respond at all, the voters wait for the election timeout.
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
		if err := r.require(lease + beat); err != nil {
			t.Errorf("lease of %v: %v", lease, err)
		}
	}
	r := newRun(nil, raftifytest.Config{Seed: 1, Timing: shortLease(3 * beat)})
	r.lead(t)
	r.Crash("1")
	if err := r.Run(minET - beat); err != nil || r.LeaseHolder() != "" {
		t.Errorf("%q leads before the election timeout: %v", r.LeaseHolder(), err)
	}
	if err := r.require(2 * minET); err != nil {
		t.Error(err)
	}
}

// If the leader's host refuses connections from only one node, the leader does not change, and that node continues to
// follow it.
func TestOneRefusedConnection(t *testing.T) {
	r := newRun(nil, raftifytest.Config{Seed: 1, Timing: shortLease(3 * beat)})
	r.lead(t)
	for range 100 {
		r.Refuse("1", "3")
		if err := r.Run(beat / 2); err != nil {
			t.Fatal(err)
		}
		if got := r.Node("3").Core().Status(); r.LeaseHolder() != "1" || got.Leader != "1" {
			t.Fatalf("%q holds the lease, and 3 follows %q", r.LeaseHolder(), got.Leader)
		}
	}
	r.cutBoth([2]core.NodeID{"1", "3"}) // now it campaigns, and 2 refuses
	r.Refuse("1", "3")
	if err := r.Run(5 * minET); err != nil || r.LeaseHolder() != "1" {
		t.Fatalf("%q holds the lease: %v", r.LeaseHolder(), err)
	}
}

// With an exit notice, the leader is replaced long before any timeout. That holds for every order of the ids, and even
// if only one of the other nodes receives the notice.
func TestExitNotice(t *testing.T) {
	for seed := range uint64(40) {
		r := newRun(nil, raftifytest.Config{Seed: seed + 1})
		r.lead(t)
		r.Kill("1")
		if seed%4 > 1 { // drop one of the notices
			r.Net.Take(func(e raftifytest.Packet) bool {
				return e.Msg.Type == core.MsgExitNotice && e.To == core.NodeID("23"[seed%2:seed%2+1])
			})
		}
		if err := r.require(minET / 2); err != nil {
			t.Errorf("seed %d: %v", seed+1, err)
		}
	}
}

// voterCrash is a schedule in which a voter repeatedly crashes right after it has voted.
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
		return r.require(10 * minET)
	})
}

func TestVoteIsDurableBeforeItIsSent(t *testing.T) { pass(t, voterCrash) }

// lowerTermGrant returns a schedule in which the leader fails. Node 3 can win, and is one term ahead of node 2 after a
// failed candidacy. Node 2 votes but never campaigns, so an election depends on node 2 granting node 3's pre-vote from
// its lower term.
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
			for failed := r.Node("3").Core().Status().Backoff; r.Node("3").Core().Status().Backoff == failed; {
				r.Net.Take(vote)
				if err := r.Run(time.Millisecond / 4); err != nil {
					return err
				}
			}
			r.Net.Take(vote)
			if ahead, behind := r.Node("3").Core().Status().Term, r.Node("2").Core().Status().Term; ahead <= behind {
				t.Fatalf("seed %d: 3 is in term %d, 2 in term %d", seed, ahead, behind)
			}
			return r.requireThird()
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
