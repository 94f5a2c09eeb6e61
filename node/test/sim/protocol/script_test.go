package protocol

import (
	"flag"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/raftifytest"
)

const defaultSeed = 7

// script drives the simulator step by step. There are no random faults, and only the nodes listed in candidates may
// campaign.
type script struct {
	*sim
	candidates string
	lose       []func(p message) bool // each returns true for packets to drop
	nonce      uint64
}

// newScript starts n voters. Only the nodes named in candidates may send pre-vote requests.
func newScript(n int, candidates string, opt Options) *script {
	return newGrowing(n, n, candidates, opt)
}

// newGrowing is like newScript, but only the given number of nodes start as voters. The other nodes join as learners.
func newGrowing(n, voters int, candidates string, opt Options) *script {
	var members *core.Membership
	if voters < n {
		members = &core.Membership{}
	}
	return newChanging(n, voters, members, candidates, opt)
}

// newChanging is like newGrowing, but with explicit membership options. If members is nil, the configuration does not
// change automatically.
func newChanging(n, voters int, members *core.Membership, candidates string, opt Options) *script {
	s := &script{sim: newSim(defaultSeed, opt), candidates: candidates}
	s.begin(n, voters, members)
	return s
}

// begin starts the cluster.
func (s *script) begin(n, voters int, members *core.Membership) {
	s.set = faultFree(n)
	s.set.clients = 1
	s.set.quiet = true
	s.set.blockTxs = 1
	s.set.voters = voters
	s.set.members = members
	s.boot()
	s.Net.Filter = s
}

// message is a packet from either the election layer or the chain layer.
type message struct {
	*packet
	el *core.Message // nil for a chain packet
}

// Drops implements raftifytest.Filter.
func (s *script) Drops(p raftifytest.Packet) bool {
	if s.sim.Drops(p) ||
		p.Msg != nil && p.Msg.Type == core.MsgPreVote && !strings.Contains(s.candidates, string(p.From)) {
		return true
	}
	own, ok := p.Payload.(*packet)
	if !ok {
		own = &packet{from: s.byID[p.From], to: s.byID[p.To]}
	}
	return slices.ContainsFunc(s.lose, func(lose func(message) bool) bool { return lose(message{own, p.Msg}) })
}

// n returns the node named by a letter.
func (s *script) n(letter rune) *node { return s.byID[core.NodeID(letter)] }

// leads waits until the node is the leader.
func (s *script) leads(letter rune) {
	n := s.n(letter)
	s.expect(20, "leads", func() bool { return n.Up() && n.ch.Leading() })
}

// expect waits up to minETs minimum election timeouts for cond. A timeout is reported as a failure of the script
// itself, not as a violated invariant.
func (s *script) expect(minETs int, what string, cond func() bool) {
	if !s.until(time.Duration(minETs)*s.tm.MinElection, cond) {
		s.violate("schedule: timed out waiting for: %s", what)
	}
}

// give submits k new transactions to a node. Each becomes a block.
func (s *script) give(n *node, k int) {
	s.clients[0].next += uint64(k)
	s.giveFrom(n, s.nonce, k)
	s.nonce += uint64(k)
}

// giveFrom submits k transactions from a given nonce. Other nodes may have received them before.
func (s *script) giveFrom(n *node, from uint64, k int) {
	n.Input(func(now core.Instant) {
		for i := range uint64(k) {
			n.accept(now, ledgerTx{nonce: from + i})
		}
	})
}

// tipAt waits until the node's durable chain ends at height h.
func (s *script) tipAt(n *node, h int) {
	s.expect(10, "tip", func() bool { return int(n.disk.tip().Height) == h })
}

// committedAt waits until h blocks are committed.
func (s *script) committedAt(h int) {
	s.expect(10, "commit", func() bool { return int(s.decided()) >= h })
}

// require checks I14: a new block must be committed within limit.
func (s *script) require(limit time.Duration) {
	if s.Err() != nil {
		return
	}
	h := s.decided()
	for _, n := range s.nodes {
		s.giveFrom(n, 0, int(s.nonce)+2)
	}
	if !s.until(limit, func() bool { return s.decided() > h }) {
		s.violate("I14: nothing committed in %v", limit)
	}
}

func (s *script) drop(f func(p message) bool) { s.lose = append(s.lose, f) }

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

// traced adds a trace to the options of a verbose test. With `go test -json`, which is always verbose, it prints the
// trace only if the test fails.
func traced(t *testing.T, opt Options) Options {
	t.Helper()
	if flag.Lookup("test.v").Value.String() == "test2json" {
		var trace strings.Builder
		opt.Trace = &trace
		t.Cleanup(func() {
			if t.Failed() {
				t.Log(trace.String())
			}
		})
	} else if testing.Verbose() {
		opt.Trace = t.Output()
	}
	return opt
}

// pass plays a script with all rules on, and requires that nothing is violated.
func pass(t *testing.T, play func(opt Options) *script) {
	t.Helper()
	if v := play(traced(t, Options{})).violation(); v != "" {
		t.Fatal(v)
	}
}
