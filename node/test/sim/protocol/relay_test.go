package protocol

import (
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/consensus/replication"
)

// requireFollowers commits blocks for the duration d, and requires that every running node learns of each commit within
// lag.
func (s *script) requireFollowers(d, lag time.Duration) {
	type sample struct {
		at     time.Duration
		height block.Height
	}
	var past []sample
	for end := s.Now() + d; s.Now() < end && s.Err() == nil; {
		if l := s.leader(); l != nil {
			s.give(l, 1)
		}
		s.run(s.tm.Heartbeat / 2)
		past = append(past, sample{s.Now(), s.decided()})
		for len(past) > 1 && past[1].at <= s.Now()-lag {
			past = past[1:]
		}
		for _, n := range s.nodes {
			if n.Up() && past[0].at <= s.Now()-lag && n.ch.Commit().Height < past[0].height {
				s.violate("R11: %s holds block %d, and %d was committed %v ago", n.ID, n.ch.Commit().Height,
					past[0].height, lag)
			}
		}
	}
}

// TestRelayIsFree checks that relaying sends no extra messages while all nodes reach the leader. Each block needs one
// proposal and one certificate for each follower, and the acknowledgements.
func TestRelayIsFree(t *testing.T) {
	s := newScript(5, "a", Options{})
	s.leads('a')
	s.run(3 * s.tm.MinElection) // let certificate requests from before the election expire
	sent := map[replication.MessageType]int{}
	s.drop(func(p message) bool {
		if p.ch != nil {
			sent[p.ch.Type]++
		}
		return false
	})
	const blocks = 50
	for i := range blocks {
		s.give(s.n('a'), 1)
		s.committedAt(i + 1)
		s.run(s.tm.Heartbeat)
	}
	if s.Err() != nil {
		t.Fatal(s.violation())
	}
	t.Logf("messages for %d blocks: %v", blocks, sent)
	if want := 4 * blocks; sent[replication.MsgProp] != want || sent[replication.MsgCommitted] != want {
		t.Errorf("%v for %d blocks, want %d proposals and as many certificates", sent, blocks, want)
	}
}
