package protocol

import (
	"strings"
	"testing"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/consensus/trace"
	"github.com/baton-ha/baton/raftify/core"
)

// scriptedTrace builds the trace of a three-node cluster line by line, in chronological order.
type scriptedTrace struct {
	genesis, block *block.Block
	lines          []trace.Event
}

func newScriptedTrace() *scriptedTrace {
	g := block.New(block.Header{ChainID: "t", ChainVersion: "v1"}, nil)
	b := block.New(block.Header{ChainID: "t", ChainVersion: "v1", Height: 1, Parent: g.Hash(), Proposer: "a", Term: 1},
		nil)
	s := &scriptedTrace{genesis: g, block: b}
	for _, id := range "abc" {
		s.start(id, s.config(1, 1, "abc"), g)
	}
	return s
}

func (s *scriptedTrace) add(id rune, e trace.Event) {
	inc := trace.Inc{byte(id)}
	e.Node = core.NodeID(id)
	e.Inc = &inc
	e.Boot = 1
	e.At = int64(len(s.lines))
	s.lines = append(s.lines, e)
}

func ref(b *block.Block) *trace.Ref { return &trace.Ref{Height: b.Header.Height, Hash: b.Hash()} }

func (s *scriptedTrace) config(cterm core.Term, ver uint64, voters string) *trace.Config {
	c := &trace.Config{CTerm: cterm, Ver: ver}
	for _, id := range "abc" {
		c.Members = append(c.Members, trace.Member{
			ID: core.NodeID(id), Inc: trace.Inc{byte(id)}, Voter: strings.ContainsRune(voters, id),
		})
	}
	return c
}

func (s *scriptedTrace) start(id rune, cfg *trace.Config, tip *block.Block) {
	synced := cfg.CTerm
	s.add(id, trace.Event{
		Kind: trace.KindStart, Term: cfg.CTerm, Vote: "closed", Cfg: cfg, Synced: &synced, Ref: ref(tip),
		Commit: ref(s.genesis),
	})
}

// leads makes node a the leader of term 1, and has it propose s.block.
func (s *scriptedTrace) leads() {
	report := func(id core.NodeID) trace.Position { return trace.Position{From: id, Hash: s.genesis.Hash()} }
	s.add('a', trace.Event{Kind: trace.KindElected, Term: 1, Positions: []trace.Position{report("a"), report("b")}})
	s.add('a', trace.Event{Kind: trace.KindTakeover, Term: 1, Ref: ref(s.genesis)})
	s.add('a', trace.Event{Kind: trace.KindBlock, Ref: ref(s.block), Body: s.block.Encode()})
	s.add('a', trace.Event{Kind: trace.KindProp, Term: 1, Ref: ref(s.block)})
}

// store writes the block to the disks of the given nodes.
func (s *scriptedTrace) store(ids string) {
	for _, id := range ids {
		s.add(id, trace.Event{Kind: trace.KindWrite, Seq: 1, Append: []trace.Ref{*ref(s.block)}})
		s.add(id, trace.Event{Kind: trace.KindDurable, Seq: 1})
	}
}

func (s *scriptedTrace) committed(id rune) {
	s.add(id, trace.Event{Kind: trace.KindCommitted, Term: 1, Ref: ref(s.block)})
}

func (s *scriptedTrace) signed(id rune) {
	s.add(id, trace.Event{Kind: trace.KindSigned, Ref: ref(s.block)})
}

func (s *scriptedTrace) check(t *testing.T, want string) {
	t.Helper()
	c := NewChecker(s.genesis)
	if _, err := Replay(c, s.lines); err != nil {
		t.Fatal(err)
	}
	switch broken := c.Violations(); {
	case want == "" && len(broken) > 0:
		t.Errorf("violations: %q", broken)
	case want != "" && (len(broken) == 0 || !strings.HasPrefix(broken[0], want)):
		t.Errorf("violations: %q, want %q", broken, want)
	}
}

func TestReplayChecksCommitWhenCounted(t *testing.T) {
	s := newScriptedTrace()
	s.leads()
	s.store("ac")
	s.committed('a')
	s.signed('a')
	s.check(t, "")

	s = newScriptedTrace()
	s.leads()
	s.store("a")
	s.committed('a')
	s.check(t, "I10: a commits 1/")

	s = newScriptedTrace()
	s.leads()
	s.store("bc")
	s.committed('b')
	s.check(t, `I10: b takes 1/`)

	s = newScriptedTrace()
	s.leads()
	s.store("abc")
	s.signed('a')
	s.check(t, "I10: a signs 1/")
}

// Node c restarts with an empty disk before the leader counts its acknowledgement. The checker must look at the disk
// of the incarnation that is the voter, not at the new disk.
func TestReplayCountsTheVotersIncarnation(t *testing.T) {
	for holders, want := range map[string]string{"ac": "", "a": "I10: a commits 1/"} {
		s := newScriptedTrace()
		s.leads()
		s.store(holders)
		s.add('c', trace.Event{
			Kind: trace.KindStart, Vote: "closed", Cfg: &trace.Config{}, Synced: new(core.Term),
			Ref: ref(s.genesis), Commit: ref(s.genesis),
		})
		s.lines[len(s.lines)-1].Inc = &trace.Inc{'C'}
		s.committed('a')
		s.check(t, want)
	}
}

