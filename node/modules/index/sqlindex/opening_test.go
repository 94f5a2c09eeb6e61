package sqlindex

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/internal/processor"
	"github.com/baton-ha/baton/node/test/indextest"
)

// historyGate is a proxy for the processor's sync listener that withholds old blocks.
type historyGate struct {
	url   string
	below atomic.Uint64 // requests for blocks below this height fail
}

func (w *testEnv) newHistoryGate(below block.Height) *historyGate {
	g := &historyGate{}
	g.below.Store(uint64(below))
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: w.first.Sync.Listen})
	server := httptest.NewServer(http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		from, _ := strconv.ParseUint(r.URL.Query().Get("from"), 10, 64)
		if r.URL.Path == "/sync/v1/blocks" && from < g.below.Load() {
			rw.WriteHeader(http.StatusInternalServerError)
			return
		}
		proxy.ServeHTTP(rw, r)
	}))
	w.t.Cleanup(server.Close)
	g.url = server.URL
	return g
}

// joinBySnapshot makes an indexer install a snapshot, and fetch its blocks through g.
func (g *historyGate) joinBySnapshot(x *indexer) {
	x.node.Sync.PreferBlocks = false
	x.node.Sync.Sources = []string{g.url}
}

// prunedHistory makes the processor prune its first blocks, stops its pruning, and returns its oldest block. It
// stores more than one checkpoint interval, so a new node's snapshot is well above that block.
func (w *testEnv) prunedHistory() (base block.Height) {
	w.t.Helper()
	w.until("pruning", func() bool {
		w.payOften(10)
		s, err := w.Client().Status(w.t.Context())
		return err == nil && s.Base > 5
	})
	w.Stop(0)
	w.first.Retention = settings.Retention{}
	n, err := processor.New(w.first)
	w.must(err)
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- n.Run(ctx) }()
	w.t.Cleanup(func() {
		cancel()
		w.must(<-done)
	})
	w.payOften(25)
	return n.Status().Base
}

// A new indexer on a pruned cluster waits for the backfill, says so, and then indexes all the history that is left,
// even if it is restarted in the meantime. Queries for older history fail (X6).
func TestNewIndexOnPrunedCluster(t *testing.T) {
	long(t)
	t.Parallel()
	w := newEnv(t, nil, pruning)
	base := w.prunedHistory()
	var delivered atomic.Int64
	receiver := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { delivered.Add(1) }))
	defer receiver.Close()
	gate := w.newHistoryGate(base + 10)
	x := w.start("indexer", gate.joinBySnapshot, func(x *indexer) {
		x.index.Webhooks = []Webhook{{Name: "all", URL: receiver.URL, Secret: []byte("secret")}}
	})
	const waiting = "may be on a member that is down"
	advice := w.awaitProblem(x, api.ReasonIndexBehind, waiting).Next
	if !strings.Contains(advice, "upstream and sync.sources") {
		t.Errorf("the advice is %q", advice)
	}
	account := x.url + "/v1/accounts/" + AccountNamed("ann").String()
	if got := w.get(account + "/transactions?consistency=local"); !strings.HasPrefix(got, "503") ||
		!strings.Contains(got, "not complete") {
		t.Errorf("history during the backfill: %s", got)
	}
	x.stop()
	w.awaitProblem(w.restart(x), api.ReasonIndexBehind, waiting)
	gate.below.Store(0)
	w.caughtUp()
	w.wantRows(`SELECT first_height FROM index_info`, fmt.Sprint(base))
	w.must(indextest.Audit(t.Context(), w.db, x.api))
	w.awaitHealth(x)
	blocks := int(x.State().Height() - base)
	if got := delivered.Load(); got != int64(blocks) {
		t.Errorf("the webhook got %d blocks, want %d", got, blocks)
	}

	if got := w.history(x.api, "ann", api.HistoryQuery{After: &api.Position{Height: base}}); len(got) != blocks {
		t.Errorf("%d transactions from the start of the index, want %d", len(got), blocks)
	}
	page, err := x.api.AccountHistory(t.Context(), key("ann"), api.HistoryQuery{Limit: 500})
	if err != nil || len(page.Transactions) != blocks || page.Next == nil {
		t.Fatalf("all history: %d transactions, next %v, error %v", len(page.Transactions), page.Next, err)
	}
	opening, err := x.api.Block(t.Context(), base)
	w.must(err)
	for path, want := range map[string]string{
		account + "/transactions?before=" + page.Next.String():                    "410",
		account + "/transactions?after=0.0":                                       "410",
		account + fmt.Sprintf("/transactions?after=%d.0", base-1):                 "410",
		account + fmt.Sprintf("/transactions?after=%d.0-%s", base, opening.Hash):  "410",
		account + "/transactions?after=" + page.Transactions[0].Position.String(): "200",
		x.url + "/v1/accounts/" + AccountNamed("bob").String() + "/transactions":  "410",
		account + fmt.Sprint("?height=", base-1):                                  "410",
		account + fmt.Sprint("?height=", base):                                    "200",
		x.url + "/v1/search?q=1":                                                  "410",
		x.url + "/v1/search?q=" + strings.Repeat("a", 64):                         "410",
		x.url + "/v1/search?q=" + opening.Hash.String():                           "200",
		x.url + "/v1/search?q=silver":                                             "200",
	} {
		if got := w.get(path); !strings.HasPrefix(got, want) {
			t.Errorf("GET %s: %s, want %s", path, got, want)
		}
	}
}

