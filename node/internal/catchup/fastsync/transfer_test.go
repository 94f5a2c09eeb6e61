package fastsync

import (
	"errors"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/merkle"
	"github.com/baton-ha/baton/blockstore/storetest"
)

// TestTransfer verifies that a new node fetches the latest state from several peers.
func TestTransfer(t *testing.T) {
	for name, n := range map[string]int{"one": 1, "few": 40, "many": 4000} {
		t.Run(name, func(t *testing.T) {
			w := newChainFixture(t, 2)
			w.add(accounts(n/2, 1, 0))
			b := w.add(accounts(n, 1, 0), 0, 1)
			asked := [2]atomic.Int64{}
			count := func(i int) http.Handler {
				s := w.smallServer(i)
				return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					if strings.HasPrefix(r.URL.Path, pathState) {
						asked[i].Add(1)
					}
					s.ServeHTTP(w, r)
				})
			}
			var received atomic.Int64
			cfg := w.config(w.peer("a", count(0)), w.peer("b", count(1)))
			countBytes(cfg, &received)
			c := w.smallClient(cfg)
			fs := vfs.NewMem()
			s := w.newStore(fs)
			f := w.mustSync(c, s)
			p := c.Progress()
			if f.Block.Hash() != b.Hash() || p.Running || p.Done < 0.999 || p.Linked > 0 || p.Bytes == 0 ||
				p.Nodes < w.stateNodes() || p.Height != 2 {
				t.Errorf("%+v", p)
			}
			if got := received.Load(); got <= int64(p.Bytes) || got > int64(p.Bytes)+2000 {
				t.Errorf("%d bytes received, of which %d of state", got, p.Bytes)
			}
			if n > 1000 && (asked[0].Load() == 0 || asked[1].Load() == 0) {
				t.Errorf("requests: %d, %d", asked[0].Load(), asked[1].Load())
			}
			w.checkStore(fs, s, b)
		})
	}
}

// TestTransferEmptyState verifies that an empty state can be transferred and installed.
func TestTransferEmptyState(t *testing.T) {
	w := newChainFixture(t, 1)
	b := w.add(nil, 0)
	fs := vfs.NewMem()
	s := w.newStore(fs)
	w.mustSync(NewClient(w.config(w.peer("a", w.server(0)))), s)
	w.checkStore(fs, s, b)
}

// TestTransferOddKeys transfers a deep, unbalanced tree, which is what non-random keys produce.
func TestTransferOddKeys(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	var changes []merkle.Change
	rng := rand.New(rand.NewPCG(5, 5))
	long := []byte(strings.Repeat("very/long/", 40))
	for i := range fewer(5000) {
		key := slices.Concat(long[:rng.IntN(len(long))+1], []byte{byte(i >> 8), byte(i)})
		changes = append(changes, merkle.Change{Key: key, Value: make([]byte, rng.IntN(2000))})
	}
	changes = append(changes, merkle.Change{Key: []byte("large"), Value: make([]byte, merkle.MaxValueBytes)},
		merkle.Change{Key: []byte("large2"), Value: make([]byte, merkle.MaxValueBytes-1)})
	slices.SortFunc(changes, func(a, b merkle.Change) int { return slices.Compare(a.Key, b.Key) })
	changes = slices.CompactFunc(changes, func(a, b merkle.Change) bool { return slices.Equal(a.Key, b.Key) })
	w := newChainFixture(t, 1)
	b := w.add(changes, 0)
	c := NewClient(w.config(w.peer("a", w.server(0))))
	fs := vfs.NewMem()
	s := w.newStore(fs)
	w.mustSync(c, s)
	// Then the state changes.
	for i := range changes {
		if i%50 == 0 {
			changes[i].Value = []byte{1, 2, byte(i)}
		}
	}
	w.checkStore(fs, s, b)
	b = w.add(changes, 0)
	s = w.newStore(fs)
	w.mustSync(c, s)
	w.checkStore(fs, s, b)
}

