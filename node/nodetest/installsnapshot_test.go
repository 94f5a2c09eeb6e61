package nodetest

import (
	"testing"

	"github.com/baton-ha/baton/node/replication"
	"github.com/baton-ha/baton/raftify/core"
)

// schedule37: b has acknowledged five blocks and has not received their commit. It is offered a snapshot of an early
// block. Then the leader fails. b must still report all blocks that it acknowledged.
func schedule37(opt Options) *script {
	s := newScript(3, "a", opt)
	s.leads('a')
	s.run(s.tm.MinElection)
	a := s.n('a')
	b := s.n('b')
	c := s.n('c')
	s.isolate(c, true)
	s.drop(func(p message) bool { return p.to == b && p.ch != nil && p.ch.Type == replication.MsgCommitted })
	a.Disk.Hang(true) // so that the proposals carry no commit
	s.give(a, 5)
	s.tipAt(b, 5)
	a.Disk.Hang(false)
	s.committedAt(5)
	h := b.ch.Commit().Height + 1
	if h >= 5 {
		s.violate("schedule: b knows that all is committed")
		return s
	}
	b.Input(func(now core.Instant) { b.installSnapshot(now, a.disk.blocks[h].blk, a.Status.Term) })
	s.run(s.tm.Heartbeat / 8)
	a.stop(0)
	s.isolate(c, false)
	s.candidates = "bc"
	s.demand(20 * s.tm.MinElection)
	return s
}

// schedule37Tip: the old leader a is cut off and has blocks that no other node has. c is offered a snapshot of them.
// The other nodes continue without a and c.
func schedule37Tip(opt Options) *script {
	s := newScript(5, "a", opt)
	s.leads('a')
	s.run(s.tm.MinElection)
	a := s.n('a')
	c := s.n('c')
	s.isolate(a, true)
	s.give(a, 3)
	s.tipAt(a, 3)
	if b, cterm := a.offer(); b != nil {
		c.Input(func(now core.Instant) { c.installSnapshot(now, b, cterm) })
	}
	s.isolate(c, true)
	s.run(s.tm.Heartbeat)
	s.candidates = "b"
	s.leads('b')
	s.demand(40 * s.tm.MinElection)
	s.isolate(a, false)
	s.isolate(c, false)
	s.run(10 * s.tm.MinElection)
	return s
}

func TestSchedule37_JumpForgetsNothing(t *testing.T) {
	schedule{schedule37}.test(t)
	schedule{schedule37Tip}.test(t)
}

// schedule38: c was disconnected for long, a and b have pruned the blocks that c needs, and b then fails. c may win the
// election but cannot complete its takeover. After it has stepped down it installs a snapshot, and the cluster
// continues.
func schedule38(opt Options) *script {
	s := newScript(3, "a", opt)
	s.set.snapshotTime = 50 * ms
	s.leads('a')
	s.give(s.n('a'), 1)
	s.committedAt(1)
	s.run(s.tm.MinElection)
	a := s.n('a')
	b := s.n('b')
	c := s.n('c')
	s.isolate(c, true)
	s.give(a, 20)
	s.committedAt(21)
	s.run(s.tm.MinElection)
	b.stop(0)
	a.stop(0)
	a.disk.prune(a.disk.commit.Ref.Height)
	a.start()
	s.candidates = "c"
	campaigned := false
	// c must campaign before it installs a snapshot
	s.drop(func(p message) bool { return !campaigned && p.to == c && p.name == "Offer" })
	s.isolate(c, false)
	s.expect(20, "c wins", func() bool { return c.Status.Role == core.RoleLeader })
	s.expect(20, "c gives up", func() bool { return c.Status.Role != core.RoleLeader })
	campaigned = true
	s.candidates = "ac"
	s.demand(40 * s.tm.MinElection)
	s.expect(20, "c follows from its snapshot", func() bool {
		return c.disk.base() > 1 && c.ch.Commit().Height >= s.decided()
	})
	if s.Err() == nil && s.Count["snapshot installed"] == 0 {
		s.violate("schedule: no snapshot was installed")
	}
	return s
}

// schedule38Unable: only a can complete a takeover, but it has no disk space and campaigns last. c is fit to lead and
// waits for a snapshot. c must not win each election before a campaigns.
func schedule38Unable(opt Options) *script {
	s := newScript(3, "a", opt)
	s.set.snapshotTime = 50 * ms
	s.leads('a')
	s.run(s.tm.MinElection)
	a := s.n('a')
	b := s.n('b')
	c := s.n('c')
	s.isolate(c, true)
	s.give(a, 20)
	s.committedAt(20)
	s.run(s.tm.MinElection)
	b.stop(0)
	a.stop(0)
	a.disk.prune(a.disk.commit.Ref.Height)
	a.setFitness(core.Unable)
	a.start()
	s.candidates = "ac"
	s.drop(func(p message) bool { return p.to == c && p.name == "Offer" })
	s.isolate(c, false)
	s.expect(20, "c wins", func() bool { return c.Status.Role == core.RoleLeader })
	if !s.until(40*s.tm.MinElection, a.ch.Leading) {
		s.violate("I14: a node that cannot take over wins each election")
	}
	return s
}

func TestSchedule38_NothingToGoOnFrom(t *testing.T) {
	schedule{schedule38}.test(t)
	schedule{schedule38Unable}.test(t)
}
