package fastsync

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"encoding/binary"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/merkle"
	"github.com/baton-ha/baton/blockstore/storetest"
)

var processor, otherKey = storetest.Key(1), storetest.Key(2)

var signers = block.Signers{First: block.KeyOf(processor)}

func public(k ed25519.PrivateKey) ed25519.PublicKey { return k.Public().(ed25519.PublicKey) }

// chainFixture is a test chain, together with the stores of the nodes that hold it.
type chainFixture struct {
	tb       testing.TB
	chain    string
	blocks   []*block.Block
	emit     []block.Event // the events of each block that add appends
	extraTxs []*block.Tx   // added to each block that add appends
	nodes    []*nodeStore
}

type nodeStore struct {
	store *blockstore.Store
	m     *merkle.Map
}

const (
	testChain   = "test"
	testCluster = "0102"
)

func newChainFixture(tb testing.TB, nodes int) *chainFixture {
	tb.Helper()
	w := &chainFixture{tb: tb, chain: testChain}
	w.blocks = []*block.Block{block.New(block.Header{
		ChainID: testChain, ChainVersion: "1",
		StateRoot: merkle.EmptyRoot(),
	}, nil)}
	for range nodes {
		h := &nodeStore{store: storetest.Open(tb, vfs.NewMem())}
		h.m = merkle.Empty(h.store)
		storetest.Write(tb, h.store, blockstore.Batch{Append: w.blocks})
		w.nodes = append(w.nodes, h)
	}
	return w
}

func (w *chainFixture) tip() *block.Block { return w.blocks[len(w.blocks)-1] }

// add appends a final block with the given state changes on every node. The nodes listed in save also checkpoint the
// new state.
func (w *chainFixture) add(changes []merkle.Change, save ...int) *block.Block {
	w.tb.Helper()
	head := w.tip().Header
	head.Genesis = w.blocks[0].Hash()
	head.Parent, head.Height, head.TimeMs, head.Proposer = w.tip().Hash(), head.Height+1, head.TimeMs+1, "node1"
	for _, n := range w.nodes {
		m, err := n.m.Update(changes)
		if err != nil {
			w.tb.Fatal(err)
		}
		n.m = m.Freeze()
		head.StateRoot = n.m.Root()
	}
	var events *block.Events
	if w.emit != nil {
		events = &block.Events{Height: head.Height, Previous: head.EventsHash, List: w.emit}
		head.EventsHeight, head.EventsHash = head.Height, events.Hash()
	}
	txs := []*block.Tx{block.SignTx(otherKey, binary.BigEndian.AppendUint64(nil, uint64(head.Height)))}
	b := block.New(head, append(txs, w.extraTxs...))
	w.blocks = append(w.blocks, b)
	for _, n := range w.nodes {
		storetest.Write(w.tb, n.store, blockstore.Batch{
			Append: []*block.Block{b}, Commit: &blockstore.Commit{
				Height: head.Height, Hash: b.Hash(), CTerm: 3,
				From: head.Height,
			},
			Results: []block.Result{{Height: head.Height, Events: events}},
			Signed: []blockstore.Signed{{
				Height: head.Height, Hash: b.Hash(),
				Signature: block.Sign(processor, b.Hash()),
			}},
		})
	}
	for _, i := range save {
		n := w.nodes[i]
		if _, err := n.store.SaveState(w.tb.Context(), n.m, head.Height, b.Hash()); err != nil {
			w.tb.Fatal(err)
		}
	}
	return b
}

// stateNodes returns the number of tree nodes in the latest state.
func (w *chainFixture) stateNodes() (count uint64) {
	w.tb.Helper()
	err := w.nodes[0].m.Walk(nil, nil, func(_, _ []byte) bool {
		count++
		return true
	})
	if err != nil {
		w.tb.Fatal(err)
	}
	return count
}

// fewer scales down the size of a large state: it returns n/3 with -short, and n otherwise.
func fewer(n int) int {
	if testing.Short() {
		return n / 3
	}
	return n
}

// accounts returns n state entries that are about the size of real accounts. The keys depend only on seed, and the
// values on both seed and round.
func accounts(n int, seed, round uint64) []merkle.Change {
	keys, values := rand.New(rand.NewPCG(seed, 1)), rand.New(rand.NewPCG(seed, round+2))
	out := make([]merkle.Change, n)
	for i := range out {
		key, value := make([]byte, 33), make([]byte, 30)
		key[0] = 'a'
		for at := 1; at < 33; at += 8 {
			binary.BigEndian.PutUint64(key[at:], keys.Uint64())
		}
		for at := range value {
			value[at] = byte(values.Uint32())
		}
		out[i] = merkle.Change{Key: key, Value: value}
	}
	return out
}

// smallChunk replaces chunkBytes, so that a small state is handled like a large one.
const smallChunk = 16 << 10

func (w *chainFixture) smallServer(i int) *Server {
	s := w.server(i)
	s.maxResponse = smallChunk
	return s
}

func (w *chainFixture) smallClient(cfg ClientConfig) *Client {
	c := NewClient(cfg)
	c.chunk = smallChunk
	return c
}

