package raftifytest_test

import (
	"bytes"
	"testing"
	"time"

	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/raftifytest"
)

const coldStart = 10 * minET

// spend lets time pass in a part of a schedule that must not break an invariant.
func (r *run) spend(t *testing.T, d time.Duration) {
	t.Helper()
	if err := r.Run(d); err != nil {
		t.Fatal(err)
	}
}

// backedUpMajority returns a cluster of three. Its register has changed after the backups of 2 and 3.
func backedUpMajority(t *testing.T, off func(*core.Core), cfg raftifytest.Config) *run {
	t.Helper()
	cfg.Seed = 1
	cfg.Membership = automatic(3)
	r := newRun(off, cfg)
	r.lead(t)
	r.arm()
	r.Backup("2")
	r.Backup("3")
	r.ChangeRegister("1")
	r.spend(t, minET)
	return r
}

func (r *run) restoreMajority() {
	r.Restore("2")
	r.Restore("3")
	r.Start("2")
	r.Start("3")
}

// demandGivenUp heals the network, and fails R3 unless 2 and 3 give their directories up.
func (r *run) demandGivenUp() error {
	r.Net.Heal()
	if !r.RunUntil(2*coldStart, func() bool { return r.Count["restored directory found"] == 2 }) && r.Err() == nil {
		r.Checker.Fail("R3", "a stale copy of a directory is still in use")
	}
	return r.Err()
}

// restoredMajority: 2 and 3 are restored, and have no network for a long time. Then they reach each other, and only
// some seconds later 1, which remembers more.
func restoredMajority(t *testing.T, off func(*core.Core)) error {
	t.Helper()
	r := backedUpMajority(t, off, raftifytest.Config{})
	r.cutBoth([2]core.NodeID{"1", "2"}, [2]core.NodeID{"1", "3"}, [2]core.NodeID{"2", "3"})
	r.restoreMajority()
	r.spend(t, 3*coldStart)
	r.Net.HealLink("2", "3")
	r.Net.HealLink("3", "2")
	if err := r.Run(coldStart - minET); err != nil {
		return err
	}
	return r.demandGivenUp()
}

func TestRestoredMajorityWaits(t *testing.T) { pass(t, restoredMajority) }

// restoredWithoutKeys: 2 and 3 are restored in a cluster without node keys.
func restoredWithoutKeys(t *testing.T, off func(*core.Core)) error {
	t.Helper()
	r := backedUpMajority(t, off, raftifytest.Config{NoNodeKeys: true})
	r.restoreMajority()
	return r.demandGivenUp()
}

func TestRestoredWithoutNodeKeys(t *testing.T) { pass(t, restoredWithoutKeys) }

// restoredWithoutEvidence: 1 has the acknowledgements that the copies of 2 and 3 lack, but no statement with them.
func restoredWithoutEvidence(t *testing.T, off func(*core.Core)) error {
	t.Helper()
	r := backedUpMajority(t, off, raftifytest.Config{Arrives: func(m *core.Message) {
		if m.Type == core.MsgPing && m.Seq == 0 {
			m.Statement = nil
		}
	}})
	r.restoreMajority()
	err := r.Run(3 * coldStart)
	if r.Count["restored directory found"] > 0 {
		t.Error("a directory was given up without evidence")
	}
	return err
}

func TestObjectionWithoutEvidence(t *testing.T) { pass(t, restoredWithoutEvidence) }

// lateWitness: 1 is away until the restored nodes have elected a leader. R3 cannot prevent that, so a second
// cluster with a new checker begins at the restore. 1 must keep its register, and 2 and 3 must give their directories
// up.
func lateWitness(t *testing.T, off func(*core.Core)) error {
	t.Helper()
	before := newRun(off, raftifytest.Config{Seed: 1, Membership: automatic(3)})
	before.lead(t)
	disks := map[core.NodeID]core.HardState{"2": before.Node("2").Durable(), "3": before.Node("3").Durable()}
	before.ChangeRegister("1")
	before.spend(t, 3*time.Second) // statements are written about once a second
	disks["1"] = before.Node("1").Durable()

	r := newRun(off, raftifytest.Config{
		Seed: 2, Membership: automatic(3), State: func(id core.NodeID) core.HardState { return disks[id] },
	})
	r.arm()
	r.Crash("1")
	if err := r.demand(2 * coldStart); err != nil {
		t.Fatal(err)
	}
	r.spend(t, 2*time.Second)
	r.Start("1")
	r.Checker.Undetected(disks["2"].Inc)
	r.Checker.Undetected(disks["3"].Inc)
	err := r.demandGivenUp()
	if err == nil && !bytes.Equal(r.Node("1").Durable().Cfg.Register, disks["1"].Cfg.Register) {
		t.Error("1 has adopted the register of the restored nodes")
	}
	return err
}

