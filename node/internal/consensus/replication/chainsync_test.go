package replication

import (
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/raftify/core"
)

// extend returns n blocks on top of a block. Different salts give different blocks.
func extend(on *block.Block, salt byte, n int) []*block.Block {
	var out []*block.Block
	for range n {
		on = block.New(block.Header{Height: on.Header.Height + 1, Parent: on.Hash(), StateRoot: block.Hash{salt}}, nil)
		out = append(out, on)
	}
	return out
}

func refOf(b *block.Block) Ref { return Ref{b.Header.Height, b.Hash()} }

// certificateOf returns a commit certificate for b, sent by member 3.
func certificateOf(b *block.Block, cterm core.Term) Message {
	return Message{Type: MsgCommitted, Header: core.Header{From: "3"}, Ref: refOf(b), CTerm: cterm}
}

// received returns certificates that member 3 sent.
func received(rs []CommitRecord) (out []certificate) {
	for _, r := range rs {
		out = append(out, certificate{r, "3"})
	}
	return out
}

type heights []*block.Block

func (h heights) HashAt(at block.Height) (block.Hash, bool) {
	if int(at) >= len(h) {
		return block.Hash{}, false
	}
	return h[at].Hash(), true
}

// follower returns the Chain of node 2 in the given term. It contains the blocks in own, starting with genesis. Its
// synced term is label, and its committed height is commit.
func follower(t *testing.T, own []*block.Block, commit int, label, term core.Term) *Chain {
	t.Helper()
	cfg := core.NewConfig(core.ConfigVersion{Ver: 1},
		[]core.Member{{ID: "1", Voter: true}, {ID: "2", Voter: true}, {ID: "3", Voter: true}})
	c, err := New(Options{
		ID: "2", Reader: heights(own), Synced: label, Tip: refOf(own[len(own)-1]),
		Commit:      CommitRecord{Ref: refOf(own[commit])},
		MinElection: 200 * time.Millisecond, MaxInflight: 8, Now: at(0),
	})
	if err != nil {
		t.Fatal(err)
	}
	c.Observe(at(0), core.Status{Term: term, Role: core.RoleFollower, Vote: core.Vote{Kind: core.VoteClosed}, Cfg: cfg})
	return c
}

func at(d time.Duration) core.Instant {
	n := int64(time.Second + d)
	return core.Instant{Mono: n, Boot: n, Real: n}
}

// failingReader is a disk whose reads fail once gone is set.
type failingReader struct {
	heights
	gone *bool
}

func (f failingReader) HashAt(h block.Height) (block.Hash, bool) {
	if *f.gone {
		return block.Hash{}, false
	}
	return f.heights.HashAt(h)
}

// Uncommitted blocks may become unreadable while the node is running. They can still be truncated if the leader has a
// different chain, and committed if it has the same chain.
func TestUncommittedChainIsNotReadAgain(t *testing.T) {
	genesis := block.New(block.Header{ChainID: "t"}, nil)
	common := append([]*block.Block{genesis}, extend(genesis, 0, 3)...)
	own := append(common[:4:4], extend(common[3], 1, 4)...)
	their := append(common[:4:4], extend(common[3], 2, 2)...)
	for name, chain := range map[string][]*block.Block{
		"another chain": their, "a part of the own": own[:6],
		"the own": own,
	} {
		t.Run(name, func(t *testing.T) {
			gone := false
			cfg := core.NewConfig(core.ConfigVersion{Ver: 1},
				[]core.Member{{ID: "1", Voter: true}, {ID: "2", Voter: true}, {ID: "3", Voter: true}})
			c, err := New(Options{
				ID: "2", Reader: failingReader{own, &gone}, Synced: 1, Tip: refOf(own[len(own)-1]),
				Commit:      CommitRecord{Ref: refOf(own[1])},
				MinElection: 200 * time.Millisecond, MaxInflight: 8, Now: at(0),
			})
			if err != nil {
				t.Fatal(err)
			}
			gone = true
			c.Observe(at(0), core.Status{
				Term: 2, Role: core.RoleFollower, Leader: "1",
				Vote: core.Vote{Kind: core.VoteClosed}, Cfg: cfg,
			})
			take := refOf(chain[len(chain)-1])
			c.LeaderHeartbeat(at(0), "1", 2, encodeHeartbeat(heartbeat{takeover: take, tip: take.Height}))
			if r := c.Ready(); len(r.Fetches) > 0 {
				var blocks []CertifiedBlock
				for _, b := range chain[2:] {
					blocks = append(blocks, CertifiedBlock{Block: b})
				}
				c.Fetched(at(0), r.Fetches[0].ID, blocks, nil)
			}
			for _, x := range c.Ready().Execs {
				c.Executed(at(0), x.Block.Hash(), true)
			}
			if c.Tip() != take || c.synced != 2 {
				t.Fatalf("tip %v of term %d, want %v", c.Tip(), c.synced, take)
			}
			for h, b := range chain[1:] {
				if !c.has(refOf(b)) {
					t.Errorf("height %d is another block", h+1)
				}
			}
			c.Committed(at(0), certificateOf(chain[len(chain)-1], 2))
			if c.Commit() != take {
				t.Errorf("commit %v, want %v", c.Commit(), take)
			}
		})
	}
	gone := true
	if _, err := New(Options{
		ID: "2", Reader: failingReader{own, &gone}, Synced: 1, Tip: refOf(own[len(own)-1]),
		Commit:      CommitRecord{Ref: refOf(own[1])},
		MinElection: 200 * time.Millisecond, MaxInflight: 8, Now: at(0),
	}); err == nil {
		t.Error("a chain whose own hashes cannot be read was made")
	}
}

