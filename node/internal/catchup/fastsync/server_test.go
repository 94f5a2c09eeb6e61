package fastsync

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/merkle"
	"github.com/baton-ha/baton/blockstore/storetest"
	"github.com/baton-ha/baton/node/internal/transport/fairshare"
	"github.com/baton-ha/baton/node/internal/transport/peer"
)

func get(t *testing.T, h http.Handler, method, path, body string, head ...string) *httptest.ResponseRecorder {
	t.Helper()
	r := httptest.NewRequestWithContext(t.Context(), method, path, strings.NewReader(body))
	for i := 0; i < len(head); i += 2 {
		r.Header.Set(head[i], head[i+1])
	}
	rec := httptest.NewRecorder()
	h.ServeHTTP(rec, r)
	return rec
}

// TestChunksAreImmutable verifies that a state chunk never changes, and that HTTP caches can revalidate it with an
// ETag.
func TestChunksAreImmutable(t *testing.T) {
	w := newChainFixture(t, 1)
	b := w.add(accounts(100, 1, 0), 0)
	s := w.server(0)
	path := fmt.Sprintf("%s%s?root=%s&pos=", pathState, b.Header.StateRoot, b.Header.StateRoot)
	first := get(t, s, http.MethodGet, path, "")
	tag := first.Header().Get("Etag")
	if first.Code != 200 || tag == "" || !strings.Contains(first.Header().Get("Cache-Control"), "immutable") {
		t.Fatalf("%d %v", first.Code, first.Header())
	}
	if again := get(t, s, http.MethodGet, path, "", "If-None-Match", tag); again.Code != http.StatusNotModified ||
		again.Body.Len() > 0 {
		t.Errorf("%d, %d bytes", again.Code, again.Body.Len())
	}
	// The same chunk is still served after a newer state has been stored.
	w.add([]merkle.Change{{Key: accounts(100, 1, 0)[0].Key, Value: []byte("new")}}, 0)
	if again := get(t, s, http.MethodGet, path, ""); !bytes.Equal(again.Body.Bytes(), first.Body.Bytes()) ||
		again.Header().Get("Etag") != tag {
		t.Error("the chunk has changed")
	}
	// An unknown root is accepted, because it is only a hint.
	kid, err := merkle.ReadNode(first.Body.Bytes()[4:4+int(first.Body.Bytes()[2])<<8+int(first.Body.Bytes()[3])], 0)
	if err != nil {
		t.Fatal(err)
	}
	k := kid.Children[1]
	path = fmt.Sprintf("%s%s?pos=%s&root=%s", pathState, block.Hash(k.Hash), position(kid.Below(nil, k)), block.Hash{1})
	if again := get(t, s, http.MethodGet, path, ""); again.Code != 200 {
		t.Errorf("by hash and position: %d %s", again.Code, again.Body)
	}
}

// Invalid requests get an error status.
func TestBadRequests(t *testing.T) {
	w := newChainFixture(t, 1)
	b := w.add(accounts(100, 1, 0), 0)
	s := w.server(0)
	root := b.Header.StateRoot.String()
	for _, c := range []struct {
		method, path, body string
		want               int
	}{
		{"GET", "/", "", 404},
		{"PUT", pathStates, "", 405},
		{"POST", pathStates, "5", 405}, // only for members
		{"DELETE", pathState + root, "", 405},
		{"GET", pathStates + "?at=x", "", 400},
		{"GET", pathState + "xyz?root=" + root, "", 400},
		{"GET", pathState + root, "", 400},
		{"GET", pathState + root + "?root=" + root + "&pos=xyz", "", 400},
		{"GET", pathState + root + "?root=" + root + "&from=" + strings.Repeat("1", 1025), "", 400},
		{"GET", pathState + root + "?root=" + root + "&pos=1", "", 404},
		{"GET", pathState + strings.Repeat("11", 32) + "?root=" + root, "", 404},
		{"POST", pathNodes + "?root=1", "\n", 400},
		{"POST", pathNodes + "?root=" + strings.Repeat("11", 32), "\n", 404},
		{"POST", pathNodes + "?root=" + root, "z\n", 400},
		{"POST", pathNodes + "?root=" + root, strings.Repeat("1\n", maxPositions+1), 400},
		{"POST", pathNodes + "?root=" + root, strings.Repeat("1", maxPositionsBytes+1), 400},
		{"GET", pathBlocks, "", 400},
		{"GET", pathBlocks + "?from=0&to=1", "", 400},
		{"GET", pathBlocks + "?from=2&to=1", "", 400},
		{"GET", pathBlocks + "?from=2&to=99999999999999", "", 404},
		{"GET", pathBlocks + "?from=-1&to=1", "", 400},
		{"GET", pathHeaders + "?from=2&to=3", "", 404},
		{"GET", pathBlocks + "?from=1&to=18446744073709551615", "", 200},
		{"GET", pathHeaders + "?from=1&to=18446744073709551615", "", 200},
		{"POST", pathNodes + "?root=" + root, "\n", 200},
	} {
		if got := get(t, s, c.method, c.path, c.body); got.Code != c.want {
			t.Errorf("%s %s: %d %s, want %d", c.method, c.path, got.Code, got.Body, c.want)
		}
	}
	ofMember := httptest.NewRecorder()
	s.http.Handler.ServeHTTP(ofMember, httptest.NewRequestWithContext(t.Context(), http.MethodPost, pathStates,
		strings.NewReader("x")))
	if ofMember.Code != http.StatusBadRequest {
		t.Errorf("a member's request for a state without a height: %d %s", ofMember.Code, ofMember.Body)
	}
}

