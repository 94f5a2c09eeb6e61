package nodetest

import (
	"testing"

	"github.com/baton-ha/baton/node/replication"
	"github.com/baton-ha/baton/raftify/core"
)

// schedule5: a has uncommitted blocks of its own and then follows a leader whose takeover is three blocks above the
// fork.
func schedule5(opt Options) *script {
	s := newScript(3, "a", opt)
	s.leads('a')
	s.isolate(s.n('a'), true)
	s.give(s.n('a'), 2)
	s.tipAt(s.n('a'), 2)
	s.candidates = "b"
	s.leads('b')
	early := true
	// prevents certificates
	s.drop(func(p message) bool { return early && p.ch != nil && p.ch.Type == replication.MsgAck })
	s.giveFrom(s.n('b'), 0, 2)
	s.give(s.n('b'), 1)
	s.tipAt(s.n('b'), 3)
	s.tipAt(s.n('c'), 3)
	s.n('b').stop(0)
	s.n('b').start()
	early = false
	s.leads('b')
	s.isolate(s.n('a'), false)
	s.expect(10, "a follows", func() bool { return s.n('a').ch.Commit().Height == 3 })
	if s.Err() == nil && s.Count["follower cut its own tail"] == 0 {
		s.violate("schedule: nothing was cut")
	}
	return s
}

// schedule5Tail: a has the takeover block and further blocks above it.
func schedule5Tail(opt Options) *script {
	s := newScript(3, "a", opt)
	s.leads('a')
	s.give(s.n('a'), 1)
	s.committedAt(1)
	s.run(s.tm.MinElection)
	s.isolate(s.n('a'), true)
	s.give(s.n('a'), 2)
	s.tipAt(s.n('a'), 3)
	s.candidates = "b"
	s.leads('b')
	s.isolate(s.n('a'), false)
	s.expect(10, "a follows", func() bool { return s.n('a').disk.synced == s.n('b').Status.Term })
	s.run(s.tm.MinElection)
	s.demand(10 * s.tm.MinElection)
	if s.Err() == nil && s.Count["follower cut its own tail"] == 0 {
		s.violate("schedule: nothing was cut")
	}
	return s
}

func TestSchedule05_HalfASync(t *testing.T) {
	schedule{schedule5}.test(t)
	schedule{schedule5Tail}.test(t)
}

// schedule6: c votes in term 2 while its slow disk is still writing a block of term 1.
func schedule6(opt Options) *script {
	s := newScript(3, "a", opt)
	s.leads('a')
	s.run(s.tm.MinElection)
	a := s.n('a')
	b := s.n('b')
	c := s.n('c')
	s.setCutBoth(a, b, true)
	c.Disk.Rates = diskRates(3 * s.tm.MinElection)
	s.give(a, 1)
	s.expect(5, "append begun", func() bool { return c.ch.Tip().Height == 1 })
	a.stop(0)
	s.candidates = "b"
	s.expect(20, "vote", func() bool { return c.Status.Vote.ID == "b" })
	if c.disk.tip().Height != 0 {
		s.violate("schedule: the append was too fast")
	}
	s.leads('b')
	s.demand(40 * s.tm.MinElection)
	return s
}

func TestSchedule06_ReportBeforeAppend(t *testing.T) { schedule{schedule6}.test(t) }

// schedule7: a has the higher chain, of term 1. b and c have committed a shorter one in term 2. Then b fails.
func schedule7(opt Options) *script {
	s := newScript(3, "a", opt)
	s.leads('a')
	s.isolate(s.n('a'), true)
	s.give(s.n('a'), 3)
	s.tipAt(s.n('a'), 3)
	s.candidates = "b"
	s.leads('b')
	s.giveFrom(s.n('b'), 0, 1)
	s.committedAt(1)
	s.expect(5, "c holds it", func() bool { return s.n('c').ch.Tip().Height == 1 })
	s.n('b').stop(0)
	s.drop(func(p message) bool { return p.to == s.n('a') && p.ch != nil && p.ch.Type == replication.MsgCommitted })
	s.isolate(s.n('a'), false)
	s.candidates = "a"
	s.demand(10 * s.tm.MinElection)
	return s
}

func TestSchedule07_BestByHeight(t *testing.T) { schedule{schedule7}.test(t) }