func TestPositionLess(t *testing.T) {
	for _, tt := range []struct {
		a, b Position
		want bool
	}{
		{Position{}, Position{}, false},
		// the synced term is compared first
		{Position{SyncedTerm: 1, Tip: Ref{Height: 9}}, Position{SyncedTerm: 2, Tip: Ref{Height: 1}}, true},
		{Position{SyncedTerm: 2, Tip: Ref{Height: 1}}, Position{SyncedTerm: 1, Tip: Ref{Height: 9}}, false},
		{Position{SyncedTerm: 2, Tip: Ref{Height: 1}}, Position{SyncedTerm: 2, Tip: Ref{Height: 2}}, true},
		// the hash is ignored
		{
			Position{SyncedTerm: 2, Tip: Ref{2, block.Hash{1}}},
			Position{SyncedTerm: 2, Tip: Ref{2, block.Hash{2}}},
			false,
		},
	} {
		if got := tt.a.Less(tt.b); got != tt.want {
			t.Errorf("%v < %v: %v", tt.a, tt.b, got)
		}
	}
}

func TestAttachments(t *testing.T) {
	rep := Position{SyncedTerm: 1 << 60, Tip: Ref{1<<63 + 5, block.Hash{1, 31: 2}}}
	hb := heartbeat{takeover: Ref{7, block.Hash{3}}, commit: Ref{1 << 40, block.Hash{31: 4}}, tip: 1<<63 + 1}
	if got, err := DecodePosition(encodePosition(rep, true)); err != nil || got != rep {
		t.Errorf("%v became %v (%v)", rep, got, err)
	}
	if got, err := decodeHeartbeat(encodeHeartbeat(hb)); err != nil || got != hb {
		t.Errorf("%v became %v (%v)", hb, got, err)
	}
	other := func(b []byte) []byte { b[0]++; return b }
	for name, b := range map[string][]byte{
		"nothing": nil, "short": encodePosition(rep, true)[1:], "long": append(encodePosition(rep, true), 0),
		"version":   other(encodePosition(rep, true)),
		"heartbeat": encodeHeartbeat(hb),
	} {
		if _, _, err := decodePosition(b); err == nil {
			t.Errorf("report, %s: accepted", name)
		}
	}
	for name, b := range map[string][]byte{
		"nothing": nil, "short": encodeHeartbeat(hb)[1:], "long": append(encodeHeartbeat(hb), 0),
		"version": other(encodeHeartbeat(hb)),
		"report":  encodePosition(rep, true),
	} {
		if _, err := decodeHeartbeat(b); err == nil {
			t.Errorf("heartbeat, %s: accepted", name)
		}
	}
}