// TestBusy verifies that requests beyond the concurrency limit receive 503.
func TestBusy(t *testing.T) {
	w := newChainFixture(t, 1)
	w.add(accounts(100, 1, 0), 0)
	s := NewServer(ServerConfig{
		Store: w.nodes[0].store, ChainID: testChain, MaxRequests: 1, Rate: 1,
		Logger: zerolog.Nop(),
	})
	//nolint:errcheck // nothing is open
	defer s.Close()
	// Occupy the only slot from the client address that httptest uses.
	taken := s.others.Acquire(fairshare.ParseClient("192.0.2.1:1234"), 1, func() { t.Error("one of two equals gave way") })
	got := get(t, s, http.MethodGet, pathStates, "")
	if got.Code != http.StatusServiceUnavailable || got.Header().Get("Retry-After") == "" {
		t.Errorf("%d %v", got.Code, got.Header())
	}
	taken.Release()
	// Cancel the request before the block is read, and then while the response is held up by the rate limit of one byte
	// per second.
	for _, after := range []time.Duration{0, time.Millisecond} {
		ctx, cancel := context.WithTimeout(t.Context(), after)
		rec := httptest.NewRecorder()
		s.ServeHTTP(rec, httptest.NewRequestWithContext(ctx, http.MethodGet, pathBlocks+"?from=1&to=1", nil))
		cancel()
		if s.others.Used() != 0 || rec.Body.Len() > 0 {
			t.Errorf("a request that ended after %v keeps its place, or was answered: %q", after, rec.Body)
		}
	}
}

// TestMembersHaveOwnLimit verifies that requests from other clients do not count against the members' concurrency
// limit.
func TestMembersHaveOwnLimit(t *testing.T) {
	w := newChainFixture(t, 1)
	w.add(accounts(100, 1, 0), 0)
	s := NewServer(ServerConfig{Store: w.nodes[0].store, ChainID: testChain, MaxRequests: 2, Logger: zerolog.Nop()})
	defer s.Close() //nolint:errcheck // nothing is open
	evicted := 0
	for range 5 {
		s.others.Acquire(fairshare.ParseClient("10.0.0.1"), 1, func() { evicted++ })
	}
	if got := get(t, s.http.Handler, http.MethodGet, pathStates, ""); got.Code != http.StatusOK || evicted != 0 {
		t.Errorf("a member is answered %d, and %d others gave way", got.Code, evicted)
	}
	if got := get(t, s, http.MethodGet, pathStates, ""); got.Code != http.StatusOK || evicted != 1 {
		t.Errorf("another one that had no place is answered %d, and %d gave way", got.Code, evicted)
	}
}

func TestRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRateLimiter(10 * minBurst)
		started := time.Now()
		for range 100 {
			if err := r.wait(t.Context(), minBurst); err != nil {
				t.Fatal(err)
			}
		}
		if took := time.Since(started).Round(time.Millisecond); took != 10*time.Second {
			t.Errorf("100 parts at 10 a second took %v", took)
		}
		r.set(0)
		started = time.Now()
		if err := r.wait(t.Context(), 1<<40); err != nil || time.Since(started) > 0 {
			t.Errorf("without a limit it took %v (%v)", time.Since(started), err)
		}
		r.set(1)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if r.wait(ctx, 100) == nil {
			t.Error("100 bytes were sent within a second at 1 byte a second")
		}
	})
}

// TestRateChangesWhileWaiting verifies that a new rate also applies to writes that are already waiting.
func TestRateChangesWhileWaiting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRateLimiter(1)
		started := time.Now()
		var parts sync.WaitGroup
		for range 10 {
			parts.Go(func() {
				if err := r.wait(t.Context(), minBurst); err != nil {
					t.Error(err)
				}
			})
		}
		synctest.Wait()
		r.set(minBurst)
		parts.Wait()
		if took := time.Since(started).Round(time.Millisecond); took != 10*time.Second {
			t.Errorf("10 parts at one a second took %v", took)
		}
	})
}

