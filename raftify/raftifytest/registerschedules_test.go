package raftifytest_test

import (
	"testing"

	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/raftifytest"
)

// registerLeaderLost is a schedule in which the register is changed while the followers' disks hang. Then all nodes
// lose power, and the leader does not come back.
func registerLeaderLost(t *testing.T, off func(*core.Core)) error {
	t.Helper()
	for seed := uint64(1); seed <= 20; seed++ { // a write may survive by chance without an fsync
		if err := registerLeaderLostOnce(t, off, seed); err != nil {
			return err
		}
	}
	return nil
}

func registerLeaderLostOnce(t *testing.T, off func(*core.Core), seed uint64) error {
	t.Helper()
	r := newRun(off, raftifytest.Config{Seed: seed})
	r.lead(t)
	r.arm()
	r.ChangeRegister("1")
	if err := r.Run(5 * beat); err != nil {
		return err
	}
	for _, id := range []core.NodeID{"2", "3"} {
		r.Node(id).Disk.Hang(true)
	}
	r.ChangeRegister("1")
	if err := r.Run(5 * beat); err != nil {
		return err
	}
	for _, id := range []core.NodeID{"1", "2", "3"} {
		r.Crash(id)
	}
	for _, id := range []core.NodeID{"2", "3"} {
		r.Node(id).Disk.Hang(false)
		r.Start(id)
	}
	if err := r.Run(10 * minET); err != nil {
		return err
	}
	r.ReadRegister(r.LeaseHolder())
	return r.Run(5 * beat)
}

func TestRegisterSurvivesItsLeader(t *testing.T) { pass(t, registerLeaderLost) }

// registerOldLeader is a schedule in which the leader is partitioned and paused while the others change the register.
// It then resumes and receives a read request, and must not return its stale value.
func registerOldLeader(t *testing.T, off func(*core.Core)) error {
	t.Helper()
	r := newRun(off, raftifytest.Config{Seed: 1})
	r.lead(t)
	r.arm()
	r.cutBoth([2]core.NodeID{"1", "2"}, [2]core.NodeID{"1", "3"})
	r.Pause("1")
	if err := r.Run(10 * minET); err != nil {
		return err
	}
	if h := r.LeaseHolder(); h == "" || h == "1" {
		t.Errorf("the lease is with %q", h)
	}
	r.ChangeRegister(r.LeaseHolder())
	if err := r.Run(5 * beat); err != nil {
		return err
	}
	r.Resume("1")
	r.ReadRegister("1")
	return r.Run(minET)
}

func TestRegisterIsReadFromTheLatestLeader(t *testing.T) { pass(t, registerOldLeader) }
