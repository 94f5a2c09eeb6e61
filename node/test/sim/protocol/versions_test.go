package protocol

import (
	"testing"

	"github.com/baton-ha/baton/raftify/core"
)

// newVersions starts voters a, b and c and learners d, e and f, whose binaries contain the given ledger versions.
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

// requireProgress requires that a new block is committed.
func (s *script) requireProgress() {
	s.require(30 * s.tm.MinElection)
	s.nonce += 2
}

// switchNow makes the next block switch the chain to the second version, and waits until that block is committed.
func (s *script) switchNow() {
	s.switchAt = s.Now()
	s.requireProgress()
	s.expect(20, "the chain switches", func() bool { return s.led.after[s.chk.committed[s.decided()]].version == 1 })
}

// observed waits until the learners have installed a snapshot.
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

// parallelNodes upgrades a cluster of three old-version nodes by adding three nodes that have only the new version.
// The new nodes observe until the last old block, and then become voters.
func parallelNodes(opt Options) *script {
	s := newVersions(oldProgram, newProgram, 6, opt)
	s.give(s.leader(), 3)
	s.committedAt(3)
	s.observed()
	s.switchNow()
	s.requireProgress()
	if l := s.leader(); s.Err() == nil && (l == nil || l.program != newProgram) {
		s.violate("schedule: the leader has the old program")
	}
	return s
}

func TestParallelNodes(t *testing.T) { pass(t, parallelNodes) }

// oldVoterGoes continues parallelNodes with the failure of a new node. If an old node had kept its vote alongside the
// three new voters, the cluster would now need that old node for a majority of three out of four.
func oldVoterGoes(opt Options) *script {
	s := parallelNodes(opt)
	s.run(10 * s.tm.MinElection)
	for _, n := range s.nodes[3:] {
		if n != s.leader() {
			n.stop(0)
			break
		}
	}
	s.requireProgress()
	return s
}

func TestOldVoterGoes(t *testing.T) { pass(t, oldVoterGoes) }

// In bareMajority, two of the three voters and all three learners have the new version, and the leader fails soon
// after the switch. If the learners had not become voters by then, the one remaining voter with the new version could
// neither commit blocks nor change the membership.
func bareMajority(opt Options) *script {
	s := newVersions(bothPrograms, newProgram, 6, opt)
	s.n('c').program = oldProgram
	s.give(s.leader(), 3)
	s.committedAt(3)
	s.observed()
	s.switchNow()
	s.requireProgress()
	s.leader().stop(0)
	s.requireProgress()
	return s
}

func TestBareMajority(t *testing.T) { pass(t, bareMajority) }

// In oldLearners, the three voters have both versions and the three learners have only the old version. One voter
// fails after the switch, which would stall the chain if the learners had been promoted.
func oldLearners(opt Options) *script {
	s := newVersions(bothPrograms, oldProgram, 3, opt)
	s.give(s.leader(), 1)
	s.committedAt(1)
	// A learner that lags is not promoted anyway (R17), so let the learners catch up before the switch, and allow more
	// voters before they have fallen behind again.
	s.observed()
	s.run(4 * s.tm.MinElection)
	s.switchNow()
	s.set.members.MaxVoters = 5
	s.requireProgress()
	s.run(40 * s.tm.MinElection)
	s.leader().stop(0)
	s.requireProgress()
	return s
}

func TestOldLearners(t *testing.T) { pass(t, oldLearners) }

// In removedCode, one of the three voters has only the old version, and so stops at the switch. An operator then asks
// to remove one of the other two voters. The leader and the outdated voter alone could not commit anything.
func removedCode(opt Options) *script {
	s := newVersions(bothPrograms, oldProgram, 3, opt)
	s.n('c').program, s.n('d').program = oldProgram, bothPrograms // d is a learner, and counts as ready
	s.give(s.leader(), 1)
	s.committedAt(1)
	s.switchNow()
	s.requireProgress()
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
	s.requireProgress()
	return s
}

func TestRemovedCode(t *testing.T) { pass(t, removedCode) }