// TestRepairsAreNotLimited verifies that repair requests bypass both the concurrency limit and the rate limit, and that
// only members may send them.
func TestRepairsAreNotLimited(t *testing.T) {
	w := newChainFixture(t, 1)
	w.add(accounts(10, 1, 0))
	s := NewServer(ServerConfig{
		Store: w.nodes[0].store, ChainID: testChain, MaxRequests: 1, Rate: 1,
		Logger: zerolog.Nop(),
	})
	defer s.Close() //nolint:errcheck // nothing is open
	defer s.members.Acquire("", 1, func() {}).Release()
	if got := get(t, s.http.Handler, http.MethodGet, pathBlocks+"?from=1&to=1",
		""); got.Code != http.StatusServiceUnavailable {
		t.Errorf("all places are taken, and a member is answered %d", got.Code)
	}
	if got := get(t, s.http.Handler, http.MethodGet, pathRepair+"?from=1&to=1", ""); got.Code != http.StatusOK ||
		got.Body.Len() == 0 {
		t.Errorf("a repair is answered %d with %d bytes", got.Code, got.Body.Len())
	}
	if got := get(t, s, http.MethodGet, pathRepair+"?from=1&to=1", ""); got.Code != http.StatusNotFound {
		t.Errorf("a client that is no member is answered %d", got.Code)
	}
}

// TestPruneLock verifies that pruning is suspended while a client fetches a state, subject to an idle timeout and a
// maximum duration.
func TestPruneLock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var held atomic.Int64
		h := &pruneLock{idle: time.Minute, max: 10 * time.Minute, chain: heldChain{held: &held}}
		after := func(d time.Duration, want int64) {
			t.Helper()
			time.Sleep(d)
			synctest.Wait()
			if held.Load() != want {
				t.Errorf("%d holds, want %d", held.Load(), want)
			}
		}
		h.renew(time.Now())
		after(30*time.Second, 1)
		h.renew(time.Now())
		after(50*time.Second, 1)
		after(11*time.Second, 0) // a minute after the last request
		for range 19 {
			h.renew(time.Now())
			after(30*time.Second, 1)
		}
		h.renew(time.Now())
		after(31*time.Second, 0) // ten minutes after the first request
		h.renew(time.Now())
		after(0, 0)
		after(time.Minute, 0)
		h.renew(time.Now())
		after(time.Second, 1)
		h.close()
		after(0, 0)
		h.renew(time.Now())
		after(time.Second, 0)
	})
}

// TestServerLocksPruning verifies that the first request for state tree nodes suspends pruning.
func TestServerLocksPruning(t *testing.T) {
	w := newChainFixture(t, 1)
	b := w.add(accounts(100, 1, 0), 0)
	var held atomic.Int64
	s := NewServer(ServerConfig{
		Store: w.nodes[0].store, ChainID: testChain, Logger: zerolog.Nop(),
		Chain: heldChain{w.nodes[0].store, &held},
	})
	get(t, s, http.MethodGet, pathStates, "")
	get(t, s, http.MethodGet, pathBlocks+"?from=1&to=1", "")
	if held.Load() != 0 {
		t.Error("held for nothing")
	}
	get(t, s, http.MethodGet, fmt.Sprintf("%s%s?root=%s", pathState, b.Header.StateRoot, b.Header.StateRoot), "")
	if held.Load() != 1 {
		t.Error("not held")
	}
	if err := s.Close(); err != nil || held.Load() != 0 {
		t.Error("still held", err)
	}
}

// TestCorruptionIsNotServed verifies that corrupt data is reported to the repairer instead of being served.
func TestCorruptionIsNotServed(t *testing.T) {
	w := newChainFixture(t, 0)
	fs := vfs.NewMem()
	h := &nodeStore{store: w.newStore(fs)}
	h.m = merkle.Empty(h.store)
	w.nodes = append(w.nodes, h)
	b := w.add(accounts(1000, 1, 0), 0)
	if err := h.store.Close(); err != nil {
		t.Fatal(err)
	}
	storetest.Edit(t, fs, storetest.Dir, func(db *pebble.DB) error {
		it, err := db.NewIter(&pebble.IterOptions{LowerBound: []byte("n"), UpperBound: []byte("o")})
		if err != nil {
			return err
		}
		for more := it.First(); more && err == nil; more = it.Next() {
			v := bytes.Clone(it.Value())
			if v[len(v)-3] ^= 1; len(v) > 300 { // leave the upper levels intact, so that the rest stays reachable
				continue
			}
			err = db.Set(bytes.Clone(it.Key()), v, pebble.Sync)
		}
		return errors.Join(err, it.Close())
	})
	h.store = storetest.Open(t, fs)
	var told atomic.Int64
	s := NewServer(ServerConfig{
		Store: h.store, ChainID: testChain, Genesis: w.blocks[0].Hash(), Logger: zerolog.Nop(),
		Repairer: corruptionCounter{&told},
	})
	defer s.Close() //nolint:errcheck // nothing is open
	got := get(t, s, http.MethodGet, fmt.Sprintf("%s%s?root=%s", pathState, b.Header.StateRoot, b.Header.StateRoot), "")
	if got.Code != http.StatusInternalServerError || told.Load() != 1 {
		t.Errorf("%d, told %d times", got.Code, told.Load())
	}
}