// TestTransferLargestNode verifies that a peer is not banned for sending the largest possible node, either as part of a
// whole subtree or as part of a diff.
func TestTransferLargestNode(t *testing.T) {
	w := newChainFixture(t, 1)
	w.add(accounts(100, 1, 0))
	server := w.server(0)
	var subtrees atomic.Int64
	c := NewClient(w.config(w.peer("a", http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Path, pathState) {
			subtrees.Add(1)
		}
		server.ServeHTTP(rw, r)
	}))))
	// The disk has too little room for a second copy of the state, so the second transfer must fetch a diff.
	fs := diskWithRoom{vfs.NewMem(), (freeSpaceFactor - 1) * merkle.MaxNodeBytes}
	s := w.newStore(fs)
	for round, wantSubtrees := range []bool{true, false} {
		w.add(storetest.LargestNode(t, byte(round)), 0)
		w.mustSync(c, s)
		if n, p := subtrees.Swap(0), c.Progress(); (n > 0) != wantSubtrees || p.Bytes < merkle.MaxValueBytes {
			t.Errorf("round %d: %d bytes, %d requests for whole subtrees", round, p.Bytes, n)
		}
		if slices.ContainsFunc(c.currentSources(), (*source).isBanned) {
			t.Errorf("round %d: the peer was banned", round)
		}
	}
	w.checkStore(fs, s, w.tip())
}

// TestTransferDifference verifies that if the store contains an older state, the amount of data transferred is
// proportional to the size of the change.
func TestTransferDifference(t *testing.T) {
	n := fewer(10_000)
	w := newChainFixture(t, 2)
	w.add(accounts(n, 1, 0), 0, 1)
	fs := vfs.NewMem()
	s := w.newStore(fs)
	c := w.smallClient(w.config(w.peer("a", w.smallServer(0)), w.peer("b", w.smallServer(1))))
	w.mustSync(c, s)
	all := c.Progress()
	last := uint64(0)
	for round, part := range []int{1, n / 1000, n / 200} {
		changes := accounts(part, 1, uint64(round)+1)
		changes = append(changes, accounts(part/2, uint64(round)+50, 0)...) // new accounts
		b := w.add(changes, 0, 1)
		w.mustSync(c, s)
		p := c.Progress()
		if p.Bytes <= last {
			t.Errorf("%d of %d changed: %d bytes, with fewer changes %d", part, n, p.Bytes, last)
		}
		last = p.Bytes
		// Each change transfers a leaf and the branches above it. The lower branches are rarely shared between changes.
		if most := uint64(len(changes)*1700 + 5000); p.Bytes > most || p.Bytes > all.Bytes {
			t.Errorf("%d of %d changed: %d bytes of %d, at most %d should be", part, n, p.Bytes, all.Bytes, most)
		}
		if p.Linked == 0 {
			t.Errorf("%+v", p)
		}
		t.Logf("%d changed: %d nodes, %d of %d bytes", len(changes), p.Nodes, p.Bytes, all.Bytes)
		if cp, ok := s.Checkpoint(); !ok || cp.Root != b.Header.StateRoot {
			t.Fatal(cp)
		}
	}
	w.checkStore(fs, s, w.tip())
}

// TestTransferDifferenceAtTheTop verifies that unchanged subtrees are not transferred again when a key with a new
// prefix restructures the top of the tree.
func TestTransferDifferenceAtTheTop(t *testing.T) {
	w := newChainFixture(t, 1)
	w.add(accounts(5000, 1, 0), 0)
	fs := vfs.NewMem()
	s := w.newStore(fs)
	c := w.smallClient(w.config(w.peer("a", w.smallServer(0))))
	w.mustSync(c, s)
	all := c.Progress().Bytes
	w.add([]merkle.Change{{Key: []byte("another"), Value: []byte("1")}, {Key: []byte{'a' ^ 0x80}, Value: []byte("1")}},
		0)
	w.mustSync(c, s)
	if p := c.Progress(); p.Bytes > all/100 {
		t.Errorf("%+v, all is %d", p, all)
	}
	w.checkStore(fs, s, w.tip())
}

// changesDisk reports whether a crash can undo an operation.
func changesDisk(op errorfs.Op) bool {
	switch op.Kind {
	case errorfs.OpCreate, errorfs.OpLink, errorfs.OpRename, errorfs.OpReuseForWrite, errorfs.OpFileWrite,
		errorfs.OpFileWriteAt, errorfs.OpFileSync, errorfs.OpFileSyncData, errorfs.OpFileSyncTo, errorfs.OpFileClose:
		return true
	default:
		return false
	}
}