// schedule8: e has a block of term 1. b, c and d commit another block at the same height in term 2. e learns of the
// commit before it learns of the takeover.
func schedule8(opt Options) *script {
	s := newScript(5, "a", opt)
	s.leads('a')
	a := s.n('a')
	e := s.n('e')
	s.run(s.tm.MinElection)
	for _, l := range "bcd" {
		s.setCutBoth(a, s.n(l), true)
	}
	s.give(a, 1)
	s.tipAt(e, 1)
	a.stop(0)
	s.isolate(e, true)
	s.candidates = "b"
	s.leads('b')
	s.n('b').Input(func(now core.Instant) { s.n('b').accept(now, ledgerTx{}) })
	s.committedAt(1)
	s.isolate(e, false)
	s.expect(10, "e follows", func() bool { return e.ch.Commit().Height == 1 })
	return s
}

func TestSchedule08_HoldersAreNotAcks(t *testing.T) { schedule{schedule8}.test(t) }

// schedule16: the leader's disk hangs while its heartbeats continue, and one follower receives no blocks.
func schedule16(opt Options) *script {
	s := newScript(3, "a", opt)
	s.leads('a')
	s.give(s.n('a'), 1)
	s.committedAt(1)
	s.n('a').Disk.Hang(true)
	s.drop(func(p message) bool {
		return p.from == s.n('a') && p.to == s.n('c') && p.ch != nil && p.ch.Type == replication.MsgProp
	})
	s.candidates = "abc"
	s.demand(20 * s.tm.MinElection)
	return s
}

// schedule16Error: the fsync of an acknowledged block fails. The node restarts, and then the leader fails.
func schedule16Error(opt Options) *script {
	s := newScript(3, "a", opt)
	s.leads('a')
	s.run(s.tm.MinElection)
	s.isolate(s.n('c'), true)
	s.n('b').failFsync()
	s.give(s.n('a'), 1)
	s.committedAt(1)
	s.n('b').stop(0)
	s.n('b').start()
	s.n('a').stop(0)
	s.isolate(s.n('c'), false)
	s.candidates = "bc"
	s.demand(20 * s.tm.MinElection)
	return s
}

func TestSchedule16_DiskErrors(t *testing.T) {
	schedule{schedule16}.test(t)
	schedule{schedule16Error}.test(t)
}

// schedule17: the leader's heartbeats arrive but its blocks do not.
func schedule17(opt Options) *script {
	s := newScript(3, "a", opt)
	s.leads('a')
	s.drop(func(p message) bool { return p.from == s.n('a') && p.ch != nil && p.ch.Type == replication.MsgProp })
	s.candidates = "abc"
	s.demand(20 * s.tm.MinElection)
	return s
}

func TestSchedule17_OnlyHeartbeatsPass(t *testing.T) { schedule{schedule17}.test(t) }

// schedule19: a's executor computes wrong state roots, so the others refuse its block. Then c fails, and a and b must
// agree.
func schedule19(opt Options) *script {
	s := newScript(3, "a", opt)
	s.leads('a')
	s.run(s.tm.MinElection)
	s.n('a').exec.damaged = true
	s.give(s.n('a'), 1)
	s.expect(10, "step down", func() bool { return !s.n('a').ch.Leading() })
	s.n('a').exec.damaged = false
	s.n('c').stop(0)
	s.candidates = "ab"
	s.demand(20 * s.tm.MinElection)
	return s
}

func TestSchedule19_RefusedForEver(t *testing.T) { schedule{schedule19}.test(t) }

// schedule20: c wins the election but never receives the missing blocks.
func schedule20(opt Options) *script {
	s := newScript(3, "a", opt)
	s.leads('a')
	s.isolate(s.n('c'), true)
	s.give(s.n('a'), 3)
	s.committedAt(3)
	s.run(s.tm.MinElection)
	s.n('a').stop(0)
	s.drop(func(p message) bool { return p.to == s.n('c') && p.name == "Blocks" })
	s.isolate(s.n('c'), false)
	s.n('a').stop(0)
	s.candidates = "c"
	s.expect(20, "c wins", func() bool { return s.n('c').Status.Role == core.RoleLeader })
	s.n('a').start()
	s.candidates = "abc"
	s.demand(20 * s.tm.MinElection)
	return s
}

// schedule20Unable: a and b have no disk space and campaign last. c, which receives no blocks, must not win each
// election before them.
func schedule20Unable(opt Options) *script {
	s := newScript(3, "a", opt)
	s.leads('a')
	a := s.n('a')
	b := s.n('b')
	c := s.n('c')
	s.isolate(c, true)
	s.give(a, 3)
	s.committedAt(3)
	s.run(s.tm.MinElection)
	a.stop(0)
	a.setFitness(core.Unable)
	b.setFitness(core.Unable)
	s.drop(func(p message) bool { return p.to == c && p.name == "Blocks" })
	s.isolate(c, false)
	s.candidates = "abc"
	s.expect(20, "c wins", func() bool { return c.Status.Role == core.RoleLeader })
	if !s.until(60*s.tm.MinElection, b.ch.Leading) {
		s.violate("I14: a node that gets no blocks wins each election")
	}
	return s
}

