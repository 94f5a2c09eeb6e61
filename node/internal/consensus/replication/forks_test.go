package replication

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/raftify/core"
)

// forkedChains returns two chains with blocks 0 to 6 that share only block 0.
func forkedChains() (own, other []*block.Block) {
	zero := block.New(block.Header{}, nil)
	return slices.Insert(extend(zero, 1, 6), 0, zero), slices.Insert(extend(zero, 2, 6), 0, zero)
}

// leaderTerm is the term in which [leaderOf] elects its node.
const leaderTerm = 3

// leaderOf returns a leader that has taken over the given chain, of which only block 1 is committed.
func leaderOf(t *testing.T, own []*block.Block) *Chain {
	t.Helper()
	c := follower(t, own, 1, 1, leaderTerm)
	c.status.Role, c.status.DurableCfg = core.RoleLeader, c.status.Cfg
	c.Elected(at(0), leaderTerm, []core.Report{{From: "2", Attachment: c.Report()}, {From: "3", Attachment: c.Report()}})
	c.Durable(at(0), c.seq)
	c.TakeoverDurable(at(0), leaderTerm)
	if !c.Leading() {
		t.Fatal("the takeover is incomplete")
	}
	return c
}

func raisedAlarm(c *Chain) bool {
	return slices.ContainsFunc(c.Ready().Events, func(e Event) bool { return e.Kind == EventAlarm })
}

func TestLeaderChecksResponses(t *testing.T) {
	own, other := forkedChains()
	for name, tt := range map[string]struct {
		typ            MessageType
		block          *block.Block
		alarm, commits bool
	}{
		"ack of the tip":               {typ: MsgAck, block: own[3], commits: true},
		"ack on a fork":                {typ: MsgAck, block: other[3], alarm: true},
		"ack above the tip":            {typ: MsgAck, block: own[4], alarm: true},
		"ack below the takeover block": {typ: MsgAck, block: own[2], alarm: true},
		"nack of the tip":              {typ: MsgNack, block: own[3], alarm: true},
		"nack on a fork":               {typ: MsgNack, block: other[3]},
	} {
		c := leaderOf(t, own[:4])
		c.Step(at(0), Message{Type: tt.typ, Header: core.Header{From: "3"}, Ref: refOf(tt.block)})
		if alarm := raisedAlarm(c); alarm != tt.alarm || (c.Commit() == c.Tip()) != tt.commits {
			t.Errorf("%s: alarm %t, commit %v", name, alarm, c.Commit())
		}
	}
}

func TestLeaderChecksProposalAndIncarnation(t *testing.T) {
	own, other := forkedChains()
	c := leaderOf(t, own[:4])
	ack := func(inc core.Inc) {
		c.Step(at(0), Message{Type: MsgAck, Header: core.Header{From: "3", Inc: inc}, Ref: c.Tip()})
	}
	ack(core.Inc{})
	for _, tt := range []struct {
		parent *block.Block
		term   uint64
		want   error
	}{
		{other[3], leaderTerm, ErrStaleParent},
		{own[3], leaderTerm - 1, ErrNotLeading},
		{own[3], leaderTerm, nil},
	} {
		b := block.New(block.Header{Height: 4, Parent: tt.parent.Hash(), Term: tt.term}, nil)
		if err := c.Propose(at(0), b); !errors.Is(err, tt.want) {
			t.Fatalf("got %v, want %v", err, tt.want)
		}
	}
	c.Durable(at(0), c.seq)
	if ack(core.Inc{9}); c.Commit() == c.Tip() || c.TransferReady("3") {
		t.Error("another incarnation's acknowledgement was counted")
	}
	if ack(core.Inc{}); c.Commit() != c.Tip() || !c.TransferReady("3") {
		t.Error("the member's acknowledgement was not counted")
	}
}

func TestMaySign(t *testing.T) {
	own, other := forkedChains()
	c := leaderOf(t, own[:4])
	for name, tt := range map[string]struct {
		block        *block.Block
		signs, lacks bool
	}{
		"committed":     {block: own[1], signs: true},
		"uncommitted":   {block: own[2]},
		"on a fork":     {block: other[1], lacks: true},
		"above the tip": {block: own[4], lacks: true},
	} {
		if ref := refOf(tt.block); c.MaySign(ref) != tt.signs || c.LacksBlock(ref) != tt.lacks {
			t.Errorf("%s: MaySign = %t, LacksBlock = %t", name, c.MaySign(ref), c.LacksBlock(ref))
		}
	}
}

