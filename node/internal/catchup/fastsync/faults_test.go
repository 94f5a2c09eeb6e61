package fastsync

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	stdsync "sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/klauspost/compress/zstd"
	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/merkle"
)

// tampered wraps h, and lets spoil rewrite the responses to requests under path.
func tampered(h http.Handler, path string,
	spoil func(w http.ResponseWriter, r *http.Request, status int, body []byte),
) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !strings.HasPrefix(r.URL.Path, path) {
			h.ServeHTTP(w, r)
			return
		}
		r.Header.Del("Accept-Encoding")
		rec := httptest.NewRecorder()
		h.ServeHTTP(rec, r)
		if next := rec.Header().Get(headerNext); next != "" {
			w.Header().Set(headerNext, next)
		}
		spoil(w, r, rec.Code, rec.Body.Bytes())
	})
}

// logBuffer collects a log.
type logBuffer struct {
	mu  stdsync.Mutex
	buf bytes.Buffer
}

func (l *logBuffer) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.buf.Write(b)
}

func (l *logBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.buf.String()
}

// stateFaults lists the ways in which a peer can spoil a response that contains state tree nodes.
var stateFaults = map[string]func(w http.ResponseWriter, r *http.Request, status int, body []byte){
	"a bit": func(w http.ResponseWriter, _ *http.Request, _ int, body []byte) {
		body[len(body)/2] ^= 1
		_, _ = w.Write(body)
	},
	"another node": func(w http.ResponseWriter, _ *http.Request, _ int, _ []byte) {
		_, _ = w.Write(appendFrame(nil, []byte{1, 0, 1, 1, 'x', 0, 0}))
	},
	"cut off": func(w http.ResponseWriter, _ *http.Request, _ int, body []byte) { _, _ = w.Write(body[:len(body)-3]) },
	"nothing": func(http.ResponseWriter, *http.Request, int, []byte) {},
	"dies": func(w http.ResponseWriter, _ *http.Request, _ int, body []byte) {
		w.Header().Set("Content-Length", "100000000")
		_, _ = w.Write(body[:len(body)/2])
		panic(http.ErrAbortHandler)
	},
	"huge length": func(w http.ResponseWriter, _ *http.Request, _ int, _ []byte) {
		_, _ = w.Write(append([]byte{0xff, 0xff, 0xff, 0xff}, make([]byte, 1<<16)...))
	},
	"large length": func(w http.ResponseWriter, _ *http.Request, _ int, _ []byte) {
		_, _ = w.Write(binary.BigEndian.AppendUint32(nil, merkle.MaxNodeBytes))
	},
	"without end": func(w http.ResponseWriter, r *http.Request, _ int, _ []byte) {
		for r.Context().Err() == nil {
			if _, err := w.Write(make([]byte, 1<<16)); err != nil {
				return
			}
		}
	},
	"bomb": func(w http.ResponseWriter, _ *http.Request, _ int, _ []byte) {
		w.Header().Set("Content-Encoding", "zstd")
		z, _ := zstd.NewWriter(w)
		for range 1 << 10 {
			if _, err := z.Write(make([]byte, 1<<20)); err != nil {
				return
			}
		}
		_ = z.Close()
	},
	"garbled": func(w http.ResponseWriter, _ *http.Request, _ int, body []byte) {
		w.Header().Set("Content-Encoding", "zstd")
		_, _ = w.Write(body)
	},
	"other encoding": func(w http.ResponseWriter, _ *http.Request, _ int, body []byte) {
		w.Header().Set("Content-Encoding", "br")
		_, _ = w.Write(body)
	},
	"bad hint": func(w http.ResponseWriter, _ *http.Request, _ int, body []byte) {
		w.Header().Set(headerNext, "no position")
		_, _ = w.Write(body)
	},
	"an error": func(w http.ResponseWriter, _ *http.Request, _ int, _ []byte) { w.WriteHeader(http.StatusTeapot) },
	"elsewhere": func(w http.ResponseWriter, r *http.Request, _ int, _ []byte) {
		http.Redirect(w, r, "http://192.0.2.1/", http.StatusFound)
	},
	"silent": func(_ http.ResponseWriter, r *http.Request, _ int, _ []byte) { <-r.Context().Done() },
	"drips": func(w http.ResponseWriter, r *http.Request, _ int, body []byte) {
		for tick := time.NewTicker(50 * time.Millisecond); len(body) > 0; body = body[1:] {
			if _, err := w.Write(body[:1]); err != nil {
				return
			}
			_ = http.NewResponseController(w).Flush()
			select {
			case <-tick.C:
			case <-r.Context().Done():
				return
			}
		}
	},
}