func (w *chainFixture) server(i int) *Server {
	s := NewServer(ServerConfig{
		Store: w.nodes[i].store, ChainID: testChain, Genesis: w.blocks[0].Hash(),
		Cluster: inTestCluster{}, Logger: zerolog.Nop(),
	})
	w.tb.Cleanup(func() {
		if err := s.Close(); err != nil {
			w.tb.Error(err)
		}
	})
	return s
}

// peer serves a handler over HTTP.
func (w *chainFixture) peer(name string, h http.Handler) Peer {
	s := httptest.NewServer(h)
	w.tb.Cleanup(s.Close)
	return Peer{Name: name, URL: s.URL, Client: s.Client()}
}

func (w *chainFixture) config(peers ...Peer) ClientConfig {
	return ClientConfig{
		ChainID: testChain, Genesis: w.blocks[0].Hash(), Cluster: inTestCluster{}, Signers: fixedSigners(signers),
		Peers:        FixedPeers(peers),
		StallTimeout: 5 * time.Second, Logger: zerolog.Nop(),
	}
}

// newStore returns a store that has only the genesis block.
func (w *chainFixture) newStore(fs vfs.FS) *blockstore.Store {
	s := storetest.Open(w.tb, fs)
	if _, hash := s.Tip(); hash.IsZero() {
		storetest.Write(w.tb, s, blockstore.Batch{Append: w.blocks[:1]})
	}
	return s
}

// install transfers and installs the state of an offer.
func install(ctx context.Context, c *Client, s *blockstore.Store, o Offer) (block.Final, error) {
	t, snapshot, err := c.Transfer(ctx, s, o)
	if err != nil {
		return block.Final{}, err
	}
	defer t.Close()
	done := make(chan error, 1)
	s.Enqueue(blockstore.Batch{Install: snapshot}, func(err error) { done <- err })
	return snapshot.Final, <-done
}

func (w *chainFixture) mustSync(c *Client, s *blockstore.Store) block.Final {
	w.tb.Helper()
	for _, peer := range c.currentSources() { // a transfer can end while its peer is paused, and an offer skips those
		if !peer.isBanned() {
			time.Sleep(peer.backoffRemaining(time.Now()))
		}
	}
	o, err := c.LatestOffer(w.tb.Context())
	if err != nil {
		w.tb.Fatal(err)
	}
	f, err := install(w.tb.Context(), c, s, o)
	if err != nil {
		w.tb.Fatal(err)
	}
	return f
}

// downloadWithoutInstall leaves the latest state in the store, like a node that is killed just before the install.
func (w *chainFixture) downloadWithoutInstall(c *Client, s *blockstore.Store) {
	w.tb.Helper()
	o, err := c.LatestOffer(w.tb.Context())
	if err != nil {
		w.tb.Fatal(err)
	}
	writer, _, err := c.Transfer(w.tb.Context(), s, o)
	if err != nil {
		w.tb.Fatal(err)
	}
	writer.Close()
}

// checkStore verifies that a store has exactly the state of a block.
func (w *chainFixture) checkStore(fs vfs.FS, s *blockstore.Store, b *block.Block) {
	w.tb.Helper()
	cp, ok := s.Checkpoint()
	if !ok || cp.Height != b.Header.Height || cp.Root != b.Header.StateRoot || s.Committed().Hash != b.Hash() {
		w.tb.Fatalf("checkpoint %+v, want that of %d", cp, b.Header.Height)
	}
	if err := s.Close(); err != nil {
		w.tb.Fatal(err)
	}
	rep, err := blockstore.VerifyDir(fs, storetest.Dir, &signers, w.blocks[0].Hash(), nil)
	if err != nil {
		w.tb.Fatal(err)
	}
	for _, p := range rep.Problems {
		w.tb.Error(p)
	}
}

// rewritten serves the fixture's blocks, but applies change to the block at the given height.
func rewritten(
	t *testing.T, w *chainFixture, at block.Height, change func(b *block.Block, sig *block.Signature) *block.Block,
) http.Handler {
	t.Helper()
	return rewrittenFinal(t, w, at, func(f *block.Final) { f.Block = change(f.Block, &f.Signature) })
}

// rewrittenFinal is like rewritten, but can also change the block's events.
func rewrittenFinal(t *testing.T, w *chainFixture, at block.Height, change func(*block.Final)) http.Handler {
	t.Helper()
	return tampered(w.server(0), pathBlocks, func(rw http.ResponseWriter, r *http.Request, status int, body []byte) {
		var out []byte
		for f := newFrameReader(bytes.NewReader(body)); status == http.StatusOK; {
			frame, err := f.next(block.MaxBlockBytes)
			if err != nil {
				break
			}
			final, err := decodeFinalBlock(frame, r.URL.Query().Has("events"))
			if err != nil {
				t.Error(err)
				return
			}
			if final.Block.Header.Height == at {
				change(&final)
			}
			out = appendFinalBlock(out, final)
		}
		rw.WriteHeader(status)
		_, _ = rw.Write(out)
	})
}

type inTestCluster struct{}

func (inTestCluster) ClusterName() string { return testCluster }

// fixedSigners is a SignerList that never changes.
type fixedSigners block.Signers

func (f fixedSigners) Signers() block.Signers { return block.Signers(f) }