// schedule20Far: a has blocks that no other node has. Its small messages arrive but its blocks do not. b always wins
// with a's vote, because c's vote arrives later. b must take over without a's blocks.
func schedule20Far(opt Options) *script {
	s := newScript(3, "a", opt)
	s.leads('a')
	s.run(s.tm.MinElection)
	a := s.n('a')
	b := s.n('b')
	c := s.n('c')
	s.drop(func(p message) bool { return p.from == a && p.large() })
	s.give(a, 3)
	s.tipAt(a, 3)
	s.drop(func(p message) bool { return p.from == a && p.el != nil && p.el.Type == core.MsgHB })
	s.drop(func(p message) bool {
		return p.from == c && p.to == b && p.el != nil && p.el.Type == core.MsgVoteResp &&
			b.Status.Role != core.RoleLeader
	})
	s.candidates = "b"
	s.expect(20, "b wins", func() bool { return b.Status.Role == core.RoleLeader })
	s.demand(6 * s.tm.MinElection)
	return s
}

func TestSchedule20_WinnerCannotFetch(t *testing.T) {
	schedule{schedule20}.test(t)
	schedule{schedule20Unable}.test(t)
	schedule{schedule20Far}.test(t)
}

// schedule24: the leader of term 1 commits a block. d receives the certificate from nodes in term 3, whose takeover is
// higher.
func schedule24(opt Options) *script {
	s := newScript(5, "a", opt)
	s.leads('a')
	d := s.n('d')
	s.isolate(d, true)
	s.give(s.n('a'), 1)
	s.committedAt(1)
	s.run(s.tm.MinElection)
	s.isolate(s.n('c'), true) // c keeps the certificate of block 1
	s.give(s.n('a'), 3)
	s.committedAt(4)
	s.n('a').stop(0)
	s.candidates = "b"
	s.setCutBoth(s.n('b'), s.n('c'), false)
	s.drop(func(p message) bool { // c receives election messages, but no certificates and no blocks
		return p.to == s.n('c') && p.from != d && (p.el == nil || p.el.Type == core.MsgHB)
	})
	s.setCutBoth(s.n('e'), s.n('c'), false)
	s.leads('b')
	s.expect(20, "c is in the new term", func() bool { return s.n('c').Status.Term == s.n('b').Status.Term })
	s.setCutBoth(s.n('c'), d, false)
	s.expect(20, "d follows the certificate", func() bool { return d.ch.Commit().Height >= 1 })
	return s
}

func TestSchedule24_CertificateOfWrongTerm(t *testing.T) { schedule{schedule24}.test(t) }

// schedule25: c executes a block of term 1 slowly. Before the execution ends, c votes in term 2 and syncs with its
// leader.
func schedule25(opt Options) *script {
	s := newScript(3, "a", opt)
	s.leads('a')
	a := s.n('a')
	b := s.n('b')
	c := s.n('c')
	s.give(a, 1)
	s.expect(10, "all follow", func() bool { return b.ch.Commit().Height == 1 && c.ch.Commit().Height == 1 })
	c.exec.slow = 8 * s.tm.MinElection
	s.drop(func(p message) bool {
		return p.from == a && p.to == b && p.ch != nil && p.ch.Type == replication.MsgProp
	})
	s.give(a, 1)
	s.expect(5, "c executes", func() bool { return c.exec.busy })
	a.stop(0)
	s.candidates = "b"
	s.leads('b')
	s.expect(10, "c is synced", func() bool { return c.disk.synced == b.Status.Term })
	if !c.exec.busy {
		s.violate("schedule: executed too early")
	}
	s.run(10 * s.tm.MinElection)
	c.exec.slow = 0
	s.demand(20 * s.tm.MinElection)
	return s
}

func TestSchedule25_AppendAfterVote(t *testing.T) { schedule{schedule25}.test(t) }

// schedule28: one voter of three is stopped, and another needs 5 minET for each fsync.
func schedule28(opt Options) *script {
	s := newScript(3, "abc", opt)
	s.n('c').stop(0)
	s.n('b').Disk.Rates = diskRates(5 * s.tm.MinElection)
	s.demand(600 * s.tm.MinElection)
	s.nonce += 2
	s.demand(600 * s.tm.MinElection)
	return s
}

