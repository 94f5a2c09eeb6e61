package protocol

import (
	"testing"

	"github.com/baton-ha/baton/raftify/core"
)

// TestFreshDiskCatchesUp replaces a node's disk. The node must join as a learner, fetch the chain and be promoted.
func TestFreshDiskCatchesUp(t *testing.T) {
	s := newGrowing(4, 3, "abc", Options{})
	s.set.members.MaxVoters = 3
	s.n('d').stop(0)
	s.expect(20, "leader", func() bool { return s.leader() != nil })
	s.give(s.leader(), 20)
	s.committedAt(20)
	s.run(s.tm.MinElection)
	n := s.n('c')
	if s.leader() == n {
		n = s.n('b')
	}
	s.LoseDisk(n.ID)
	n.start()
	s.expect(40, "promotion", func() bool {
		m, _ := n.Status.Cfg.Member(n.ID)
		return m.Voter && m.Inc == n.Inc()
	})
	if h := n.ch.Tip().Height; s.Err() == nil && h+64 < s.decided() {
		t.Errorf("promoted at height %d of %d", h, s.decided())
	}
	s.require(10 * s.tm.MinElection)
	if s.Err() != nil {
		t.Fatal(s.violation())
	}
}

// TestOwnConfigurationCountsWhenDurable demotes a voter while the leader's disk hangs. Two acknowledgements are enough
// in the new configuration but not in the durable one, which the leader would use after a crash.
func TestOwnConfigurationCountsWhenDurable(t *testing.T) {
	s := newScript(4, "a", Options{})
	s.leads('a')
	a := s.n('a')
	s.give(a, 1)
	s.committedAt(1)
	s.run(s.tm.MinElection)
	a.Disk.Hang(true)
	s.drop(func(p message) bool { return p.from.ID == "d" && p.ch != nil })
	a.Input(func(now core.Instant) {
		if err := a.Core().Reconfigure(now,
			core.Change{Kind: core.ChangeDemote, Member: core.Member{ID: "d"}}); err != nil {
			t.Error(err)
		}
	})
	s.give(a, 1)
	s.tipAt(s.n('b'), 2)
	s.tipAt(s.n('c'), 2)
	s.run(s.tm.MinElection)
	if h := s.decided(); h != 1 {
		t.Errorf("height %d is committed by two of four voters", h)
	}
	a.Disk.Hang(false)
	s.committedAt(2)
	if s.Err() != nil {
		t.Error(s.violation())
	}
}