func TestLateWitness(t *testing.T) { pass(t, lateWitness) }

// replacedDir: 3 starts from a backup of the disk that it had before its present one.
func replacedDir(t *testing.T, off func(*core.Core)) error {
	t.Helper()
	r := backedUpMajority(t, off, raftifytest.Config{})
	r.LoseDisk("3")
	r.Start("3")
	r.spend(t, 20*minET)
	r.Restore("3")
	r.Start("3")
	r.spend(t, 2*coldStart)
	if leader := r.Node("3").Core().Status().Leader; leader != "" {
		r.Checker.Fail("R3", "the replaced incarnation of 3 follows %s", leader)
	}
	return r.Err()
}

func TestReplacedDirFollowsNobody(t *testing.T) { pass(t, replacedDir) }

// TestOnlyAColdStartWaits measures the time to a leader after restarts with intact directories.
func TestOnlyAColdStartWaits(t *testing.T) {
	for _, x := range []struct {
		name         string
		crash, start []core.NodeID
		wait         time.Duration
	}{
		{"all start", []core.NodeID{"1", "2", "3"}, []core.NodeID{"1", "2", "3"}, 0},
		{"the leader dies during a restart", []core.NodeID{"1", "2"}, []core.NodeID{"2"}, 0},
		{"a restart beside the leader, the third is dead", []core.NodeID{"2", "3"}, []core.NodeID{"2"}, 0},
		{"all start but one", []core.NodeID{"1", "2", "3"}, []core.NodeID{"2", "3"}, coldStart},
	} {
		r := newRun(nil, raftifytest.Config{Seed: 1, Membership: automatic(3)})
		r.lead(t)
		for _, id := range x.crash {
			r.Crash(id)
		}
		for _, id := range x.start {
			r.Start(id)
		}
		began := r.Now()
		r.RunUntil(2*coldStart, func() bool { return r.Holder() != "" && !r.Node("2").Core().Status().CheckingDir })
		if took := r.Now() - began; took < x.wait || took > x.wait+2*minET+beat || r.Err() != nil {
			t.Errorf("%s: a leader after %v, want %v and an election: %v", x.name, took, x.wait, r.Err())
		}
	}
}

// TestLostAdmission: the leader replaces the old incarnation of 5 by a new one, and fails when only that one has the
// configuration. The next leader still has the old incarnation, so the new one has to join again.
func TestLostAdmission(t *testing.T) {
	r := newRun(nil, raftifytest.Config{Seed: 1, Nodes: 5, Membership: automatic(5)})
	r.lead(t)
	r.LoseDisk("5")
	r.Start("5")
	loseAdmission(t, r)
}

// TestLostFirstAdmission is the same for a node of the peer list that has never been a member.
func TestLostFirstAdmission(t *testing.T) {
	r := newRun(nil, raftifytest.Config{Seed: 1, Nodes: 5, Voters: 4, Membership: automatic(5)})
	r.LoseDisk("5")
	r.lead(t)
	r.Start("5")
	loseAdmission(t, r)
}

func loseAdmission(t *testing.T, r *run) {
	t.Helper()
	inc := r.Node("5").Durable().Inc
	admittedAt := func(id core.NodeID) {
		if !r.RunUntil(40*minET, func() bool {
			m, _ := r.Node(id).Core().Status().Cfg.Member("5")
			return m.Inc == inc
		}) {
			t.Fatalf("%s does not have the new incarnation: %v", id, r.Err())
		}
	}
	admittedAt("1")
	for _, id := range []core.NodeID{"2", "3", "4"} {
		r.cutBoth([2]core.NodeID{"1", id}, [2]core.NodeID{"5", id})
	}
	admittedAt("5")
	r.Crash("1")
	r.spend(t, 10*minET)
	r.Net.Heal()
	admittedAt("2")
}
