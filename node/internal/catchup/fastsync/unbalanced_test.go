package fastsync

import (
	"fmt"
	"math"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/baton-ha/baton/blockstore/merkle"
)

// invoices returns n entries of one application map with text keys, and a few entries that put it deep in the tree.
func invoices(n int, seed uint64) []merkle.Change {
	var out []merkle.Change
	for _, key := range []string{"params", "x/a", "x/billing/count"} {
		out = append(out, merkle.Change{Key: []byte(key), Value: []byte{1}})
	}
	rng := rand.New(rand.NewPCG(seed, 1))
	for range n {
		out = append(out, merkle.Change{
			Key: fmt.Appendf(nil, "x/billing/i%016x", rng.Uint64()), Value: make([]byte, 200),
		})
	}
	return out
}

// TestEstimateUnbalancedState compares the estimate with the exact sizes, for states in which all accounts have changed
// but a much larger map has hardly changed.
func TestEstimateUnbalancedState(t *testing.T) {
	w := newChainFixture(t, 1)
	w.add(slices.Concat(accounts(1000, 1, 0), invoices(4000, 0)), 0)
	c := NewClient(w.config(w.peer("a", w.server(0))))
	store := w.newStore(vfs.NewMem())
	w.mustSync(c, store)
	writer, err := store.NewSnapshotWriter(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer writer.Close()
	old := w.nodes[0].m
	for round := uint64(1); round <= 8; round++ {
		b := w.add(slices.Concat(accounts(1000, 1, round), invoices(5, round)), 0)
		var wantMissing, wantAll float64
		err := w.nodes[0].m.Walk(nil, nil, func(pos, enc []byte) bool {
			local, err := old.NodeAt(pos)
			if err != nil {
				t.Fatal(err)
			}
			wantAll += float64(len(enc))
			if !slices.Equal(local, enc) {
				wantMissing += float64(len(enc))
			}
			return true
		})
		if err != nil {
			t.Fatal(err)
		}
		s := newScheduler(c, writer, b.Header.StateRoot)
		missing, all, err := s.estimateDifference(&attempt{ctx: t.Context(), src: c.currentSources()[0]})
		if err != nil {
			t.Fatal(err)
		}
		if math.Abs(all/wantAll-1) > 0.3 || math.Abs(missing/all-wantMissing/wantAll) > 0.06 {
			t.Errorf("round %d: estimated %.0f of %.0f bytes missing, want about %.0f of %.0f",
				round, missing, all, wantMissing, wantAll)
		}
	}
}

// TestTransferUnbalancedState verifies that a map that makes up most of the state is split into tasks that peers can
// serve in parallel, and that the reported progress follows the bytes received.
func TestTransferUnbalancedState(t *testing.T) {
	for name, genesis := range map[string][]merkle.Change{"no local state": nil, "genesis": accounts(10, 1, 1)} {
		t.Run(name, func(t *testing.T) {
			w := newChainFixture(t, 1)
			w.add(genesis, 0)
			server := w.smallServer(0)
			fs := vfs.NewMem()
			store := w.newStore(fs)
			w.mustSync(NewClient(w.config(w.peer("a", server))), store)
			b := w.add(slices.Concat(accounts(300, 1, 0), invoices(4000, 0)), 0)
			var (
				mu         sync.Mutex
				c          *Client
				history    []Progress
				sequential int
			)
			cfg := w.config(w.peer("a", http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
				mu.Lock()
				history = append(history, c.Progress())
				if r.URL.Query().Has("from") && r.URL.Query().Has("pos") {
					sequential++
				}
				mu.Unlock()
				server.ServeHTTP(rw, r)
			})))
			cfg.Streams = 1 // makes the order of the requests deterministic
			c = w.smallClient(cfg)
			w.mustSync(c, store)
			mu.Lock()
			defer mu.Unlock()
			if sequential > 0 {
				t.Errorf("%d of %d requests continued a subtree instead of splitting it", sequential, len(history))
			}
			worst := 0.0
			for _, p := range history {
				worst = max(worst, math.Abs(p.Done-float64(p.Bytes)/float64(c.Progress().Bytes)))
			}
			if worst > 0.15 {
				t.Errorf("progress differed from the fraction of bytes received by up to %.2f", worst)
			}
			w.checkStore(fs, store, b)
		})
	}
}