// Each case passes a chain's blocks to a follower that has blocks 0 to 3, and reports whether the follower accepted them.
func TestFollowerDetectsForks(t *testing.T) {
	const term = 3
	own, other := forkedChains()
	beat := func(c *Chain, term core.Term, takeover, commit Ref) {
		c.LeaderHeartbeat(at(0), "1", term, encodeHeartbeat(heartbeat{takeover: takeover, commit: commit, tip: 6}))
	}
	for name, accepts := range map[string]func(*Chain, []*block.Block) bool{
		"proposal": func(c *Chain, blocks []*block.Block) bool {
			c.Step(at(0), Message{Type: MsgProp, Block: blocks[4]})
			return len(c.Ready().Execs) > 0
		},
		"proposal overtaken by a sync": func(c *Chain, blocks []*block.Block) bool {
			c.executing = blocks[4:5]
			c.Executed(at(0), blocks[4].Hash(), true)
			return c.Tip().Height == 4
		},
		"takeover block": func(c *Chain, blocks []*block.Block) bool {
			beat(c, term, refOf(own[3]), Ref{})
			beat(c, term, refOf(blocks[3]), Ref{})
			return !raisedAlarm(c)
		},
		"new leader's commit": func(c *Chain, blocks []*block.Block) bool {
			c.status.Term++
			beat(c, term+1, refOf(own[0]), refOf(blocks[1]))
			return len(c.Ready().Writes) > 0
		},
		"certificate": func(c *Chain, blocks []*block.Block) bool {
			beat(c, term, refOf(own[3]), refOf(own[5]))
			return c.CertificateOf(refOf(blocks[5])) == term
		},
		"promised position": func(c *Chain, blocks []*block.Block) bool {
			c.promised = &Position{term, refOf(own[5])}
			err := c.InstallSnapshot(at(0), blocks[5], term, nil)
			c.Durable(at(0), c.seq)
			return err == nil && !raisedAlarm(c)
		},
		"vote": func(c *Chain, blocks []*block.Block) bool {
			c.status.Role = core.RoleLeader
			c.Elected(at(0), term+1, []core.Report{
				{From: "2", Attachment: c.Report()},
				{From: "3", Attachment: EncodePosition(Position{term, refOf(blocks[3])})},
			})
			return !raisedAlarm(c)
		},
	} {
		if !accepts(follower(t, own[:4], 1, term, term), own) {
			t.Errorf("%s: the local chain was refused", name)
		}
		if accepts(follower(t, own[:4], 1, term, term), other) {
			t.Errorf("%s: a fork was accepted", name)
		}
	}
}

func TestCertificateNeedsATerm(t *testing.T) {
	own, _ := forkedChains()
	for term, want := range map[core.Term]bool{0: false, 1: true} {
		c := follower(t, own[:4], 1, 0, 1)
		if c.Committed(at(0), certificateOf(own[3], term)); (c.Commit() == c.Tip()) != want {
			t.Errorf("term %d: the commit is %v", term, c.Commit())
		}
		if err := c.InstallSnapshot(at(0), own[6], term, nil); (err == nil) != want {
			t.Errorf("term %d: install: %v", term, err)
		}
	}
}

func TestOnlyMembersSubscribe(t *testing.T) {
	own, _ := forkedChains()
	for from, want := range map[core.NodeID]int{"1": 1, "stranger": 0} {
		c := follower(t, own[:4], 1, 1, 1)
		c.Committed(at(0), certificateOf(own[3], 1))
		c.Committed(at(0), Message{Type: MsgCommitted, Header: core.Header{From: from}, Resend: true})
		if got := c.Ready().Messages; len(got) != want {
			t.Errorf("%s received %+v", from, got)
		}
	}
}

// No input reaches these assertions, which protect the chain from bugs in their callers.
func TestForkingWritesPanic(t *testing.T) {
	own, other := forkedChains()
	for rule, write := range map[string]func(*Chain){
		"R8":  func(c *Chain) { c.write(Write{Append: other[4:5]}) },
		"I8":  func(c *Chain) { c.setCommit(CommitRecord{Ref: refOf(other[2])}) },
		"I12": func(c *Chain) { c.truncateTo(0) },
	} {
		t.Run(rule, func(t *testing.T) {
			defer func() {
				if got := fmt.Sprint(recover()); !strings.Contains(got, "invariant broken: "+rule) {
					t.Errorf("recovered %s", got)
				}
			}()
			write(follower(t, own[:4], 1, 1, 1))
		})
	}
}

func TestStepThatGoesBackPanics(t *testing.T) {
	own, other := forkedChains()
	const commit, term = 2, 3
	for name, tt := range map[string]struct {
		bug  func(*Chain)
		rule string
	}{
		"lower term":       {func(c *Chain) { c.Observe(at(0), core.Status{Term: term - 1}) }, "I2"},
		"lower commit":     {func(c *Chain) { c.commit = refOf(own[commit-1]) }, "I12"},
		"commit of a fork": {func(c *Chain) { c.commit = refOf(other[commit]) }, "I12"},
	} {
		for output, collect := range map[string]func(*Chain){
			"Ready":    func(c *Chain) { c.Ready() },
			"Commands": func(c *Chain) { c.Commands() },
		} {
			t.Run(name+"/"+output, func(t *testing.T) {
				c := follower(t, own[:4], commit, 1, term)
				collect(c)
				tt.bug(c)
				defer func() {
					if got := fmt.Sprint(recover()); !strings.Contains(got, "invariant broken: "+tt.rule+":") {
						t.Errorf("recovered %s, want a violation of %s", got, tt.rule)
					}
				}()
				collect(c)
			})
		}
	}
}

func TestCertificateMustMatchTheBlockHeight(t *testing.T) {
	own, _ := forkedChains()
	for height, want := range map[block.Height]int{4: 1, 9: 0} {
		c, b := follower(t, own[:4], 1, 1, 3), block.New(block.Header{Height: height, Parent: own[3].Hash()}, nil)
		c.Step(at(0), Message{Type: MsgProp, Block: b})
		c.Committed(at(0), Message{Type: MsgCommitted, Ref: Ref{4, b.Hash()}, CTerm: 2})
		if got := len(c.Ready().Execs); got != want {
			t.Errorf("height %d: %d blocks are executed, want %d", height, got, want)
		}
	}
}

func TestMessageOfAnEarlierTermIsNotSent(t *testing.T) {
	own, _ := forkedChains()
	c := follower(t, own, 1, 1, 3)
	for term, want := range map[core.Term]bool{2: false, 3: true} {
		if got := c.FillHeader(core.Header{Term: 3}, &Message{Header: core.Header{Term: term}}); got != want {
			t.Errorf("term %d: sent %t", term, got)
		}
	}
}