// TestPeerLink verifies that members can transfer state to each other over the peer port.
func TestPeerLink(t *testing.T) {
	w := newChainFixture(t, 1)
	b := w.add(accounts(fewer(20_000), 1, 0), 0)
	server := w.server(0)
	keys := []ed25519.PrivateKey{storetest.Key(11), storetest.Key(12)}
	var links []*peer.Link
	for i, id := range []string{"node1", "node2"} {
		cfg := peer.DefaultConfig()
		cfg.ID, cfg.Listen, cfg.Key = id, "127.0.0.1:0", keys[i]
		if i == 0 {
			cfg.ALPN = map[string]func(net.Conn, string){ALPN: server.ServeConn}
		}
		l, err := peer.New(cfg, peer.NoopHandler{}, zerolog.Nop())
		if err != nil {
			t.Fatal(err)
		}
		links = append(links, l)
	}
	for i, l := range links {
		if err := l.SetPeers([]peer.Peer{{
			ID: fmt.Sprint("node", 2-i), Addr: links[1-i].Addr().String(), PublicKey: public(keys[1-i]),
		}}); err != nil {
			t.Fatal(err)
		}
		l.Start()
	}
	dials := atomic.Int64{}
	client := linkClient(func(ctx context.Context) (net.Conn, error) {
		dials.Add(1)
		return links[1].Dial(ctx, "node1", ALPN)
	})
	c := NewClient(w.config(Peer{Name: "node1", URL: "https://node1", Client: client, Member: true}))
	fs := vfs.NewMem()
	s := w.newStore(fs)
	if f := w.mustSync(c, s); f.CTerm != 3 {
		t.Errorf("%+v", f)
	}
	w.checkStore(fs, s, b)
	if n := dials.Load(); n < 1 || n > 8 {
		t.Errorf("%d connections", n)
	}
	client.CloseIdleConnections()
	// Closing either side must also close the connections on the other side.
	ended := make(chan error, 1)
	go func() { ended <- links[0].Close() }()
	if err := server.Close(); err != nil {
		t.Error(err)
	}
	if err := errors.Join(<-ended, links[1].Close()); err != nil {
		t.Error(err)
	}
}

// TestSlowRequest verifies that a client that never finishes sending its request loses its slot after a timeout.
func TestSlowRequest(t *testing.T) {
	w := newChainFixture(t, 1)
	w.add(accounts(100, 1, 0), 0)
	s := w.server(0)
	s.bodyTimeout = 100 * time.Millisecond
	url := w.peer("a", s).URL
	slow, stop := io.Pipe()
	defer stop.Close() //nolint:errcheck // it cannot fail
	req, err := http.NewRequestWithContext(t.Context(), http.MethodPost,
		url+pathNodes+"?root="+w.tip().Header.StateRoot.String(), slow)
	if err != nil {
		t.Fatal(err)
	}
	started := time.Now()
	resp, err := http.DefaultClient.Do(req)
	if err == nil {
		_ = resp.Body.Close()
		if resp.StatusCode != http.StatusBadRequest {
			t.Errorf("a request without end: %s", resp.Status)
		}
	}
	if took := time.Since(started); took < s.bodyTimeout {
		t.Errorf("it was over after %v (%v)", took, err)
	}
	for s.others.Used() > 0 { // the handler returns shortly after it has responded
		runtime.Gosched()
	}
	if got := get(t, s, http.MethodGet, pathStates, ""); got.Code != http.StatusOK {
		t.Errorf("the next one: %d", got.Code)
	}
}

// heldChain counts the HoldStates calls that have not been released.
type heldChain struct {
	*blockstore.Store
	held *atomic.Int64
}

func (h heldChain) HoldStates() func() {
	h.held.Add(1)
	return func() { h.held.Add(-1) }
}

// corruptionCounter counts reports of state corruption.
type corruptionCounter struct{ *atomic.Int64 }

func (d corruptionCounter) Report(err error) bool {
	_, ok := errors.AsType[*merkle.CorruptionError](err)
	if ok {
		d.Add(1)
	}
	return ok
}

func (heldChain) RequestCheckpoint() error { return nil }
