package replication

import (
	"errors"
	"testing"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/raftify/core"
)

// InstallSnapshot refuses blocks that are not newer, and any block while the node leads or campaigns.
func TestInstallSnapshotRefused(t *testing.T) {
	zero := block.New(block.Header{}, nil)
	own := append([]*block.Block{zero}, extend(zero, 1, 4)...) // 1 and 2 committed
	other := append([]*block.Block{zero}, extend(zero, 2, 9)...)
	for _, tt := range []struct {
		name  string
		to    *block.Block
		cterm core.Term
		set   func(c *Chain)
		want  error
	}{
		{name: "newer term, lower", to: other[3], cterm: 4},
		{name: "same term, higher", to: other[5], cterm: 3},
		{name: "as a learner", to: other[5], cterm: 3, set: func(c *Chain) { c.status.Role = core.RoleLearner }},
		{name: "as a pre-candidate", to: other[5], cterm: 3, set: func(c *Chain) {
			c.status.Role = core.RolePreCandidate
		}},
		{name: "no certificate", to: other[5], want: ErrNotNewer},
		{name: "committed already", to: other[1], cterm: 9, want: ErrNotNewer},
		{name: "own block", to: own[4], cterm: 9, want: ErrNotNewer},
		{name: "same term, same height", to: other[4], cterm: 3, want: ErrNotNewer},
		{name: "older term", to: other[9], cterm: 2, want: ErrNotNewer},
		{name: "less than what is durable", to: other[5], cterm: 3, want: ErrNotNewer, set: func(c *Chain) {
			c.durable = Position{3, Ref{5, block.Hash{1}}}
		}},
		{name: "below the promised position", to: other[5], cterm: 3, want: ErrNotNewer, set: func(c *Chain) {
			c.promised = &Position{3, Ref{6, block.Hash{1}}}
		}},
		{name: "at the promised position", to: other[6], cterm: 3, set: func(c *Chain) {
			c.promised = &Position{3, Ref{6, other[6].Hash()}}
		}},
		{name: "leader", to: other[5], cterm: 4, want: ErrLeaderOrCandidate, set: func(c *Chain) {
			c.status.Role = core.RoleLeader
		}},
		{name: "candidate", to: other[5], cterm: 4, want: ErrLeaderOrCandidate, set: func(c *Chain) {
			c.status.Role = core.RoleCandidate
		}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c := follower(t, own, 2, 3, 4)
			c.Ready()
			if tt.set != nil {
				tt.set(c)
			}
			before := c.Tip()
			err := c.InstallSnapshot(at(0), tt.to, tt.cterm, nil)
			if !errors.Is(err, tt.want) || (err == nil) != (tt.want == nil) {
				t.Fatalf("got %v, want %v", err, tt.want)
			}
			ws := c.Ready().Writes
			if err != nil {
				if c.Tip() != before || len(ws) > 0 && ws[0].Install != nil {
					t.Errorf("refused, and now at %v with writes %+v", c.Tip(), ws)
				}
				return
			}
			to := refOf(tt.to)
			if len(ws) != 1 || ws[0].Install != tt.to || *ws[0].Synced != tt.cterm || ws[0].Cut != nil ||
				ws[0].Append != nil ||
				*ws[0].Commit != (CommitRecord{Ref: to, CTerm: tt.cterm, From: to.Height}) || ws[0].NoSync {
				t.Errorf("writes %+v", ws)
			}
			if c.Tip() != to || c.Commit() != to || c.DurablePosition().Tip == to {
				t.Errorf("tip %v, commit %v, durable %v", c.Tip(), c.Commit(), c.DurablePosition())
			}
		})
	}
}

