package fastsync

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/baton-ha/baton/blockstore/merkle"
)

// TestTransferChoosesTheCheaperMethod verifies that a node fetches whole subtrees if its own state differs
// substantially from the new state, and fetches only the differences otherwise.
func TestTransferChoosesTheCheaperMethod(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	const n, plenty = 6000, 1 << 30
	var smallMaps []merkle.Change // occupy most of the top of the tree, but few of its bytes
	for i := range 200 {
		smallMaps = append(smallMaps, merkle.Change{Key: fmt.Appendf(nil, "%c/%d", 'b'+i%20, i), Value: []byte("old")})
	}
	changedMaps := slices.Clone(smallMaps)
	for i := range changedMaps {
		changedMaps[i].Value = []byte("new")
	}
	for name, test := range map[string]struct {
		local, missed []merkle.Change
		free          uint64
		whole         bool
	}{
		"genesis":                 {accounts(100, 1, 0), accounts(n, 2, 0), plenty, true},
		"a sixth is new":          {accounts(n/6*5, 1, 0), accounts(n/6, 2, 0), plenty, true},
		"the disk is nearly full": {accounts(n/6*5, 1, 0), accounts(n/6, 2, 0), 500_000, false},
		"a few accounts changed":  {accounts(n, 1, 0), accounts(n/200, 1, 1), plenty, false},
		"only small maps changed": {append(accounts(n, 1, 0), smallMaps...), changedMaps, plenty, false},
	} {
		t.Run(name, func(t *testing.T) {
			w := newChainFixture(t, 1)
			w.add(test.local, 0)
			server := w.smallServer(0)
			var subtrees atomic.Int64
			c := w.smallClient(w.config(w.peer("a", http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
				if strings.HasPrefix(r.URL.Path, pathState) {
					subtrees.Add(1)
				}
				server.ServeHTTP(rw, r)
			}))))
			fs := diskWithRoom{vfs.NewMem(), test.free}
			s := w.newStore(fs)
			w.mustSync(c, s)
			subtrees.Store(0)
			b := w.add(test.missed, 0)
			w.mustSync(c, s)
			if p := c.Progress(); (subtrees.Load() > 0) != test.whole || (p.Nodes >= w.stateNodes()) != test.whole {
				t.Errorf("%d nodes, %d requests for whole subtrees", p.Nodes, subtrees.Load())
			}
			for more := true; more; { // prune, so that checkStore finds wrongly retired or leaked tree nodes
				var err error
				if more, err = s.PruneState(1, b.Header.Height); err != nil {
					t.Fatal(err)
				}
			}
			w.checkStore(fs, s, b)
		})
	}
}

// diskWithRoom reports a fixed number of free bytes.
type diskWithRoom struct {
	vfs.FS
	free uint64
}

func (d diskWithRoom) GetDiskUsage(string) (vfs.DiskUsage, error) {
	return vfs.DiskUsage{AvailBytes: d.free}, nil
}

// TestEstimateWithMaliciousPeer verifies that a peer that corrupts any response before the transfer method is chosen is
// banned, and that the transfer still succeeds.
func TestEstimateWithMaliciousPeer(t *testing.T) {
	w := newChainFixture(t, 1)
	w.add(accounts(100, 1, 0), 0)
	first, err := w.smallClient(w.config(w.peer("a", w.smallServer(0)))).LatestOffer(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	b := w.add(accounts(600, 2, 0), 0)
	for lie := int64(1); lie <= 4; lie++ { // two tree levels for the diff, and two for the estimate
		fs := vfs.NewMem()
		s := w.newStore(fs)
		var responses atomic.Int64
		change := func(rw http.ResponseWriter, _ *http.Request, _ int, body []byte) {
			if responses.Add(1) == lie {
				body[len(body)-1]++
			}
			_, _ = rw.Write(body)
		}
		server := tampered(w.smallServer(0), pathNodes, change)
		c := w.smallClient(w.config(w.peer("a", server), w.peer("b", server)))
		if _, err := install(t.Context(), c, s, first); err != nil {
			t.Fatal(err)
		}
		w.mustSync(c, s)
		if !slices.ContainsFunc(c.currentSources(), (*source).isBanned) {
			t.Errorf("the lie in answer %d of %d was not noticed", lie, responses.Load())
		}
		w.checkStore(fs, s, b)
	}
}