func TestMissingBlocks(t *testing.T) {
	zero := block.New(block.Header{}, nil)
	own := append([]*block.Block{zero}, extend(zero, 1, 4)...) // 0..4, 1 and 2 committed
	fork := extend(own[3], 2, 3)                               // 4'..6' on 3
	deep := extend(own[1], 3, 3)                               // 2''..4'' on 1, below the commit
	for _, tt := range []struct {
		name   string
		bodies []*block.Block
		target Ref
		want   []*block.Block
		whole  bool
		alarm  bool
	}{
		{name: "own tip", target: refOf(own[4]), whole: true},
		{name: "own block below the tip", target: refOf(own[3]), whole: true},
		{name: "fork above the commit", bodies: fork, target: refOf(fork[2]), want: fork, whole: true},
		{name: "part of the fork", bodies: fork, target: refOf(fork[0]), want: fork[:1], whole: true},
		{name: "body missing at the end", bodies: fork[:2], target: refOf(fork[2])},
		{name: "body missing in between", bodies: []*block.Block{fork[0], fork[2]}, target: refOf(fork[2])},
		{name: "unknown", target: Ref{9, block.Hash{9}}},
		{name: "another height for a known hash", bodies: fork, target: Ref{9, fork[2].Hash()}},
		{name: "fork below the commit", bodies: deep, target: refOf(deep[2]), alarm: true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c := follower(t, own, 2, 1, 1)
			for _, b := range tt.bodies {
				c.bodies[b.Hash()] = b
			}
			got, whole := c.missingBlocks(tt.target)
			if whole != tt.whole || len(got) != len(tt.want) {
				t.Fatalf("%d blocks, whole %v; want %d, %v", len(got), whole, len(tt.want), tt.whole)
			}
			for i := range got {
				if got[i] != tt.want[i] {
					t.Errorf("block %d is %v", i, refOf(got[i]))
				}
			}
			if alarm := len(c.out.Events) > 0; alarm != tt.alarm {
				t.Errorf("alarm %v: %v", alarm, c.out.Events)
			}
		})
	}
}

func TestAddCertificate(t *testing.T) {
	zero := block.New(block.Header{}, nil)
	own := append([]*block.Block{zero}, extend(zero, 1, 3)...)
	cert := func(r Ref, t core.Term) CommitRecord { return CommitRecord{Ref: r, CTerm: t, From: r.Height} }
	high := Ref{9, block.Hash{9}}
	for _, tt := range []struct {
		name    string
		before  []CommitRecord
		cert    CommitRecord
		news    bool
		raise   bool // the election core receives the term
		alarm   bool
		pending int
	}{
		{name: "above the commit", cert: cert(high, 1), news: true, pending: 1},
		{name: "the commit itself", cert: cert(refOf(own[2]), 1)},
		{name: "below the commit", cert: cert(refOf(own[1]), 7)},
		{name: "another block at the commit", cert: cert(Ref{2, block.Hash{2}}, 1), alarm: true},
		{name: "of a higher term", cert: cert(high, 3), news: true, raise: true, pending: 1},
		{name: "known", before: []CommitRecord{cert(high, 1)}, cert: cert(high, 1), pending: 1},
		{name: "known with a greater term", before: []CommitRecord{cert(high, 2)}, cert: cert(high, 1), pending: 1},
		{
			name: "known with a smaller term", before: []CommitRecord{cert(high, 1)}, cert: cert(high, 2), news: true,
			pending: 2,
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c := follower(t, own, 2, 1, 2)
			c.certs = received(tt.before)
			if got := c.addCertificate(tt.cert, "3"); got != tt.news {
				t.Errorf("news: %v", got)
			}
			if len(c.certs) != tt.pending {
				t.Errorf("%d certificates", len(c.certs))
			}
			if raise := len(c.cmds) > 0; raise != tt.raise {
				t.Errorf("commands: %+v", c.cmds)
			}
			if alarm := len(c.out.Events) > 0; alarm != tt.alarm {
				t.Errorf("events: %v", c.out.Events)
			}
		})
	}
	t.Run("bounded", func(t *testing.T) {
		c := follower(t, own, 2, 1, 2)
		for h := range block.Height(4 * maxCerts) {
			c.addCertificate(cert(Ref{10 + h, block.Hash{byte(h), byte(h >> 8), 1}}, 1), "3")
		}
		latest := c.certs[len(c.certs)-1].Ref.Height
		if len(c.certs) > maxCerts || c.certs[0].Ref.Height != 10 || latest != 10+4*maxCerts-1 {
			t.Errorf("%d certificates, %d to %d", len(c.certs), c.certs[0].Ref.Height, latest)
		}
	})
}

