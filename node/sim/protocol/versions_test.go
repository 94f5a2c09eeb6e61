package protocol

import (
	"testing"

	"github.com/baton-ha/baton/raftify/core"
)

// newVersions starts voters a, b and c and learners d, e and f, with the given programs.
func newVersions(voters, learners program, maxVoters int, opt Options) *script {
	s := newChanging(6, 3, &core.Membership{MaxVoters: maxVoters}, "abcdef", opt)
	for i, n := range s.nodes {
		n.program = voters
		if i >= 3 {
			n.program = learners
		}
	}
	s.expect(20, "somebody leads", func() bool { return s.leader() != nil })
	return s
}

// goOn requires that new blocks are committed.
func (s *script) goOn() {
	s.demand(30 * s.tm.MinElection)
	s.nonce += 2
}

// switchNow ends the first version with the next block, and waits until that block is committed.
func (s *script) switchNow() {
	s.switchAt = s.Now()
	s.goOn()
	s.expect(20, "the chain switches", func() bool { return s.led.after[s.chk.committed[s.decided()]].version == 1 })
}

// observed waits until the learners have installed a state.
func (s *script) observed() {
	s.expect(40, "the new nodes have a state", func() bool {
		for _, n := range s.nodes[3:] {
			if m, ok := n.Status.Cfg.Member(n.ID); !ok || m.Voter || n.ch.Commit().Height < 1 {
				return false
			}
		}
		return true
	})
}

// parallelNodes: a chain of three old programs gets three new nodes that have only the new code. They observe, and
// receive the votes after the last old block.
func parallelNodes(opt Options) *script {
	s := newVersions(oldProgram, newProgram, 6, opt)
	s.give(s.leader(), 3)
	s.committedAt(3)
	s.observed()
	s.switchNow()
	s.goOn()
	if l := s.leader(); s.Err() == nil && (l == nil || l.program != newProgram) {
		s.violate("schedule: the leader has the old program")
	}
	return s
}

func TestParallelNodes(t *testing.T) { pass(t, parallelNodes) }

// oldVoterGoes: three new nodes have votes after the switch, and one of the old ones has its vote still. Then a new
// node fails. The old one would be the third of four.
func oldVoterGoes(opt Options) *script {
	s := parallelNodes(opt)
	s.run(10 * s.tm.MinElection)
	for _, n := range s.nodes[3:] {
		if n != s.leader() {
			n.stop(0)
			break
		}
	}
	s.goOn()
	return s
}

func TestOldVoterGoes(t *testing.T) { pass(t, oldVoterGoes) }

// bareMajority: two of three voters and three learners have the new code. The leader fails soon after the switch. The
// other voter with the code could commit nothing with the old program, and change no members.
func bareMajority(opt Options) *script {
	s := newVersions(bothPrograms, newProgram, 6, opt)
	s.n('c').program = oldProgram
	s.give(s.leader(), 3)
	s.committedAt(3)
	s.observed()
	s.switchNow()
	s.goOn()
	s.leader().stop(0)
	s.goOn()
	return s
}

func TestBareMajority(t *testing.T) { pass(t, bareMajority) }

// oldLearners: three voters have both versions, and three learners the old one. After the switch one voter fails.
func oldLearners(opt Options) *script {
	s := newVersions(bothPrograms, oldProgram, 3, opt)
	s.give(s.leader(), 1)
	s.committedAt(1)
	s.switchNow()
	s.goOn()
	s.set.members.MaxVoters = 5
	s.run(40 * s.tm.MinElection)
	s.leader().stop(0)
	s.goOn()
	return s
}

func TestOldLearners(t *testing.T) { pass(t, oldLearners) }

// removedCode: of three voters one has only the old version, and stops at the switch. Then an operator asks for the
// removal of one of the other two. The leader and the old program could commit nothing.
func removedCode(opt Options) *script {
	s := newVersions(bothPrograms, oldProgram, 3, opt)
	s.n('c').program, s.n('d').program = oldProgram, bothPrograms // d is a learner, and counts as ready
	s.give(s.leader(), 1)
	s.committedAt(1)
	s.switchNow()
	s.goOn()
	for end := s.Now() + 5*s.tm.MinElection; s.Now() < end && s.Err() == nil; s.run(s.tm.Heartbeat) {
		if l := s.leader(); l != nil {
			l.Input(func(now core.Instant) {
				who := core.NodeID("a")
				if l.ID == who {
					who = "b"
				}
				change := core.Change{Kind: core.ChangeRemove, Member: core.Member{ID: who}}
				_ = l.Core().ReconfigureConfirmed(now, change)
			})
		}
	}
	s.goOn()
	return s
}

func TestRemovedCode(t *testing.T) { pass(t, removedCode) }
