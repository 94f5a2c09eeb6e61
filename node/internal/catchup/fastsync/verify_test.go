package fastsync

import (
	"crypto/ed25519"
	"errors"
	"net/http"
	"sync/atomic"
	"testing"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/storetest"
)

// newShortChain returns a chain of three blocks, with a snapshot of the last block.
func newShortChain(t *testing.T) *chainFixture {
	t.Helper()
	w := newChainFixture(t, 1)
	w.add(nil)
	w.add(nil)
	w.add(accounts(50, 1, 0), 0)
	return w
}

// withResponse replaces the response of h for one path.
func withResponse(h http.Handler, path string, body []byte) http.Handler {
	return tampered(h, path, func(w http.ResponseWriter, _ *http.Request, _ int, _ []byte) { _, _ = w.Write(body) })
}

// Chains can share a processor key, so a valid signature does not identify the chain.
func TestSignedOfferOfAnotherChain(t *testing.T) {
	w := newShortChain(t)
	for name, change := range map[string]func(*stateList){
		"valid":             func(*stateList) {},
		"chain ID":          func(l *stateList) { l.chainID, l.tip.ChainID = "other", "other" },
		"genesis":           func(l *stateList) { l.genesis, l.tip.Genesis = block.Hash{1}, block.Hash{1} },
		"header's chain ID": func(l *stateList) { l.tip.ChainID = "other" },
	} {
		l := stateList{chainID: testChain, genesis: w.blocks[0].Hash(), tip: &signedHeader{Header: w.tip().Header}}
		change(&l)
		f := block.Final{Block: block.New(l.tip.Header, w.tip().Txs)}
		l.tip.sig = block.Sign(processor, f.Block.Hash())
		l.list = []signedHeader{*l.tip}
		h := withResponse(withResponse(w.server(0), pathStates, l.encode()), pathBlocks, appendFinalBlock(nil, f))
		if _, err := NewClient(w.config(w.peer("a", h))).LatestOffer(t.Context()); (err == nil) != (name == "valid") {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestHeadersMustLeadToTheOffer(t *testing.T) {
	w, other := newShortChain(t), fork(t, 3)
	headers := appendFrame(appendFrame(nil, w.blocks[2].Header.Encode()), w.blocks[3].Header.Encode())
	for offered, want := range map[*chainFixture]error{w: nil, other: ErrUntrusted} {
		cfg := w.config(w.peer("a", withResponse(offered.server(0), pathHeaders, headers)))
		cfg.Trusted = TrustedBlock{1, w.blocks[1].Hash()}
		if _, err := NewClient(cfg).LatestOffer(t.Context()); !errors.Is(err, want) {
			t.Errorf("got %v, want %v", err, want)
		}
	}
}

func TestBlockMustMatchThePin(t *testing.T) {
	w := newShortChain(t)
	cfg := w.config(w.peer("a", w.server(0)))
	for hash, want := range map[block.Hash]error{w.blocks[2].Hash(): nil, {1}: ErrUntrusted} {
		cfg.Trusted = TrustedBlock{2, hash}
		if _, err := NewClient(cfg).Block(t.Context(), 2); !errors.Is(err, want) {
			t.Errorf("got %v, want %v", err, want)
		}
	}
}

func TestFetchedRotationsAreVerified(t *testing.T) {
	w := newShortChain(t)
	genesis := w.blocks[0].Hash()
	resign := rewrittenFinal(t, w, 3, func(f *block.Final) { f.Signature = block.Sign(otherKey, f.Block.Hash()) })
	rotation := func(grantor, key ed25519.PrivateKey) block.Rotation {
		r := block.Rotation{Grant: block.Grant{PublicKey: block.KeyOf(key)}, From: 3}
		r.Sign(genesis, grantor)
		return signers.Accept(genesis, r, key)
	}
	client := func(r block.Rotation) *Client {
		return NewClient(w.config(w.peer("a", withResponse(resign, pathKeys, r.Encode()))))
	}
	if _, err := client(rotation(otherKey, otherKey)).Block(t.Context(), 3); !errors.Is(err, block.ErrBadRotation) {
		t.Errorf("forged rotation: %v", err)
	}
	c := client(rotation(processor, otherKey))
	if _, err := c.Block(t.Context(), 3); err != nil {
		t.Errorf("valid rotation: %v", err)
	}
	c.cfg.Signers = fixedSigners{First: signers.First, Rotations: []block.Rotation{rotation(processor, storetest.Key(3))}}
	if _, err := c.Block(t.Context(), 3); !errors.Is(err, block.ErrKeyConflict) {
		t.Errorf("rotation that the local chain has since contradicted: %v", err)
	}
}

func TestTokenIsSentOnlyToSources(t *testing.T) {
	w := newShortChain(t)
	var tokens atomic.Int64
	member := w.peer("member", http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != "" {
			tokens.Add(1)
		}
		http.NotFound(rw, r)
	}))
	redirect := w.peer("redirect", http.RedirectHandler(member.URL, http.StatusFound))
	for p, want := range map[Peer]int64{
		{Name: "source", URL: member.URL}: 1, {Name: "redirect", URL: redirect.URL}: 0, member: 0,
	} {
		cfg := w.config(p)
		cfg.Token = "secret"
		_, _ = NewClient(cfg).FetchBlockHedged(t.Context(), 1)
		if got := tokens.Swap(0); got != want {
			t.Errorf("%s: %d requests carried the token, want %d", p.Name, got, want)
		}
	}
}

type noCluster struct{}

func (noCluster) ClusterName() string { return "" }

func TestNoCertificatesWithoutACluster(t *testing.T) {
	w := newShortChain(t)
	p := w.peer("a", w.server(0))
	p.Member = true
	cfg := w.config(p)
	cfg.Cluster = noCluster{}
	if f, err := NewClient(cfg).Block(t.Context(), 1); err != nil || f.CTerm != 0 {
		t.Errorf("commit term %d, %v", f.CTerm, err)
	}
}

// The store would refuse a wrong node later, but then the transfer would blame the local disk instead of the peer.
func TestNodesAreVerifiedOnArrival(t *testing.T) {
	w, other := newShortChain(t), fork(t, 1)
	task := &subtreeTask{hash: w.nodes[0].m.Root()}
	for served, want := range map[*chainFixture]error{w: nil, other: errProtocolViolation} {
		root, err := served.nodes[0].m.NodeAt(nil)
		if err != nil {
			t.Fatal(err)
		}
		if _, _, err := (&nodeStream{node: root}).peekBranch(task); !errors.Is(err, want) {
			t.Errorf("start of a subtree: got %v, want %v", err, want)
		}
		c := NewClient(w.config(w.peer("a", withResponse(w.server(0), pathNodes, appendFrame(nil, root)))))
		a := &attempt{ctx: t.Context(), src: c.currentSources()[0]}
		err = newScheduler(c, nil, w.tip().Header.StateRoot).fetchNodes(a, []nodeRef{{hash: task.hash}}, nodeSet{})
		if !errors.Is(err, want) {
			t.Errorf("single node: got %v, want %v", err, want)
		}
	}
}

func TestOfferedCheckpointMatchesItsBlock(t *testing.T) {
	w := newShortChain(t)
	for name, change := range map[string]func(*blockstore.Checkpoint){
		"valid":      func(*blockstore.Checkpoint) {},
		"block hash": func(cp *blockstore.Checkpoint) { cp.Hash[0] ^= 1 },
		"state root": func(cp *blockstore.Checkpoint) { cp.Root[0] ^= 1 },
	} {
		cp, _ := w.nodes[0].store.Checkpoint()
		change(&cp)
		if offered, err := w.server(0).addState(&stateList{}, cp); err != nil || offered != (name == "valid") {
			t.Errorf("%s: offered %t, %v", name, offered, err)
		}
	}
}

func TestBlocksAreLinkedAcrossResponses(t *testing.T) {
	w := newShortChain(t)
	for parent, want := range map[block.Hash]error{w.blocks[1].Hash(): nil, {1}: errProtocolViolation} {
		h := rewritten(t, w, 2, func(b *block.Block, sig *block.Signature) *block.Block {
			header := b.Header
			header.Parent = parent
			return resigned(header, b, sig)
		})
		oneByOne := w.peer("a", http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
			from, _, _ := parseRange(r)
			r.URL.RawQuery = rangeQuery(from, from).Encode()
			h.ServeHTTP(rw, r)
		}))
		var last error
		for _, err := range NewClient(w.config(oneByOne)).Blocks(t.Context(), 1, 2) {
			last = err
		}
		if !errors.Is(last, want) {
			t.Errorf("got %v, want %v", last, want)
		}
	}
}

func TestTipOfAReplacedKeyIsIgnored(t *testing.T) {
	w := newShortChain(t)
	w.add(nil)
	cfg := w.config(w.peer("a", w.server(0)))
	if _, err := NewClient(cfg).OfferAtLeast(t.Context(), 4, 0); !errors.Is(err, ErrNotStoredYet) {
		t.Errorf("before the rotation: %v", err)
	}
	rotation := block.Rotation{Grant: block.Grant{PublicKey: block.KeyOf(otherKey)}, From: 5}
	cfg.Signers = fixedSigners{First: signers.First, Rotations: []block.Rotation{rotation}}
	if _, err := NewClient(cfg).OfferAtLeast(t.Context(), 4, 0); !errors.Is(err, errNoPeer) {
		t.Errorf("after the rotation: %v", err)
	}
}