// A job is started only for a certificate that is newer than this node's position or whose block is already here. Among
// these, the order of preference is: the greatest certificate in the local chain, the lowest whose block is known, and
// the greatest overall.
func TestCommitSyncJob(t *testing.T) {
	zero := block.New(block.Header{}, nil)
	own := append([]*block.Block{zero}, extend(zero, 1, 4)...) // tip 4, commit 1
	fork := extend(own[1], 2, 5)                               // 2'..6'
	cert := func(b *block.Block, t core.Term) CommitRecord {
		return CommitRecord{Ref: refOf(b), CTerm: t, From: b.Header.Height}
	}
	for _, tt := range []struct {
		name    string
		certs   []CommitRecord
		bodies  []*block.Block
		prop    time.Duration // time since the last proposal, 0 for none
		refused time.Duration // time since a certified block was refused, 0 for none
		want    *block.Block
	}{
		{name: "nothing"},
		{name: "held", certs: []CommitRecord{cert(own[3], 2)}, want: own[3]},
		{name: "held, of an older term than the label", certs: []CommitRecord{cert(own[3], 1)}, want: own[3]},
		{
			name: "the greatest held", certs: []CommitRecord{cert(own[2], 2), cert(own[4], 2), cert(own[3], 2)},
			want: own[4],
		},
		{name: "not held and older than the report", certs: []CommitRecord{cert(fork[1], 1)}},
		{name: "not held, of the label, not above the tip", certs: []CommitRecord{cert(fork[0], 2)}},
		{name: "not held, of a newer label, below the tip", certs: []CommitRecord{cert(fork[0], 3)}, want: fork[0]},
		{name: "not held, above the tip", certs: []CommitRecord{cert(fork[4], 2)}, want: fork[4]},
		{name: "proposals are on their way", certs: []CommitRecord{cert(fork[4], 2)}, prop: 50 * time.Millisecond},
		{
			name: "proposals have stopped", certs: []CommitRecord{cert(fork[4], 2)}, prop: 150 * time.Millisecond,
			want: fork[4],
		},
		{name: "the greatest without bodies", certs: []CommitRecord{cert(fork[0], 3), cert(fork[3], 3)}, want: fork[3]},
		{
			name: "the lowest with a body", certs: []CommitRecord{cert(fork[4], 3), cert(fork[2], 3), cert(fork[1], 3)},
			bodies: fork[1:], want: fork[1],
		},
		{
			name: "a body before none", certs: []CommitRecord{cert(fork[3], 3), cert(fork[1], 3)}, bodies: fork[3:],
			want: fork[3],
		},
		{name: "refused lately", certs: []CommitRecord{cert(own[3], 2)}, refused: 300 * time.Millisecond},
		{
			name: "refused long ago", certs: []CommitRecord{cert(own[3], 2)}, refused: 500 * time.Millisecond,
			want: own[3],
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c := follower(t, own, 1, 2, 2)
			c.certs, c.now = received(tt.certs), at(time.Second)
			for _, b := range tt.bodies {
				c.bodies[b.Hash()] = b
			}
			if tt.prop > 0 {
				c.lastProposalAt = at(time.Second - tt.prop)
			}
			if tt.refused > 0 {
				c.certFailed, c.certFailedAt = true, at(time.Second-tt.refused)
			}
			j := c.commitSyncJob(Position{c.synced, c.tip})
			switch {
			case j == nil && tt.want != nil:
				t.Errorf("no job, want %v", refOf(tt.want))
			case j != nil && (tt.want == nil || j.target != refOf(tt.want)):
				t.Errorf("job for %v", j.target)
			}
		})
	}
}