// An indexer that starts as an observer builds its index only when it can execute blocks, and has backfilled what its
// snapshots skipped.
func TestNewIndexOnObserver(t *testing.T) {
	long(t)
	t.Parallel()
	w := newEnv(t, nil)
	w.payOften(25)
	gate := w.newHistoryGate(10)
	x := w.start("indexer", gate.joinBySnapshot, func(x *indexer) { x.node.Apps = []chain.App{nextBank()} })
	w.awaitProblem(x, api.ReasonIndexBehind, "a version that this binary contains")
	w.until("the snapshot", func() bool { return x.State().Height() > 0 })
	x.stop()
	w.restart(x, func(x *indexer) { x.node.Apps = []chain.App{newBank()} })
	w.awaitProblem(x, api.ReasonIndexBehind, "the blocks below")
	gate.below.Store(0)
	w.audit()
	w.wantRows(`SELECT first_height, (SELECT count(*) FROM transactions) FROM index_info`, "0 25")
}

// nextBank returns a later version of the bank.
func nextBank() chain.App {
	app := newBank()
	app.Version = "2"
	return app
}

// A new index does not wait for blocks that are older than its node's retention period. If the node obtains them later,
// it asks for a rebuild.
func TestNewIndexWithinRetention(t *testing.T) {
	long(t)
	t.Parallel()
	w := newEnv(t, nil)
	w.payOften(35)
	gate := w.newHistoryGate(10)
	x := w.start("indexer", gate.joinBySnapshot, func(x *indexer) {
		x.node.Retention = settings.UnsafeRetention(time.Millisecond)
	})
	w.caughtUp()
	w.awaitHealth(x)
	_, err := x.api.BalancesAt(t.Context(), key("ann"), api.PointInTime{Height: 1})
	if !client.IsCode(err, api.CodeGone) {
		t.Errorf("a balance before the retention period: %v", err)
	}
	x.stop()
	gate.below.Store(0)
	w.restart(x, func(x *indexer) { x.node.Retention = settings.Retention{} })
	if p := w.awaitProblem(x, api.ReasonIndexBehind, "now stores older blocks"); !strings.Contains(p.Next, "rebuild") {
		t.Errorf("the advice is %q", p.Next)
	}
}

// An index that has its opening balances, but not yet its blocks, serves no query, even after a restart (X6).
func TestIncompleteIndex(t *testing.T) {
	long(t)
	t.Parallel()
	w := newEnv(t, nil)
	x := w.start("indexer", func(x *indexer) { x.index.Database = "" })
	w.payOften(3)
	w.until("the replica", func() bool { return x.State().Height() == 3 })
	x.stop()
	app := newCounting()
	app.broken.Store(true)
	w.restart(x, with(app), func(x *indexer) { x.index.Database = w.db })
	w.awaitProblem(x, api.ReasonIndex, "out of order")
	x.stop()
	w.restart(x, func(x *indexer) { x.index.Writer = "" })
	const progress = "not complete yet: it has reached block 0 of 3"
	w.awaitProblem(x, api.ReasonIndexBehind, progress)
	if got := w.get(x.url + "/v1/assets?consistency=local"); !strings.Contains(got, progress) {
		t.Errorf("assets: %s", got)
	}
}

// A new index is incomplete while its node is still replaying the chain (X6).
func TestNewIndexDuringReplay(t *testing.T) {
	long(t)
	t.Parallel()
	w := newEnv(t, nil)
	x := w.start("replica", func(x *indexer) { x.index.Database = "" })
	ix := &index{
		cfg: Config{Writer: "indexer"}, node: replayingNode{x.Replica}, chain: x.FinalChain(),
		genesis: x.FinalChain().Genesis(), failures: map[string]error{}, seen: &position{},
		lags: map[string]*lagTracker{cursorBlocks: {}}, http: client.DefaultHTTP(),
	}
	var err error
	ix.db, err = openDatabase(nil, w.db, "test", true)
	w.must(err)
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { ix.Run(ctx) })
	defer func() {
		cancel()
		running.Wait()
		w.must(ix.Close())
	}()
	w.until("the opening balances", func() bool {
		w.payOften(1)
		return w.rows(`SELECT count(*) FROM cursors`) == "1"
	})
	w.caughtUp()
	if _, err := ix.Assets(t.Context(), "", 1, true); err == nil || !strings.Contains(err.Error(), "not complete") {
		t.Errorf("assets: %v", err)
	}
}

// replayingNode is a node that is far behind the cluster.
type replayingNode struct{ Node }

func (replayingNode) ReadIndex(context.Context) (block.Height, error) { return 1 << 30, nil }

// An index is not served while its node cannot compare it with the chain, because a snapshot has skipped the blocks at
// which the index ends (X3).
func TestIndexBelowSnapshot(t *testing.T) {
	long(t)
	t.Parallel()
	w := newEnv(t, nil)
	x := w.start("indexer")
	w.payOften(3)
	w.caughtUp()
	x.stop()
	w.payOften(35)
	gate := w.newHistoryGate(10)
	// The blocks have expired, so the backfill fetches them only because the index needs them.
	x = w.start("indexer", gate.joinBySnapshot, func(x *indexer) {
		x.node.Retention = settings.UnsafeRetention(time.Millisecond)
	})
	w.awaitProblem(x, api.ReasonIndex, "the index needs block 4")
	if got := w.get(x.url + "/v1/assets?consistency=local"); !strings.HasPrefix(got, "503") {
		t.Errorf("assets: %s", got)
	}
	gate.below.Store(0)
	w.audit()
}