func TestSchedule28_DeadVoterAndSlowDisk(t *testing.T) { schedule{schedule28}.test(t) }

// schedule30: a block is committed while c is disconnected. Then a client reads at c.
func schedule30(opt Options) *script {
	s := newScript(3, "a", opt)
	s.leads('a')
	s.run(s.tm.MinElection)
	s.isolate(s.n('c'), true)
	s.give(s.n('a'), 1)
	s.committedAt(1)
	s.n('c').read()
	s.run(s.tm.MinElection)
	s.isolate(s.n('c'), false)
	s.run(s.tm.MinElection)
	s.n('c').read()
	s.expect(10, "read", func() bool { return s.Count["read served"] > 0 })
	return s
}

func TestSchedule30_FollowerRead(t *testing.T) { schedule{schedule30}.test(t) }

// schedule31: the leader computes a wrong state root. Both followers refuse its block and continue without it.
func schedule31(opt Options) *script {
	s := newScript(3, "a", opt)
	s.leads('a')
	s.run(s.tm.MinElection)
	s.n('a').exec.damaged = true
	s.give(s.n('a'), 1)
	s.run(s.tm.MinElection)
	s.candidates = "abc"
	s.demand(20 * s.tm.MinElection)
	if s.Err() == nil && s.Count["nack cut"] == 0 {
		s.violate("schedule: the refused block was not cut")
	}
	return s
}

// schedule31Inherited: a takes over with a wrong block in its chain, so no leader may drop it. a could win each
// election, because the disks of the others are full and they campaign late.
func schedule31Inherited(opt Options) *script {
	s := newScript(3, "a", opt)
	s.leads('a')
	s.run(s.tm.MinElection)
	a := s.n('a')
	s.isolate(a, true)
	a.exec.damaged = true
	s.give(a, 1)
	s.tipAt(a, 1)
	a.exec.damaged = false
	s.expect(20, "a steps down", func() bool { return !a.ch.Leading() })
	s.n('b').setFitness(core.Unable)
	s.n('c').setFitness(core.Unable)
	s.isolate(a, false)
	s.leads('a')
	s.candidates = "abc"
	s.demand(60 * s.tm.MinElection)
	return s
}

func TestSchedule31_LeaderWithFlippedBit(t *testing.T) {
	schedule{schedule31}.test(t)
	schedule{schedule31Inherited}.test(t)
}

// schedule15: a and b commit a block. The block is damaged on b's disk, and a fails. b and c are a majority but lack a
// committed block.
func schedule15(opt Options) *script {
	s := newScript(3, "a", opt)
	s.leads('a')
	s.run(s.tm.MinElection)
	s.isolate(s.n('c'), true)
	s.give(s.n('a'), 1)
	s.committedAt(1)
	b := s.n('b')
	s.tipAt(b, 1)
	s.n('a').stop(0)
	b.stop(0) // the commit was not durable on b
	b.disk.rot(1, !opt.ruleOff(driverCutRot))
	b.start()
	s.isolate(s.n('c'), false)
	s.candidates = "bc"
	s.giveFrom(s.n('c'), s.nonce+5, 1)
	s.run(30 * s.tm.MinElection)
	if s.Err() == nil && (s.decided() != 1 || b.ch.Leading() || s.n('c').ch.Leading()) {
		s.violate("I9: b and c go on without the block that b lost and a has")
	}
	s.n('a').start()
	s.demand(40 * s.tm.MinElection)
	s.expect(20, "b has its chain back", func() bool {
		return b.ch.PromisedPosition() == nil && b.disk.promised == nil
	})
	return s
}

// schedule15Lost: only b acknowledged a block, which is then damaged. The other nodes have promised a later term and
// lack the block, so it cannot be committed. They must continue without it even if b's vote arrives first.
func schedule15Lost(opt Options) *script {
	s := newScript(3, "a", opt)
	s.leads('a')
	s.run(s.tm.MinElection)
	s.isolate(s.n('c'), true)
	s.n('a').Disk.Hang(true)
	s.give(s.n('a'), 1)
	b := s.n('b')
	s.tipAt(b, 1)
	s.n('a').stop(0)
	b.stop(0)
	b.disk.rot(1, true)
	b.start()
	s.isolate(s.n('c'), false)
	s.n('a').Disk.Hang(false)
	s.n('a').start()
	s.candidates = "c"
	late := true
	s.drop(func(p message) bool { // drops the first votes of a
		return late && p.from == s.n('a') && p.el != nil && p.el.Type == core.MsgVoteResp
	})
	s.expect(20, "c has b's vote", func() bool { return s.n('c').Status.Role == core.RoleLeader })
	if s.n('c').ch.Leading() {
		s.violate("I9: c leads with b's vote alone and without what b acknowledged")
	}
	late = false
	s.demand(40 * s.tm.MinElection)
	s.expect(20, "b follows", func() bool {
		return b.ch.PromisedPosition() == nil && b.disk.tip().Height == s.decided()
	})
	return s
}