// A fetch response is not trusted. Blocks that are not linked or not certified produce no certificate and no commit.
func TestFetchedInvalidBlocks(t *testing.T) {
	zero := block.New(block.Header{}, nil)
	own := append([]*block.Block{zero}, extend(zero, 1, 2)...) // commit 2
	good, other := extend(own[2], 1, 3), extend(own[1], 2, 4)
	all := func(term core.Term, bs ...*block.Block) (out []CertifiedBlock) {
		for _, b := range bs {
			out = append(out, CertifiedBlock{Block: b, CTerm: term})
		}
		return out
	}
	for _, tt := range []struct {
		name  string
		in    []CertifiedBlock
		certs int
		known int // number of known blocks
	}{
		{name: "nothing"},
		{name: "as asked", in: all(1, good...), certs: 1, known: 3},
		{name: "uncertified", in: all(0, good...), known: 3},
		{name: "two terms", in: append(all(1, good[0]), all(2, good[1:]...)...), certs: 2, known: 3},
		{
			name: "asked before the commit moved", in: all(1, append([]*block.Block{own[1], own[2]}, good...)...),
			certs: 1, known: 3,
		},
		{name: "begins too high", in: all(1, good[1:]...)},
		{name: "a gap", in: all(1, good[0], good[2]), certs: 1, known: 1},
		{name: "of another chain", in: all(1, other[1:]...)},
		{name: "genesis", in: all(1, zero)},
		{name: "all old", in: all(1, own[1], own[2])},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c := follower(t, own, 2, 1, 1)
			c.fetching, c.fetchPeer = 1, "1"
			c.Fetched(at(0), 7, all(9, good...), nil) // the response to another request
			if c.fetching != 1 {
				t.Fatal("a stale answer ends the fetch")
			}
			c.certFailed, c.certFailedAt = true, at(0) // postpones the jobs
			c.Fetched(at(0), 1, tt.in, nil)
			if len(c.certs) != tt.certs || len(c.bodies) != tt.known {
				t.Errorf("%d certificates, %d bodies", len(c.certs), len(c.bodies))
			}
			if _, bad := c.fetchFailures["1"]; bad != (tt.known == 0) {
				t.Errorf("peer is no use: %v", bad)
			}
		})
	}
}

// A takeover is abandoned if a vote lacks a valid position, because the remaining positions do not form a majority
// (I5).
func TestVoteWithoutPosition(t *testing.T) {
	zero := block.New(block.Header{}, nil)
	c := follower(t, []*block.Block{zero}, 0, 0, 1)
	s := c.status
	s.Role = core.RoleLeader
	c.Observe(at(0), s)
	c.Elected(at(0), 1, []core.Report{{From: "1", Attachment: []byte("?")}, {From: "2", Attachment: c.Report()}})
	cmds := c.Commands()
	if len(cmds) != 1 || cmds[0].Kind != core.CmdStepDown || len(c.Ready().Writes) > 0 {
		t.Errorf("commands %+v", cmds)
	}
}

// An imported chain may extend beyond the term's takeover block. It is never truncated for that reason, and becomes
// synced once the leader has committed the same blocks.
func TestSyncToAnImportedChain(t *testing.T) {
	zero := block.New(block.Header{}, nil)
	own := append([]*block.Block{zero}, extend(zero, 1, 4)...)
	for _, tt := range []struct {
		name         string
		take, leader Ref
		want         *Ref
	}{
		{"takeover above", Ref{9, block.Hash{9}}, Ref{}, &Ref{9, block.Hash{9}}},
		{"takeover at the commit", refOf(own[3]), Ref{}, new(refOf(own[3]))},
		{"takeover below, nothing is said", refOf(own[1]), Ref{}, nil},
		{"takeover below, the leader has less", refOf(own[1]), refOf(own[2]), nil},
		{"takeover below, the leader has another", refOf(own[1]), Ref{3, block.Hash{9}}, nil},
		{"takeover below, the leader has the same", refOf(own[1]), refOf(own[3]), new(refOf(own[3]))},
	} {
		c := follower(t, own, 3, 0, 2)
		c.takeoverBlock, c.leaderCommitRef = &tt.take, tt.leader
		j := c.followerSyncJob()
		if (j == nil) != (tt.want == nil) || j != nil && j.target != *tt.want {
			t.Errorf("%s: %+v", tt.name, j)
		}
	}
}

// The fetch timeout doubles after each failure, up to a maximum. A commit resets it.
func TestFetchLimit(t *testing.T) {
	zero := block.New(block.Header{}, nil)
	own := append([]*block.Block{zero}, extend(zero, 1, 2)...)
	far := extend(own[2], 1, 9)[8]
	for _, tt := range []struct {
		failures  int
		committed bool
		want      time.Duration
	}{
		{failures: 0, want: 800 * time.Millisecond},
		{failures: 2, want: 3200 * time.Millisecond},
		{failures: 9, want: maxBackoff},
		{failures: 9, committed: true, want: 800 * time.Millisecond},
	} {
		c := follower(t, own, 1, 1, 1)
		s := c.status
		s.Backoff = tt.failures
		c.Observe(at(0), s)
		if tt.committed {
			c.Committed(at(0), certificateOf(own[2], 1))
		}
		c.Committed(at(0), certificateOf(far, 1))
		if fs := c.Ready().Fetches; len(fs) != 1 || fs[0].Within != tt.want {
			t.Errorf("%d failures, committed since: %v: %+v, want %v", tt.failures, tt.committed, fs, tt.want)
		}
	}
}