// Until a snapshot installation is durable, the reader still returns the old chain. None of those blocks except genesis
// may be treated as part of the local chain.
func TestInstallHidesOldChain(t *testing.T) {
	zero := block.New(block.Header{}, nil)
	own := append([]*block.Block{zero}, extend(zero, 1, 6)...)
	other := append([]*block.Block{zero}, extend(zero, 2, 9)...)
	c := follower(t, own, 2, 3, 5)
	if err := c.InstallSnapshot(at(0), other[4], 4, nil); err != nil {
		t.Fatal(err)
	}
	c.write(Write{Append: other[5:8]})
	c.setCommit(CommitRecord{Ref: refOf(other[7]), CTerm: 4, From: 5})
	c.opt.KeepEntries = 1
	c.evictOldBlocks()
	for h := range block.Height(10) {
		hash, ok := c.hashAt(h)
		want := h == 0 || h >= 4 && h <= 7
		if ok != want || ok && hash != other[h].Hash() {
			t.Errorf("height %d: %v, known %v", h, hash, ok)
		}
	}
}

// An observer acknowledges nothing while a snapshot is being written. The state of its durable block is gone, so it can
// no longer tell that its binary lacks the code for the next block.
func TestNoAckDuringInstall(t *testing.T) {
	zero := block.New(block.Header{}, nil)
	own := append([]*block.Block{zero}, extend(zero, 1, 2)...)
	newer := extend(own[2], 1, 3)[2]
	c := follower(t, own, 2, 3, 3)
	c.status.Leader = "1"
	state := refOf(own[2]).Hash
	c.opt.CodeAfter = func(h block.Hash) NextCode { return NextCode{Missing: h == state} }
	acks := func() (out []Message) {
		c.ackDue = true
		c.maybeSendAck()
		for _, m := range c.Ready().Messages {
			if m.Type == MsgAck {
				out = append(out, m)
			}
		}
		return out
	}
	if ms := acks(); len(ms) != 1 || !ms[0].NoCode {
		t.Errorf("before the install: %+v", ms)
	}
	if err := c.InstallSnapshot(at(0), newer, 3, nil); err != nil {
		t.Fatal(err)
	}
	state = newer.Hash()
	if ms := acks(); len(ms) != 0 {
		t.Errorf("during the install: %+v", ms)
	}
	c.Durable(at(0), c.seq)
	if ms := acks(); len(ms) == 0 || !ms[0].NoCode || ms[0].Ref != refOf(newer) {
		t.Errorf("after the install: %+v", ms)
	}
}

// While a snapshot is being fetched, blocks are fetched for a takeover and for repairs, but not to follow the leader.
func TestPauseFetch(t *testing.T) {
	zero := block.New(block.Header{}, nil)
	own := append([]*block.Block{zero}, extend(zero, 1, 2)...)
	far := extend(own[2], 1, 9)[8]
	c := follower(t, own, 2, 3, 4)
	c.Ready()
	c.PauseFetch(at(0), true)
	c.Committed(at(0), certificateOf(far, 4))
	if fs := c.Ready().Fetches; len(fs) > 0 {
		t.Errorf("asks for %+v", fs)
	}
	if got := c.CertificateOf(refOf(far)); got != 4 {
		t.Errorf("certificate of term %d", got)
	}
	c.PauseFetch(at(0), false)
	if fs := c.Ready().Fetches; len(fs) != 1 || fs[0].To != refOf(far) {
		t.Errorf("asks for %+v", fs)
	}
}

// An event is emitted if a peer has pruned the blocks just above this node's commit. Any other "pruned" response is an
// ordinary failure.
func TestPrunedResponse(t *testing.T) {
	zero := block.New(block.Header{}, nil)
	own := append([]*block.Block{zero}, extend(zero, 1, 2)...)
	for base, want := range map[block.Height]bool{3: false, 4: true} {
		c := follower(t, own, 2, 3, 4)
		c.Committed(at(0), certificateOf(extend(own[2], 1, 9)[8], 4))
		f := c.Ready().Fetches[0]
		c.Fetched(at(0), f.ID, nil, &PrunedError{Base: base})
		told := false
		for _, e := range c.Ready().Events {
			told = told || e == Event{Kind: EventPruned, Ref: Ref{Height: base}, Peer: f.Peer}
		}
		if told != want {
			t.Errorf("base %d: events %v", base, told)
		}
	}
}