// TestTransferSurvivesCrashes simulates power failures at various points of a transfer. The store must always contain
// either the old chain or the new one, and the next transfer must succeed.
func TestTransferSurvivesCrashes(t *testing.T) {
	n := fewer(5000)
	w := newChainFixture(t, 1)
	b := w.add(accounts(n, 1, 0), 0)
	server := w.smallServer(0)
	clean := func() (*Client, *atomic.Int64) {
		var got atomic.Int64
		cfg := w.config(w.peer("a", server))
		countBytes(cfg, &got)
		return w.smallClient(cfg), &got
	}
	c, got := clean()
	var total atomic.Int64
	count := errorfs.InjectorFunc(func(op errorfs.Op) error {
		if changesDisk(op) {
			total.Add(1)
		}
		return nil
	})
	w.mustSync(c, w.newStore(errorfs.Wrap(vfs.NewMem(), count)))
	all := got.Load()
	tries := 7
	if testing.Short() {
		tries = 3
	}
	for try := range tries {
		at := 1 + total.Load()*int64(try)/int64(tries-1)
		mem := vfs.NewCrashableMem()
		var ops atomic.Int64
		var crashed *vfs.MemFS
		fs := errorfs.Wrap(mem, errorfs.InjectorFunc(func(op errorfs.Op) error {
			if changesDisk(op) && ops.Add(1) == at {
				crashed = mem.CrashClone(vfs.CrashCloneCfg{
					UnsyncedDataPercent: 100 - try%3*50,
					RNG:                 rand.New(rand.NewPCG(uint64(try), 1)),
				})
			}
			return nil
		}))
		c, _ := clean()
		s := w.newStore(fs)
		w.mustSync(c, s)
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		if crashed == nil {
			continue // this run needed fewer writes
		}
		s = w.newStore(crashed)
		if s.Committed().Height == 1 {
			w.checkStore(crashed, s, b)
			continue
		}
		c, got := clean()
		w.mustSync(c, s)
		if got.Load() > all*11/10 {
			t.Errorf("crash at write %d: %d bytes fetched again, of %d", at, got.Load(), all)
		}
		w.checkStore(crashed, s, b)
	}
}

// TestTransferContinues verifies that after the process is killed, the next transfer fetches only the missing parts.
func TestTransferContinues(t *testing.T) {
	w := newChainFixture(t, 1)
	b := w.add(accounts(fewer(5000), 1, 0), 0)
	server := w.smallServer(0)
	mem := vfs.NewCrashableMem()
	killed := w.newStore(mem)
	var crashed *vfs.MemFS
	var crashAt atomic.Int64 // number of bytes received, or 0 for no crash
	client := func() (*Client, *atomic.Int64) {
		var got atomic.Int64
		cfg := w.config(w.peer("a", http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
			if at := crashAt.Load(); at > 0 && got.Load() >= at {
				crashAt.Store(0)
				// Pebble writes its log from a separate goroutine. Write a synced batch, because otherwise the
				// scheduler would decide how much data the crash loses.
				written := make(chan error, 1)
				killed.Enqueue(blockstore.Batch{}, func(err error) { written <- err })
				if err := <-written; err != nil {
					t.Error(err)
				}
				crashed = mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 100, RNG: rand.New(rand.NewPCG(1, 1))})
			}
			server.ServeHTTP(rw, r)
		})))
		countBytes(cfg, &got)
		cfg.Streams = 1
		return w.smallClient(cfg), &got
	}
	c, got := client()
	w.mustSync(c, w.newStore(vfs.NewMem()))
	all := got.Load()
	crashAt.Store(all * 3 / 4)
	c, _ = client()
	w.mustSync(c, killed)
	if crashed == nil {
		t.Fatal("no crash")
	}
	c, got = client()
	s := w.newStore(crashed)
	w.mustSync(c, s)
	if got.Load() > all/2 {
		t.Errorf("%d of %d bytes were fetched again", got.Load(), all)
	}
	w.checkStore(crashed, s, b)
}

// TestTransferContinuesWithASmallerState resumes an interrupted transfer with a state that has only a single entry
// where the first transfer stored whole subtrees.
func TestTransferContinuesWithASmallerState(t *testing.T) {
	w := newChainFixture(t, 1)
	all := accounts(1000, 1, 0)
	w.add(all, 0)
	fs := vfs.NewMem()
	s := w.newStore(fs)
	c := w.smallClient(w.config(w.peer("a", w.smallServer(0))))
	w.downloadWithoutInstall(c, s)
	for i := range all {
		all[i].Delete = true
	}
	b := w.add(all[1:], 0)
	w.mustSync(c, s)
	w.checkStore(fs, s, b)
}