// Only the process that won a term may sign, and only until it learns of a later term.
func TestReplayChecksSigner(t *testing.T) {
	for name, c := range map[string]struct {
		then func(*scriptedTrace)
		who  rune
	}{
		"a follower": {func(s *scriptedTrace) { s.committed('c') }, 'c'},
		"a leader after its restart": {func(s *scriptedTrace) {
			s.start('a', s.config(1, 1, "abc"), s.block)
			s.lines[len(s.lines)-1].Boot++
		}, 'a'},
		"a replaced leader": {func(s *scriptedTrace) {
			s.add('a', trace.Event{Kind: trace.KindHardState, Term: 2, Vote: "none", Cfg: s.config(1, 1, "abc")})
		}, 'a'},
	} {
		t.Run(name, func(t *testing.T) {
			s := newScriptedTrace()
			s.leads()
			s.store("ac")
			s.committed('a')
			c.then(s)
			s.signed(c.who)
			s.check(t, "I21: ")
		})
	}
}

// The leader that committed the block is killed before it signs, and the other node that has the block is no longer a
// voter. The first signature then comes from a node that only knows the new configuration. This is valid.
func TestReplayAcceptsALateSignature(t *testing.T) {
	s := newScriptedTrace()
	s.leads()
	s.store("ac")
	s.committed('a')
	fewer := s.config(1, 2, "ab")
	for _, id := range "ab" {
		s.add(id, trace.Event{Kind: trace.KindHardState, Term: 1, Vote: "closed", Cfg: fewer})
	}
	s.start('b', fewer, s.genesis)
	s.add('b', trace.Event{Kind: trace.KindWrite, Seq: 1, Append: []trace.Ref{*ref(s.block)}})
	s.committed('b')
	s.add('b', trace.Event{Kind: trace.KindHardState, Term: 2, Vote: "for:b", Cfg: fewer})
	s.add('b', trace.Event{Kind: trace.KindElected, Term: 2})
	s.signed('b')
	s.check(t, "")

	// A configuration change must not precede the commit.
	s = newScriptedTrace()
	s.leads()
	for _, cfg := range []*trace.Config{s.config(1, 2, "ab"), s.config(2, 2, "ab")} {
		s.add('a', trace.Event{Kind: trace.KindHardState, Term: cfg.CTerm, Vote: "closed", Cfg: cfg})
	}
	s.store("ac")
	s.committed('a')
	s.check(t, "I10: a commits 1/")
}

// A node whose directory was replaced by a stale copy may start, but must not vote. If the trace does not record the
// restore, the start itself is a violation.
func TestReplayOfARestoredDir(t *testing.T) {
	acknowledged := func(restored bool) *scriptedTrace {
		s := newScriptedTrace()
		s.leads()
		s.store("ab")
		s.add('b', trace.Event{Kind: trace.KindAck, Term: 1, To: "a", Ref: ref(s.block)})
		if restored {
			s.lines = append(s.lines, trace.Event{Kind: trace.KindRestored, Node: "b", At: int64(len(s.lines))})
		}
		s.start('b', s.config(1, 1, "abc"), s.genesis)
		return s
	}
	acknowledged(false).check(t, "I4: b starts")
	s := acknowledged(true)
	s.check(t, "")
	s.add('b', trace.Event{
		Kind: trace.KindSend, Type: core.MsgVoteResp.String(), To: "c", Term: 2, OK: true,
		Position: &trace.Position{Hash: s.genesis.Hash()},
	})
	s.check(t, "R3: b")
}

// A directory copied before its node joined the cluster may join again, but only after another incarnation has
// replaced that node.
func TestReplayOfACopyWithoutAConfiguration(t *testing.T) {
	for member, want := range map[trace.Inc]string{{'b'}: "R3: b", {'x'}: ""} {
		s := newScriptedTrace()
		s.leads()
		s.store("ab")
		ack := trace.Event{Kind: trace.KindAck, Term: 1, To: "a", Ref: ref(s.block)}
		s.add('b', ack)
		if cfg := s.config(1, 2, "ac"); member != cfg.Members[1].Inc {
			cfg.Members[1].Inc = member
			s.add('b', trace.Event{Kind: trace.KindHardState, Term: 1, Vote: "closed", Cfg: cfg})
		}
		s.lines = append(s.lines, trace.Event{Kind: trace.KindRestored, Node: "b", At: int64(len(s.lines))})
		s.start('b', &trace.Config{}, s.genesis)
		s.add('b', ack)
		s.check(t, want)
	}
}

// A long trace with an early violation must be checked in linear time, so the walk back through the chain must stop at
// the last commit that was already reported.
func TestReplayStopsAtAReportedCommit(t *testing.T) {
	s := newScriptedTrace()
	s.leads()
	c := NewChecker(s.genesis)
	if _, err := Replay(c, s.lines); err != nil {
		t.Fatal(err)
	}
	parent := block.Hash{1} // a block that was never built
	for h := block.Height(3); h <= 5; h++ {
		b := block.New(block.Header{ChainID: "t", ChainVersion: "v1", Height: h, Parent: parent, Proposer: "a"}, nil)
		c.Block(b)
		c.Committed("a", ref(b).Ref(), 1)
		parent = b.Hash()
	}
	broken := c.Violations()
	if len(broken) != 3 || !strings.Contains(broken[0], "never built") || !strings.Contains(broken[2], "rests on 4/") {
		t.Errorf("violations: %q", broken)
	}
}
