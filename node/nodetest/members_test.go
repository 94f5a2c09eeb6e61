package nodetest

import (
	"strings"
	"testing"
	"time"

	"github.com/baton-ha/baton/node/replication"
	"github.com/baton-ha/baton/raftify/core"
)

// starve drops all replication messages and blocks to some nodes until the returned function is called.
func (s *script) starve(letters string) (feed func()) {
	on := true
	s.drop(func(p message) bool {
		if on && p.el != nil && p.el.Type == core.MsgHB && strings.Contains(letters, string(p.to.ID)) {
			p.el.Attachment = nil
		}
		return on && strings.Contains(letters, string(p.to.ID)) && (p.ch != nil || p.name == "Blocks")
	})
	return func() { on = false }
}

// change requests a configuration change until the leader accepts it, for at most 5 minET. It reports whether it was
// accepted.
func (s *script) change(n *node, kind core.ChangeKind, who core.NodeID) bool {
	done := false
	for end := s.Now() + 5*s.tm.MinElection; s.Now() < end && !done && s.Err() == nil; {
		n.Input(func(now core.Instant) {
			done = n.Core().Reconfigure(now, core.Change{Kind: kind, Member: core.Member{ID: who}}) == nil
		})
		s.run(s.tm.Heartbeat)
	}
	s.run(2 * s.tm.Heartbeat)
	return done
}

// schedule2: a commits a block with b and c. Then b takes over with the votes of d and e, which lack the block. b
// commits nothing and removes first a and then c. After b fails, d and e are the majority of the remaining members.
func schedule2(opt Options) *script {
	s := newScript(5, "a", opt)
	s.leads('a')
	s.run(s.tm.MinElection)
	feed := s.starve("de")
	s.give(s.n('a'), 1)
	s.committedAt(1)
	s.n('a').stop(0)
	s.n('c').stop(0)
	s.candidates = "b"
	s.leads('b')
	s.run(s.tm.MinElection)
	s.change(s.n('b'), core.ChangeRemove, "a")
	s.change(s.n('b'), core.ChangeRemove, "c")
	s.n('b').stop(0)
	feed()
	s.candidates = "de"
	s.run(20 * s.tm.MinElection)
	for _, l := range "abc" {
		s.n(l).start()
	}
	s.candidates = "abcde"
	s.demand(20 * s.tm.MinElection)
	return s
}

func TestSchedule02_ReconfiguredTwice(t *testing.T) { schedule{schedule2}.test(t) }

// schedule3: a commits a block with b alone, then b is removed. Then the leader is asked to promote the new node d
// while c lacks the block. c and d would be a majority without the block.
func schedule3(opt Options) *script {
	s := newGrowing(4, 3, "a", opt)
	s.leads('a')
	a := s.n('a')
	s.expect(30, "d joins", func() bool { _, ok := a.Status.Cfg.Member("d"); return ok })
	s.run(2 * s.tm.MinElection)
	feed := s.starve("cd")
	s.give(a, 1)
	s.committedAt(1)
	if !s.change(a, core.ChangeRemove, "b") {
		s.violate("schedule: b was not removed")
	}
	s.n('b').stop(0)
	s.change(a, core.ChangePromote, "d")
	a.stop(0)
	feed()
	s.candidates = "cd"
	s.run(20 * s.tm.MinElection)
	a.start()
	s.candidates = "acd"
	s.demand(20 * s.tm.MinElection)
	return s
}

func TestSchedule03_HeldByOneVoter(t *testing.T) { schedule{schedule3}.test(t) }

// schedule33: a, b and c of four nodes hold a block. b's disk is replaced and receives no blocks. If b's old
// acknowledgements still counted, b would be promoted, c removed, and only a's disk would hold the block.
func schedule33(opt Options) *script {
	s := newGrowing(5, 4, "a", opt)
	s.n('e').stop(0) // e only enables automatic membership
	s.leads('a')
	a := s.n('a')
	b := s.n('b')
	s.run(s.tm.MinElection)
	feed := s.starve("d")
	s.give(a, 1)
	s.committedAt(1)
	s.run(s.tm.MinElection)
	s.LoseDisk(b.ID)
	fed := s.starve("b")
	b.start()
	s.expect(30, "b joins as a learner", func() bool {
		m, _ := b.Status.Cfg.Member("b")
		return m.Inc == b.Inc() && !m.Voter
	})
	s.run(2 * s.tm.MinElection)
	if s.change(a, core.ChangePromote, "b") && s.change(a, core.ChangeRemove, "c") {
		s.n('c').stop(0)
	}
	a.stop(0)
	feed()
	fed()
	s.candidates = "bcd"
	s.run(20 * s.tm.MinElection)
	s.demand(20 * s.tm.MinElection)
	return s
}

func TestSchedule33_InheritedAcks(t *testing.T) { schedule{schedule33}.test(t) }

// schedule36: a and c commit two blocks while b is disconnected. c then starts from a copy of its disk that was made
// during the same run, so its boot number and term are correct. Only the leader a knows how much c has acknowledged. a
// fails before c can fetch the blocks again.
func schedule36(opt Options) *script {
	s := newChanging(3, 3, &core.Membership{}, "a", opt)
	a := s.n('a')
	b := s.n('b')
	c := s.n('c')
	s.leads('a')
	s.give(a, 1)
	s.committedAt(1)
	s.run(s.tm.MinElection)
	s.Backup(c.ID)
	s.isolate(b, true)
	s.give(a, 2)
	s.committedAt(3)
	s.run(1100 * time.Millisecond) // c reports its acknowledged position once a second
	s.drop(func(p message) bool { return a.Up() && p.to == c && (p.ch != nil || p.name != "") })
	acks := 0
	s.drop(func(p message) bool {
		acks += btoi(p.from == c && p.ch != nil && p.ch.Type == replication.MsgAck)
		return false
	})
	s.Restore(c.ID)
	s.chk.Forget(c.Inc())
	c.start()
	s.expect(20, "c acknowledges, or ends", func() bool { return acks > 0 || !c.Up() })
	s.run(s.tm.MinElection)
	a.stop(0)
	s.isolate(b, false)
	s.candidates = "b"
	s.run(20 * s.tm.MinElection)
	if s.Err() == nil && c.Up() {
		s.violate("R3: c runs on its old disk")
	}
	return s
}

func TestSchedule36_LostAcknowledgements(t *testing.T) { schedule{schedule36}.test(t) }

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
	s.demand(10 * s.tm.MinElection)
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

// schedule41: b starts from a backup of its first run. Of b's second run, the only reachable node c has received
// nothing but the exit notice. The restored node continues to count from the backup, so its new run has the same boot
// number as the second run.
func schedule41(opt Options) *script {
	s := newGrowing(4, 3, "a", opt)
	s.n('d').stop(0) // it only makes the membership a growing one
	s.leads('a')
	s.run(s.tm.MinElection)
	a := s.n('a')
	b := s.n('b')
	c := s.n('c')
	s.Backup(b.ID)
	b.stop(0)
	s.isolate(b, true)
	b.start()
	s.run(s.tm.MinElection)
	s.Kill(b.ID)
	a.stop(0)
	s.isolate(b, false)
	s.Notify(c.ID, s.ExitNotices()[0])
	s.run(s.tm.Heartbeat)
	s.Restore(b.ID)
	b.start()
	s.candidates = "c"
	s.run(10 * s.tm.MinElection)
	if s.Err() == nil && b.Up() {
		s.violate("R3: b runs on its old disk")
	}
	return s
}

func TestSchedule41_RestoredAfterExitNotice(t *testing.T) { schedule{schedule41}.test(t) }
