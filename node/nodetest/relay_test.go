package nodetest

import (
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/replication"
	"github.com/baton-ha/baton/raftify/core"
)

// demandFollowers commits blocks for the duration d. Each node must have every block at most lag after its commit.
func (s *script) demandFollowers(d, lag time.Duration) {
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

// schedule39 leaves only some links between five nodes. The leader keeps a majority, and the other nodes receive the
// blocks through followers.
func schedule39(linked func(a, b *node) bool) func(opt Options) *script {
	return func(opt Options) *script {
		s := newScript(5, "b", opt)
		s.leads('b')
		s.give(s.n('b'), 3)
		s.committedAt(3)
		s.run(s.tm.MinElection)
		s.candidates = "abcde"
		s.onlyLinks(linked)
		s.run(2 * s.tm.MinElection)
		s.demandFollowers(20*s.tm.MinElection, s.tm.MinElection)
		if l := s.leader(); s.Err() == nil && (l != s.n('b') || int(s.decided()) < 100) {
			s.violate("schedule: %v leads at height %d", l, s.decided())
		}
		return s
	}
}

// relayed holds the remaining links for schedule 39, each in either direction. b is the leader.
var relayed = map[string]func(a, b *node) bool{
	"line":     func(a, b *node) bool { return a.i+1 == b.i },
	"one link": func(a, b *node) bool { return a.i < b.i && (a.ID != "b" || b.ID != "e") },
	"two groups": func(a, b *node) bool {
		return a.i <= 2 && b.i <= 2 || a.ID == "a" && b.ID == "d" || a.ID == "c" && b.ID == "e"
	},
}

func TestSchedule39_CertificatesTravelOn(t *testing.T) {
	for name, linked := range relayed {
		t.Run(name, func(t *testing.T) { schedule{schedule39(linked)}.test(t) })
	}
}

// TestRelayIsFree checks that relaying sends no extra messages while all nodes reach the leader. Each block needs one
// proposal and one certificate for each follower, and the acknowledgements.
func TestRelayIsFree(t *testing.T) {
	s := newScript(5, "a", Options{})
	s.leads('a')
	s.run(3 * s.tm.MinElection) // requests for certificates from the time without a leader expire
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

// schedule40: b was disconnected and waits for a snapshot that never arrives. c fails, so each commit needs b. b must
// fetch the missing blocks instead.
func schedule40(opt Options) *script {
	s := newScript(3, "a", opt)
	s.leads('a')
	a := s.n('a')
	b := s.n('b')
	s.give(a, 1)
	s.committedAt(1)
	s.run(s.tm.MinElection)
	s.isolate(b, true)
	s.give(a, 40) // more blocks than a keeps in memory
	s.expect(60, "commit", func() bool { return s.decided() == 41 })
	s.run(s.tm.MinElection)
	s.n('c').stop(0)
	b.Input(func(now core.Instant) { b.ch.PauseFetch(now, true) })
	s.isolate(b, false)
	s.demand(10 * s.tm.MinElection)
	return s
}

func TestSchedule40_AwaitedStateAndMajority(t *testing.T) { schedule{schedule40}.test(t) }
