package driver

import (
	"bytes"
	"crypto/ed25519"
	"errors"
	"reflect"
	"strings"
	"testing"

	"github.com/baton-ha/baton/raftify/core"
)

func sampleStatement(id core.NodeID) core.Statement {
	s := core.Statement{HighWaterMark: core.HighWaterMark{
		ID: id, Inc: core.Inc{3, 2, 1}, Boot: 7, Session: 1<<64 - 2, Term: 300,
		Cfg: core.ConfigVersion{CTerm: 299, Ver: 12},
		Pos: core.Position{Synced: 298, Height: 1 << 40},
	}}
	s.Sig = newStatementSigner(testKey(id))(s.HighWaterMark)
	return s
}

func TestStatementRoundTrip(t *testing.T) {
	for _, id := range []core.NodeID{"a", core.NodeID(strings.Repeat("x", maxIDBytes))} {
		want := sampleStatement(id)
		b := EncodeStatement(want)
		got, err := ParseStatement(b)
		if err != nil || !VerifyStatement(testPeerKey(id), got) || !reflect.DeepEqual(got, want) {
			t.Fatalf("got %+v, %v, want %+v", got, err, want)
		}
		for i := range b {
			bad := bytes.Clone(b)
			bad[i] ^= 1
			if s, err := ParseStatement(bad); err == nil && VerifyStatement(testPeerKey(id), s) {
				t.Fatalf("accepted with byte %d changed", i)
			}
			if s, err := ParseStatement(b[:i]); err == nil && s.Sig != nil || err != nil &&
				!errors.Is(err, errMalformed) {
				t.Fatalf("cut to %d bytes: %+v, %v", i, s, err)
			}
		}
		if _, err := ParseStatement(append(bytes.Clone(b), 0)); !errors.Is(err, errMalformed) {
			t.Errorf("accepted with a trailing byte: %v", err)
		}
		if VerifyStatement(testPeerKey("other"), got) || VerifyStatement(nil, got) {
			t.Error("verified with another key")
		}
	}
}

func FuzzParseStatement(f *testing.F) {
	f.Add(EncodeStatement(sampleStatement("a")))
	f.Add(encodeHighWaterMark(sampleStatement("a").HighWaterMark))
	f.Add([]byte(statementPrefix))
	f.Fuzz(func(t *testing.T, b []byte) {
		s, err := ParseStatement(b)
		if err != nil {
			return
		}
		if again := EncodeStatement(s); !bytes.Equal(again, b) || len(b) > maxStatementBytes {
			t.Fatalf("accepted %x, encodes as %x", b, again)
		}
	})
}