// schedule15Hole: a follower has five acknowledged blocks, and the second is damaged. It fetches this block from the
// same leader and takes the others from its own disk.
func schedule15Hole(opt Options) *script {
	s := newScript(3, "a", opt)
	s.leads('a')
	s.run(s.tm.MinElection)
	b := s.n('b')
	s.drop(func(p message) bool { return p.ch != nil && p.to == b && p.ch.Type == replication.MsgCommitted })
	s.give(s.n('a'), 5)
	s.committedAt(5)
	s.tipAt(b, 5)
	b.stop(0)
	b.disk.rot(b.disk.commit.Ref.Height+1, true)
	s.isolate(s.n('c'), true) // a and b are the majority
	b.start()
	s.demand(20 * s.tm.MinElection)
	s.expect(20, "b has its chain back", func() bool {
		return b.ch.PromisedPosition() == nil && b.disk.promised == nil
	})
	return s
}

// schedule15OlderTerm: a takes over term 2 with blocks that were committed in term 1, and then loses them. Each
// response to a fetch contains only one of these blocks. a must still follow the leader of term 3.
func schedule15OlderTerm(opt Options) *script {
	s := newScript(3, "b", opt)
	s.set.batch = 1
	s.leads('b')
	s.run(s.tm.MinElection)
	a := s.n('a')
	b := s.n('b')
	c := s.n('c')
	s.drop(func(p message) bool { return p.to == a && p.ch != nil && p.ch.Type == replication.MsgCommitted })
	s.drop(func(p message) bool { // a commits nothing in term 2
		return p.to == a && p.ch != nil && p.ch.Type == replication.MsgAck
	})
	s.give(b, 4)
	s.tipAt(a, 4)
	s.isolate(a, true) // before a heartbeat reports the commit
	s.committedAt(4)
	s.expect(5, "b and c have the certificates", func() bool {
		return b.disk.commit.Ref.Height == 4 && c.disk.commit.Ref.Height == 4
	})
	b.stop(b.Disk.Pending())
	s.isolate(a, false)
	s.candidates = "a"
	s.leads('a')
	a.stop(0)
	commit := a.disk.commit.Ref
	if commit.Height > 2 || a.disk.synced != 2 {
		s.violate("schedule: a is at commit %v, synced to term %d", commit, a.disk.synced)
		return s
	}
	a.disk.rot(commit.Height+1, true)
	a.disk.aboveGap = nil // the blocks above it are damaged, too
	s.lose = nil
	s.candidates = "c"
	b.start()
	s.leads('c')
	s.demand(10 * s.tm.MinElection)
	a.start()
	if s.Err() == nil && !s.until(20*s.tm.MinElection, func() bool { return a.ch.Commit().Height == s.decided() }) {
		s.violate("I14: a stays at block %v of %d", a.ch.Commit(), s.decided())
	}
	return s
}

func TestSchedule15_RotOfAnAcknowledgedBlock(t *testing.T) {
	schedule{schedule15}.test(t)
	schedule{schedule15Lost}.test(t)
	schedule{schedule15Hole}.test(t)
	schedule{schedule15OlderTerm}.test(t)
}

// refusedBeforeElection: b temporarily fails to execute a committed block. Then c is elected and needs b's
// acknowledgement. The earlier failure must not make b refuse the chain of c for the whole term.
func refusedBeforeElection(opt Options) *script {
	s := newScript(3, "a", opt)
	s.leads('a')
	s.run(s.tm.MinElection)
	a := s.n('a')
	b := s.n('b')
	c := s.n('c')
	s.isolate(b, true)
	s.give(a, 3)
	s.committedAt(3)
	s.expect(5, "c knows the commit", func() bool { return c.ch.Commit().Height == 3 })
	a.stop(0)
	s.run(3 * s.tm.MinElection)
	b.exec.damaged = true
	s.isolate(b, false)
	s.expect(5, "b fails to execute a block", func() bool { return s.Count["alarm"] > 0 })
	b.exec.damaged = false
	s.candidates = "c"
	s.leads('c')
	s.demand(3 * s.tm.MinElection)
	return s
}

func TestRefusedBeforeElection(t *testing.T) { schedule{refusedBeforeElection}.test(t) }
