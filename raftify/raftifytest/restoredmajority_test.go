package raftifytest_test

import (
	"bytes"
	"testing"
	"time"

	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/raftifytest"
)

const coldStart = 10 * minET

// spend runs the cluster for d, and fails the test if an invariant is violated.
func (r *run) spend(t *testing.T, d time.Duration) {
	t.Helper()
	if err := r.Run(d); err != nil {
		t.Fatal(err)
	}
}

// backedUpMajority returns a three-node cluster whose register has changed since nodes 2 and 3 were backed up.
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

// requireStaleDirs heals the network, and reports a violation of R3 unless nodes 2 and 3 abandon their directories.
func (r *run) requireStaleDirs() error {
	r.Net.Heal()
	if !r.RunUntil(2*coldStart, func() bool { return r.Count["restored directory found"] == 2 }) && r.Err() == nil {
		r.Checker.Fail("R3", "a stale copy of a directory is still in use")
	}
	return r.Err()
}

// restoredMajority is a schedule in which nodes 2 and 3 are restored from backups and stay isolated for a long time.
// They then reach each other, and only later reach node 1, which knows that their directories are stale.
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
	return r.requireStaleDirs()
}

func TestRestoredMajorityWaits(t *testing.T) { pass(t, restoredMajority) }

// restoredWithoutKeys is a schedule in which nodes 2 and 3 are restored in a cluster without node keys.
func restoredWithoutKeys(t *testing.T, off func(*core.Core)) error {
	t.Helper()
	r := backedUpMajority(t, off, raftifytest.Config{NoNodeKeys: true})
	r.restoreMajority()
	return r.requireStaleDirs()
}

func TestRestoredWithoutNodeKeys(t *testing.T) { pass(t, restoredWithoutKeys) }

// restoredWithoutEvidence is a schedule in which node 1 has received acknowledgements that the restored copies of nodes
// 2 and 3 lack, but has no signed statement to prove it.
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

// lateWitness is a schedule in which node 1 stays down until the restored nodes 2 and 3 have elected a leader. R3
// cannot prevent that election, so the test continues from the restore with a new cluster and a new checker. When node
// 1 returns, it must keep its register, and nodes 2 and 3 must abandon their directories.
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
	if err := r.require(2 * coldStart); err != nil {
		t.Fatal(err)
	}
	r.spend(t, 2*time.Second)
	r.Start("1")
	r.Checker.Undetected(disks["2"].Inc)
	r.Checker.Undetected(disks["3"].Inc)
	err := r.requireStaleDirs()
	if err == nil && !bytes.Equal(r.Node("1").Durable().Cfg.Register, disks["1"].Cfg.Register) {
		t.Error("1 has adopted the register of the restored nodes")
	}
	return err
}

func TestLateWitness(t *testing.T) { pass(t, lateWitness) }

// replacedDir is a schedule in which node 3 gets a new disk, and later starts from a backup of its previous disk.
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

// TestOnlyAColdStartWaits measures the time until a leader is elected after restarts with intact directories. Only a
// cold start with a missing member may be delayed.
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
		startedAt := r.Now()
		r.RunUntil(2*coldStart, func() bool { return r.LeaseHolder() != "" && !r.Node("2").Core().Status().CheckingDir })
		if took := r.Now() - startedAt; took < x.wait || took > x.wait+2*minET+beat || r.Err() != nil {
			t.Errorf("%s: a leader after %v, want %v and an election: %v", x.name, took, x.wait, r.Err())
		}
	}
}

// The leader replaces the old incarnation of node 5 with a new one, and fails when only node 5 has received that
// configuration. The next leader still has the old incarnation, so the new incarnation has to join again.
func TestLostAdmission(t *testing.T) {
	r := newRun(nil, raftifytest.Config{Seed: 1, Nodes: 5, Membership: automatic(5)})
	r.lead(t)
	r.LoseDisk("5")
	r.Start("5")
	loseAdmission(t, r)
}

// TestLostFirstAdmission is like TestLostAdmission, but for a configured peer that has never been a member.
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