// A follower learns of a new leader while it is executing a block, and the execution then fails. That is no reason to
// refuse the new leader's chain (PROTOCOL R13), so the block is executed again.
func TestFailureFromBeforeTheLeaderIsKnown(t *testing.T) {
	genesis := block.New(block.Header{ChainID: "t"}, nil)
	b := extend(genesis, 0, 1)[0]
	c := follower(t, []*block.Block{genesis}, 0, 1, 2)
	status := c.status
	c.Committed(at(0), certificateOf(b, 2))
	c.Fetched(at(0), c.Ready().Fetches[0].ID, []CertifiedBlock{{Block: b}}, nil)
	if r := c.Ready(); len(r.Execs) != 1 {
		t.Fatalf("%d blocks are executed, want 1", len(r.Execs))
	}

	status.Term, status.Leader = 3, "1"
	c.Observe(at(0), status)
	c.LeaderHeartbeat(at(0), "1", 3, encodeHeartbeat(heartbeat{takeover: refOf(b), tip: 1}))
	if r := c.Ready(); len(r.Execs) != 0 {
		t.Fatal("the block is executed twice at the same time")
	}
	c.Executed(at(0), b.Hash(), false)
	if r := c.Ready(); len(r.Execs) != 1 || c.isRefusing() {
		t.Fatalf("%d blocks are executed again, refused block %v", len(r.Execs), c.refused)
	}
	c.Executed(at(0), b.Hash(), true)
	if c.tip != refOf(b) || c.isRefusing() {
		t.Errorf("tip %v, refused block %v", c.tip, c.refused)
	}
}

// A follower briefly loses contact with its leader while it is executing a proposal, and the execution fails. The block
// is executed again, and is refused if it fails a second time.
func TestFailedProposalAfterTheLeaderIsBack(t *testing.T) {
	genesis := block.New(block.Header{ChainID: "t"}, nil)
	b := extend(genesis, 0, 1)[0]
	c := follower(t, []*block.Block{genesis}, 0, 2, 2)
	status := c.status
	status.Leader = "1"
	c.Observe(at(0), status)
	c.Step(at(0), Message{Type: MsgProp, Header: core.Header{From: "1", Term: 2}, Ref: refOf(b), Block: b})
	status.Leader = ""
	c.Observe(at(0), status)
	status.Leader = "1"
	c.Observe(at(0), status)
	c.Ready()
	c.Executed(at(0), b.Hash(), false)
	if r := c.Ready(); len(r.Execs) != 1 || c.isRefusing() {
		t.Fatalf("%d blocks are executed again, refused block %v", len(r.Execs), c.refused)
	}
	c.Executed(at(0), b.Hash(), false)
	if c.refused != refOf(b) {
		t.Errorf("refused block %v, want %v", c.refused, refOf(b))
	}
}

// An election winner that is still fetching learns that a later term has committed a block in its local chain. It
// applies that certificate, and must not then write the SYNC of its own, older term.
func TestLaterCertificateEndsTakeover(t *testing.T) {
	genesis := block.New(block.Header{ChainID: "t"}, nil)
	blocks := append([]*block.Block{genesis}, extend(genesis, 0, 3)...)
	c := follower(t, blocks[:3], 1, 1, 2)
	status := c.status
	status.Role = core.RoleLeader
	c.Observe(at(0), status)
	c.Elected(at(0), 2, []core.Report{
		{From: "2", Attachment: c.Report()},
		{From: "1", Attachment: encodePosition(Position{1, refOf(blocks[3])}, false)},
	})
	if len(c.Ready().Fetches) == 0 {
		t.Fatal("the winner does not fetch the best chain")
	}
	c.Committed(at(0), certificateOf(blocks[2], 3))
	if c.synced != 3 || c.Commit() != refOf(blocks[2]) || c.takeover.writeSeq != 0 {
		t.Errorf("synced to term %d, commit %v, takeover %+v", c.synced, c.Commit(), c.takeover)
	}
}
