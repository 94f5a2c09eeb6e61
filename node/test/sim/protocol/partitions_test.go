package protocol

import (
	"testing"
	"time"

	"github.com/baton-ha/baton/raftify/core"
)

// newFive starts five voters with automatic membership. All may campaign. It waits for a leader and some commits.
func newFive(t *testing.T) *script {
	t.Helper()
	s := newGrowing(6, 5, "abcde", Options{})
	s.set.members.MaxVoters = 5
	s.set.members.DemoteAfter = 8 * s.tm.MinElection
	s.n('f').stop(0) // f exists only to enable automatic membership changes
	for _, n := range s.nodes[:5] {
		n.stop(0)
		n.start()
	}
	s.expect(20, "leader", func() bool { return s.leader() != nil })
	s.give(s.leader(), 3)
	s.committedAt(3)
	s.run(s.tm.MinElection)
	return s
}

// onlyLinks cuts all links except those for which linked returns true in either direction.
func (s *script) onlyLinks(linked func(a, b *node) bool) {
	for _, a := range s.nodes {
		for _, b := range s.nodes {
			if a != b {
				s.setCut(a, b, !linked(a, b) && !linked(b, a))
			}
		}
	}
}

// In each partial partition one node still reaches a majority in both directions. The cluster must continue to commit
// (I14) for longer than a demotion takes, and all nodes must catch up after the partition.
func TestPartialPartitions(t *testing.T) {
	for name, cut := range map[string]func(s *script, lead, hub *node){
		// Each node reaches only the hub.
		"quorum loss": func(s *script, _, hub *node) {
			s.onlyLinks(func(a, _ *node) bool { return a == hub })
		},
		// Each node reaches only the hub, which must fetch the latest blocks before it can lead.
		"constrained election": func(s *script, lead, hub *node) {
			feed := s.starve(string(hub.ID))
			s.give(lead, 3)
			s.committedAt(6)
			s.onlyLinks(func(a, _ *node) bool { return a == hub })
			feed()
		},
		// The nodes form a line. Only the middle node reaches a majority.
		"chained": func(s *script, _, _ *node) {
			s.onlyLinks(func(a, b *node) bool { return a.i+1 == b.i })
		},
		// Only the link between the hub and the leader is cut. The hub must neither replace the leader nor be demoted.
		"one link": func(s *script, lead, hub *node) { s.setCutBoth(lead, hub, true) },
	} {
		t.Run(name, func(t *testing.T) {
			s := newFive(t)
			lead := s.leader()
			hub := s.n('c')
			if hub == lead {
				hub = s.n('b')
			}
			cut(s, lead, hub)
			for range 4 {
				s.require(10 * s.tm.MinElection)
				s.nonce += 2
				s.run(4 * s.tm.MinElection)
			}
			s.onlyLinks(func(_, _ *node) bool { return true })
			s.run(10 * s.tm.MinElection)
			s.require(10 * s.tm.MinElection)
			s.run(10 * s.tm.MinElection)
			if s.Err() != nil {
				t.Fatal(s.violation())
			}
			for _, n := range s.nodes[:5] {
				if c := n.ch.Commit().Height; c != s.decided() {
					t.Errorf("%s has committed %d of %d", n.ID, c, s.decided())
				}
			}
			if name == "one link" && s.Count["change: demote"] > 0 {
				t.Error("a voter that others reach was demoted")
			}
		})
	}
}

// An unstable link between the leader and one follower must not cause an election or a demotion.
func TestFlappingLink(t *testing.T) {
	s := newFive(t)
	lead := s.leader()
	other := s.n('c')
	if other == lead {
		other = s.n('b')
	}
	term := lead.Status.Term
	for i := range 60 {
		s.setCutBoth(lead, other, i%2 == 0)
		s.run(s.tm.MinElection / time.Duration(1+i%3))
		if i%10 == 0 {
			s.require(2 * s.tm.MinElection)
			s.nonce += 2
		}
	}
	if s.Err() != nil {
		t.Fatal(s.violation())
	}
	if l := s.leader(); l != lead || l.Status.Term != term {
		t.Errorf("term %d of %s became term %d of %s", term, lead.ID, l.Status.Term, l.ID)
	}
	if v := lead.Status.Cfg.Voters(); len(v) != 5 || !lead.Status.Cfg.IsVoter(other.ID) {
		t.Errorf("voters %v", v)
	}
	if r := lead.Status.Role; r != core.RoleLeader {
		t.Errorf("role %v", r)
	}
}