// TestFaultyPeer verifies that a transfer completes from another peer if one peer sends bad responses, and that the
// faulty peer is logged.
func TestFaultyPeer(t *testing.T) {
	w := newChainFixture(t, 1)
	w.add(accounts(1000, 1, 0))
	b := w.add(accounts(1000, 1, 1), 0)
	server := w.smallServer(0)
	for name, spoil := range stateFaults {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := &chainFixture{tb: t, chain: w.chain, blocks: w.blocks, nodes: w.nodes}
			log := &logBuffer{}
			bad := atomic.Int64{}
			quiet := name == "silent" || name == "drips" // these are just outrun by the good peer
			cfg := w.config(w.peer("bad",
				tampered(server, pathState, func(w http.ResponseWriter, r *http.Request, status int, body []byte) {
					bad.Add(1)
					spoil(w, r, status, body)
				})), w.peer("good", delayed(server, func() bool {
				return bad.Load() > 0 && (quiet || strings.Contains(log.String(), `"peer":"bad"`))
			})))
			cfg.StallTimeout = time.Minute // the good peer waits for the bomb, which takes seconds on a busy machine
			cfg.Logger = zerolog.New(log)
			c := w.smallClient(cfg)
			fs := vfs.NewMem()
			s := w.newStore(fs)
			if f := w.mustSync(c, s); f.Block.Hash() != b.Hash() {
				t.Error(f)
			}
			if told := strings.Contains(log.String(), `"peer":"bad"`); !told && !quiet || bad.Load() == 0 {
				t.Errorf("asked %d times: %s", bad.Load(), log)
			}
			if p := c.Progress(); p.Known < 5 {
				t.Errorf("a large state was fetched as one chunk: %+v", p)
			}
			if strings.Contains(log.String(), `"peer":"good"`) {
				t.Errorf("the good one is blamed: %s", log)
			}
			w.checkStore(fs, s, b)
		})
	}
}

// delayed wraps h, and holds back state requests until ready returns true.
func delayed(h http.Handler, ready func() bool) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		for tick := time.NewTicker(time.Millisecond); strings.HasPrefix(r.URL.Path, pathState) && !ready(); {
			select {
			case <-tick.C:
			case <-r.Context().Done():
				return
			}
		}
		h.ServeHTTP(w, r)
	})
}

// TestOnlyFaultyPeers verifies that if every peer is faulty, the transfer fails with an error that names them, and
// installs nothing.
func TestOnlyFaultyPeers(t *testing.T) {
	w := newChainFixture(t, 1)
	w.add(accounts(300, 1, 0), 0)
	server := w.server(0)
	for name, spoil := range stateFaults {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := &chainFixture{tb: t, chain: w.chain, blocks: w.blocks, nodes: w.nodes}
			cfg := w.config(w.peer("bad", tampered(server, pathState, spoil)),
				w.peer("worse", tampered(server, pathState, spoil)))
			cfg.StallTimeout = 700 * time.Millisecond
			c := NewClient(cfg)
			s := w.newStore(vfs.NewMem())
			o, err := c.LatestOffer(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			_, err = install(t.Context(), c, s, o)
			if !errors.Is(err, errNoPeer) || !strings.Contains(err.Error(), "bad: ") ||
				!strings.Contains(err.Error(), "worse: ") {
				t.Error(err)
			}
			if _, ok := s.Checkpoint(); ok || s.Committed().Height > 0 {
				t.Error("something was believed")
			}
		})
	}
}