// startAccusedNode starts node "a" of a three-node cluster. The node receives only the messages that the test delivers.
// If off is not nil, it is called to disable protocol rules.
func startAccusedNode(t *testing.T, key ed25519.PrivateKey, off func(*core.Core)) (n *Node, deliver func(core.Message),
	fatal chan error,
) {
	t.Helper()
	store := newMemStore(t)
	ms := []core.Member{
		{ID: "a", Inc: core.Inc{1}, Voter: true},
		{ID: "b", Inc: core.Inc{2}, Voter: true},
		{ID: "c", Inc: core.Inc{3}, Voter: true},
	}
	directory := core.HardState{
		ID: "a", Inc: core.Inc{1}, Boot: 4, Term: 9, Vote: core.Vote{Kind: core.VoteNone}, ClusterID: core.ClusterID{1},
		Cfg: core.NewConfig(core.ConfigVersion{CTerm: 9, Ver: 3}, ms),
	}
	raw, err := EncodeState(directory)
	if err != nil {
		t.Fatal(err)
	}
	store.state = raw
	cfg := DefaultConfig()
	cfg.ID, cfg.Timing = "a", testTiming()
	fatal = make(chan error, 1)
	n, err = New(Options{
		Config: cfg, Store: store, NodeKey: key, PeerKey: testPeerKey, Fatal: func(err error) { fatal <- err },
		Transport: func(d func(core.Message)) (Transport, error) {
			deliver = d
			return noTransport{}, nil
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = n.Close() })
	if off != nil {
		n.Post(func(_ core.Instant, c *core.Core) { off(c) })
	}
	if err := n.Start(); err != nil {
		t.Fatal(err)
	}
	if err := n.AwaitLoop(testContext(t)); err != nil { // the loop handles messages before posted functions
		t.Fatal(err)
	}
	return n, deliver, fatal
}

// claims returns false claims that the intact directory of "a" is a stale copy.
func claims() map[string]core.Message {
	own := core.Statement{HighWaterMark: core.HighWaterMark{
		ID: "a", Inc: core.Inc{1}, Boot: 4, Session: 1, Term: 9, Cfg: core.ConfigVersion{CTerm: 9, Ver: 3},
	}}
	signed := func(key core.NodeID, change func(*core.HighWaterMark)) *core.Statement {
		s := own
		change(&s.HighWaterMark)
		s.Sig = newStatementSigner(testKey(key))(s.HighWaterMark)
		return &s
	}
	later := func(s *core.HighWaterMark) { s.Boot = 100 }
	bare := signed("a", later)
	bare.Sig = nil
	forged := signed("a", func(*core.HighWaterMark) {})
	forged.Term = 100
	notice, _ := parseExitNotice(SignExitNotice(testKey("b"),
		core.ExitNotice{ID: "a", Inc: core.Inc{1}, Boot: 100, Session: 1}))
	out := map[string]core.Message{
		"no evidence":                     {},
		"a statement without a signature": {Statement: bare},
		"signed by the accuser":           {Statement: signed("b", later)},
		"changed after it was signed":     {Statement: forged},
		"what the directory has":          {Statement: signed("a", func(*core.HighWaterMark) {})},
		"of another directory": {Statement: signed("a", func(s *core.HighWaterMark) {
			s.Inc, s.Boot = core.Inc{7}, 100
		})},
		"of the accuser": {Statement: signed("b", func(s *core.HighWaterMark) {
			s.ID, s.Boot = "b", 100
		})},
		"an exit notice with the signature of another node": {ExitNotice: &notice},
	}
	for name, m := range out {
		m.Type = core.MsgStale
		m.Header = core.Header{
			ClusterID: core.ClusterID{1}, From: "b", To: "a", Inc: core.Inc{2}, Boot: 1, Session: 1,
			Term: 9,
		}
		out[name] = m
	}
	return out
}

// falseClaims delivers all false claims. It returns the error that stopped the node, or nil if the node kept running.
func falseClaims(t *testing.T, off func(*core.Core)) error {
	t.Helper()
	n, deliver, fatal := startAccusedNode(t, testKey("a"), off)
	for _, m := range claims() {
		deliver(m)
	}
	if err := n.AwaitLoop(testContext(t)); err != nil {
		return <-fatal
	}
	// The write that marks the directory as stale may still be pending.
	if raw, err := n.opt.Store.Load(); err != nil || raw[0] == staleVersion {
		return errors.Join(err, <-fatal)
	}
	return nil
}

// A false claim does not make a node abandon its directory.
func TestFalseStaleDirClaims(t *testing.T) {
	if err := falseClaims(t, nil); err != nil {
		t.Errorf("the node gave up its directory: %v", err)
	}
}

// A node accepts evidence that its directory is stale if it signed that evidence itself. The evidence can be a
// statement that is ahead in any field, or an exit notice.
func TestStaleDirEvidence(t *testing.T) {
	has := core.HighWaterMark{
		ID: "a", Inc: core.Inc{1}, Boot: 4, Session: 1, Term: 9,
		Cfg: core.ConfigVersion{CTerm: 9, Ver: 3},
	}
	for name, change := range map[string]func(*core.HighWaterMark){
		"a later run":              func(s *core.HighWaterMark) { s.Boot = 6 },
		"a run of the same number": func(s *core.HighWaterMark) { s.Boot = 5 },
		"a higher term":            func(s *core.HighWaterMark) { s.Term++ },
		"a newer configuration":    func(s *core.HighWaterMark) { s.Cfg.Ver++ },
		"more data":                func(s *core.HighWaterMark) { s.Pos = core.Position{Synced: 9, Height: 1} },
		"":                         nil,
	} {
		m := core.Message{Type: core.MsgStale, Header: core.Header{From: "b", To: "a"}}
		if change != nil {
			s := has
			change(&s)
			m.Statement = &core.Statement{HighWaterMark: s, Sig: newStatementSigner(testKey("a"))(s)}
		} else {
			notice, err := parseExitNotice(SignExitNotice(testKey("a"),
				core.ExitNotice{ID: "a", Inc: core.Inc{1}, Boot: 5, Session: 1}))
			if err != nil {
				t.Fatal(err)
			}
			m.ExitNotice = &notice
		}
		_, deliver, fatal := startAccusedNode(t, testKey("a"), nil)
		deliver(m)
		select {
		case err := <-fatal:
			if !errors.Is(err, ErrStaleDir) || !strings.Contains(err.Error(), "stale copy") {
				t.Errorf("%q: %v", name, err)
			}
		case <-testContext(t).Done():
			t.Fatalf("%q does not convince the node", name)
		}
	}
	// In a cluster without node keys, a statement needs no signature.
	_, deliver, fatal := startAccusedNode(t, nil, nil)
	s := has
	s.Boot = 100
	deliver(core.Message{
		Type: core.MsgStale, Header: core.Header{From: "b", To: "a"}, Statement: &core.Statement{HighWaterMark: s},
	})
	select {
	case err := <-fatal:
		if !errors.Is(err, ErrStaleDir) {
			t.Error(err)
		}
	case <-testContext(t).Done():
		t.Fatal("a node without a key ignores the evidence")
	}
}