// TestTransferContinuesWithADifference resumes interrupted transfers with newer states on a store that already has a
// state. Each diff then links to subtrees of the earlier transfers as well as to the checkpoint, and the install must
// keep exactly the subtrees that the state uses.
func TestTransferContinuesWithADifference(t *testing.T) {
	// Each case lists how many accounts change before each transfer. Only the first and last transfers are installed.
	for name, rounds := range map[string][]int{
		"after whole subtrees": {1, 2000, 0},
		"after a large diff":   {2000, 60, 1},
		"after several diffs":  {2000, 60, 5, 30, 1},
		"with whole subtrees":  {2000, 2000, 2000},
	} {
		t.Run(name, func(t *testing.T) {
			w := newChainFixture(t, 1)
			fs := vfs.NewMem()
			s := w.newStore(fs)
			c := w.smallClient(w.config(w.peer("a", w.smallServer(0))))
			// A whole subtree brings a second copy of this entry, which the install must delete.
			w.add([]merkle.Change{{Key: []byte("Unchanged"), Value: make([]byte, 200)}})
			for round, changed := range rounds {
				counter := merkle.Change{Key: []byte("round"), Value: []byte{byte(round)}}
				w.add(append(accounts(changed, 1, uint64(round)), counter), 0)
				if round == 0 || round == len(rounds)-1 {
					w.mustSync(c, s)
				} else {
					w.downloadWithoutInstall(c, s)
				}
			}
			w.checkStore(fs, s, w.tip())
		})
	}
}

// TestTransferOnABadDisk verifies that a local disk error aborts the transfer and is not blamed on a peer.
func TestTransferOnABadDisk(t *testing.T) {
	w := newChainFixture(t, 1)
	w.add(accounts(2000, 1, 0), 0)
	var bad atomic.Bool
	broken := errors.New("broken disk")
	fs := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if bad.Load() && changesDisk(op) {
			return broken
		}
		return nil
	}))
	log := &logBuffer{}
	s, err := blockstore.Open(blockstore.Options{
		Dir: storetest.Dir, FS: fs, Logger: zerolog.Nop(), CacheBytes: 4 << 20,
		MirrorBytes: 128 << 10,
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Close() })
	storetest.Write(t, s, blockstore.Batch{Append: w.blocks[:1]})
	cfg := w.config(w.peer("a", w.server(0)))
	cfg.Logger = zerolog.New(log)
	c := NewClient(cfg)
	o, err := c.LatestOffer(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	bad.Store(true)
	if _, err := install(t.Context(), c, s, o); !errors.Is(err, blockstore.ErrFailed) {
		t.Error(err)
	}
	if log.String() != "" {
		t.Error(log)
	}
}

// TestTransferIsBounded verifies that the number of queued tasks does not grow with the size of the state.
func TestTransferIsBounded(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	peak, many := map[int]int{}, fewer(30_000)
	for _, n := range []int{2000, many} {
		w := newChainFixture(t, 1)
		w.add(accounts(n, 1, 0), 0)
		c := w.smallClient(w.config(w.peer("a", w.smallServer(0))))
		fs := vfs.NewMem()
		s := w.newStore(fs)
		w.mustSync(c, s)
		peak[n] = c.peak
		w.checkStore(fs, s, w.tip())
	}
	t.Log(peak)
	if most := 16 * maxStreams; peak[many] > most || peak[many] == 0 {
		t.Errorf("%v chunks were known at a time, want at most %d", peak, most)
	}
}

// countBytes adds the size of every response body from the peers in cfg to bytes.
func countBytes(cfg ClientConfig, bytes *atomic.Int64) {
	for _, p := range cfg.Peers.Peers() {
		p.Client.Transport = countingTransport{p.Client.Transport, bytes}
	}
}

type countingTransport struct {
	next  http.RoundTripper
	bytes *atomic.Int64
}

func (c countingTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	resp, err := c.next.RoundTrip(r)
	if err == nil {
		c.bytes.Add(resp.ContentLength)
	}
	return resp, err
}