// TestFaultyOffers verifies that the client accepts only offers that are validly signed and belong to its own chain.
func TestFaultyOffers(t *testing.T) {
	w := newChainFixture(t, 1)
	w.add(accounts(30, 1, 0), 0)
	server := w.server(0)
	offers := func(change func(s *stateList)) http.Handler {
		return tampered(server, pathStates, func(rw http.ResponseWriter, _ *http.Request, _ int, body []byte) {
			s, err := decodeStates(bytes.NewReader(body))
			if err != nil {
				t.Error(err)
			}
			change(&s)
			_, _ = rw.Write(s.encode())
		})
	}
	sign := func(h *signedHeader) {
		h.hash = h.Hash()
		h.sig = block.Sign(otherKey, h.hash)
	}
	raw := func(path string, change func(body []byte) []byte) http.Handler {
		return tampered(server, path, func(w http.ResponseWriter, _ *http.Request, _ int, body []byte) {
			_, _ = w.Write(change(body))
		})
	}
	bad := map[string]http.Handler{
		"other genesis": offers(func(s *stateList) { s.genesis[3] ^= 1 }),
		"other chain":   offers(func(s *stateList) { s.chainID = "best" }),
		"other root":    offers(func(s *stateList) { s.list[0].StateRoot[3] ^= 1 }),
		"other height":  offers(func(s *stateList) { s.list[0].Height += 7 }),
		"other key":     offers(func(s *stateList) { s.list[0].StateRoot[3] ^= 1; sign(&s.list[0]) }),
		"tip of nobody": offers(func(s *stateList) { s.tip.Height += 1000; sign(s.tip) }),
		"no states":     offers(func(s *stateList) { s.list = nil }),
		"nothing":       raw(pathStates, func([]byte) []byte { return nil }),
		"cut off":       raw(pathStates, func(b []byte) []byte { return b[:len(b)-1] }),
		"more":          raw(pathStates, func(b []byte) []byte { return append(b, 0) }),
		"short genesis": raw(pathStates, func([]byte) []byte {
			return appendFrame(appendFrame(nil, []byte(testChain)), []byte("x"))
		}),
		"very much":    raw(pathStates, func([]byte) []byte { return make([]byte, 1<<20) }),
		"many":         offers(func(s *stateList) { s.list = slices.Repeat(s.list, maxStates+1) }),
		"no block":     raw(pathBlocks, func([]byte) []byte { return nil }),
		"another body": raw(pathBlocks, func(b []byte) []byte { b[len(b)-finalTrailerBytes-70] ^= 1; return b }),
		"another block": raw(pathBlocks, func([]byte) []byte {
			head := w.tip().Header
			head.Proposer = "liar"
			return appendFinalBlock(nil, block.Final{Block: block.New(head, nil)})
		}),
		"a long block": raw(pathBlocks, func(b []byte) []byte { return append([]byte{0x7f, 0xff, 0xff, 0xff}, b...) }),
	}
	for name, h := range bad {
		c := NewClient(w.config(w.peer("bad", h)))
		if o, err := c.LatestOffer(t.Context()); !errors.Is(err, errNoPeer) {
			t.Errorf("%s: %+v, %v", name, o, err)
		}
		c = NewClient(w.config(w.peer("bad", h), w.peer("good", server)))
		if o, err := c.LatestOffer(t.Context()); err != nil || o.Final.Block.Hash() != w.tip().Hash() || o.TipHeight != 1 {
			t.Errorf("%s, and a good one: %+v, %v", name, o, err)
		}
	}
}

// TestCertificates verifies that a certificate's term is trusted only if it comes from a member of the same cluster
// (PROTOCOL R3).
func TestCertificates(t *testing.T) {
	w := newChainFixture(t, 2)
	w.add(accounts(30, 1, 0), 0, 1)
	for _, test := range []struct {
		member  bool
		cluster string
		term    uint64
	}{{false, testCluster, 0}, {true, "", 0}, {true, "another", 0}, {true, testCluster, 3}} {
		server := w.server(1)
		a, b := w.peer("a", w.server(0)), w.peer("b", http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
			rw.Header().Set(headerCluster, test.cluster)
			server.ServeHTTP(rw, r)
		}))
		b.Member = test.member
		o, err := NewClient(w.config(a, b)).LatestOffer(t.Context())
		if err != nil || len(o.Peers) != 2 || o.Final.CTerm != test.term {
			t.Errorf("%+v: %+v, %v", test, o, err)
		}
		c := NewClient(w.config(b))
		if f, err := c.Block(t.Context(), 1); err != nil || f.CTerm != test.term ||
			f.Block.Hash() != w.blocks[1].Hash() {
			t.Errorf("%+v: %+v, %v", test, f, err)
		}
		count := 0
		for f, err := range c.MemberBlocks(t.Context(), 1, 1) {
			if err == nil && f.CTerm == test.term {
				count++
			}
		}
		if (count == 1) != (test.term > 0) {
			t.Errorf("%+v: %d blocks of members", test, count)
		}
	}
}

// TestSilentPeer verifies that an urgent fetch is not delayed by an unresponsive peer, by earlier failures, or by a
// peer that lacks the block. A peer that did not respond before the caller's deadline must not be asked first next
// time.
func TestSilentPeer(t *testing.T) {
	w := newChainFixture(t, 2)
	w.add(accounts(30, 1, 0))
	silent := w.peer("a", http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }))
	missing, good := w.peer("b", http.NotFoundHandler()), w.peer("c", w.server(1))
	c := NewClient(w.config(silent, missing, good))
	for _, s := range c.currentSources() {
		s.onFailure(protocolViolation("an earlier fault"), time.Now())
	}
	if f, err := c.FetchBlockHedged(t.Context(), 1); err != nil || f.Block.Hash() != w.blocks[1].Hash() {
		t.Errorf("urgent: %+v, %v", f, err)
	}
	if _, err := NewClient(w.config(missing)).FetchBlockHedged(t.Context(), 1); !errors.Is(err, errNoPeer) ||
		!errors.Is(err, errNotFound) {
		t.Errorf("no peer has the block: %v", err)
	}

	c = NewClient(w.config(silent, good))
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
	defer cancel()
	if _, err := c.Block(ctx, 1); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("the first peer is silent: %v", err)
	}
	if all := c.currentSources(); all[0].backoffRemaining(time.Now()) == 0 || all[1].backoffRemaining(time.Now()) > 0 {
		t.Error("the silent peer is asked first again")
	}
}

// TestPeerReconnects verifies that the client retries on a new connection if a load balancer has routed its first
// connection to a failing server.
func TestPeerReconnects(t *testing.T) {
	w := newChainFixture(t, 1)
	w.add(accounts(30, 1, 0))
	good := w.server(0)
	var first atomic.Value
	c := NewClient(w.config(w.peer("a", http.HandlerFunc(func(out http.ResponseWriter, r *http.Request) {
		if first.CompareAndSwap(nil, r.RemoteAddr); first.Load() == r.RemoteAddr {
			out.WriteHeader(http.StatusBadGateway)
			return
		}
		good.ServeHTTP(out, r)
	}))))
	if _, err := c.Block(t.Context(), 1); err != nil {
		t.Error(err)
	}
}

// TestCancel verifies that a transfer returns as soon as its context is cancelled, even if the peer hangs.
func TestCancel(t *testing.T) {
	w := newChainFixture(t, 1)
	w.add(accounts(300, 1, 0), 0)
	asked := make(chan struct{}, 1000)
	c := NewClient(w.config(w.peer("silent",
		tampered(w.server(0), pathState, func(_ http.ResponseWriter, r *http.Request, _ int, _ []byte) {
			asked <- struct{}{}
			<-r.Context().Done()
		}))))
	o, err := c.LatestOffer(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	go func() {
		<-asked
		cancel()
	}()
	if _, err := install(ctx, c, w.newStore(vfs.NewMem()), o); !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
}

// TestPrunedDuringTransfer verifies that if all peers prune the state during a transfer, the transfer continues with a
// newer state, unless the caller asked for a specific height.
func TestPrunedDuringTransfer(t *testing.T) {
	for _, exact := range []bool{false, true} {
		w := newChainFixture(t, 1)
		w.add(accounts(2000, 1, 0), 0)
		server := w.smallServer(0)
		var asked atomic.Int64
		var once stdsync.Once
		c := w.smallClient(w.config(w.peer("a", http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
			if strings.HasPrefix(r.URL.Path, pathState) && asked.Add(1) >= 2 {
				once.Do(func() { //nolint:contextcheck // uses the test's context
					w.add(accounts(2000, 1, 1), 0)
					for more := true; more; {
						var err error
						if more, err = w.nodes[0].store.PruneState(1, 100); err != nil {
							t.Error(err)
							return
						}
					}
				})
			}
			server.ServeHTTP(rw, r)
		}))))
		fs := vfs.NewMem()
		s := w.newStore(fs)
		o, err := c.LatestOffer(t.Context())
		if exact {
			o, err = c.OfferAt(t.Context(), 1)
		}
		if err != nil {
			t.Fatal(err)
		}
		f, err := install(t.Context(), c, s, o)
		if exact {
			if !errors.Is(err, errSnapshotGone) {
				t.Error(err)
			}
			continue
		}
		if err != nil || f.Block.Header.Height != 2 {
			t.Fatalf("%+v, %v", f, err)
		}
		w.checkStore(fs, s, w.blocks[2])
	}
}
