package sqlindex

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"database/sql"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"slices"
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
	"github.com/baton-ha/baton/node/internal/execution"
	"github.com/baton-ha/baton/node/internal/health"
	"github.com/baton-ha/baton/node/internal/processor"
	"github.com/baton-ha/baton/node/modules/index/internal/postgres"
	"github.com/baton-ha/baton/node/test/indextest"
)

const writerQuery = `SELECT writer FROM cursors WHERE name = 'blocks'`

func with(tables chain.Indexer) func(*indexer) {
	app := newBank()
	app.Indexer = tables
	return func(x *indexer) { x.index.Apps = []chain.App{app} }
}

// Another indexer can take over as the writer. Even if two indexers both believe that they are the writer, each block
// is written exactly once (X1, X2).
func TestSeveralIndexers(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	onBoth(t, func(w *testEnv) {
		app := newCounting()
		first := w.start("first", with(app))
		w.payOften(3)
		w.caughtUp()
		w.start("second", with(app))
		first.stop()
		w.payOften(3)
		w.caughtUp()
		w.wantRows(writerQuery, "second")
		w.restart(first, func(x *indexer) { x.index.Writer = "second" })
		w.payOften(40)
		w.audit()
		w.wantRows(`SELECT count(*), count(DISTINCT height) FROM counts`, "46 46") // the table has no primary key
	})
}

// lateWriter returns an Index that is not running. Its database contains three blocks, and its node has six.
func (w *testEnv) lateWriter() *index {
	x := w.start("first")
	w.payOften(3)
	w.caughtUp()
	x.stop()
	w.restart(x, func(x *indexer) { x.index.Database = "" })
	w.payOften(3)
	w.until("the replica", func() bool { return x.State().Height() == 6 })
	db, err := openDatabase(postgres.Driver{}, w.db, "test", true)
	w.must(err)
	w.t.Cleanup(func() { w.must(db.close()) })
	return &index{node: x.Replica, chain: x.FinalChain(), genesis: x.FinalChain().Genesis(), db: db}
}

// writeAfter makes x write a batch, but executes statement on another connection just after x has read the cursor.
func (w *testEnv) writeAfter(x *index, statement string) error {
	p, err := x.readPosition(w.t.Context(), x.db.writer)
	w.must(err)
	w.exec(statement)
	return (&blockJob{index: x}).advance(w.t.Context(), p)
}

// A batch has no effect if the cursor has moved, or now belongs to another writer (X1).
func TestFence(t *testing.T) {
	onBoth(t, func(w *testEnv) {
		late := w.lateWriter()
		for _, change := range []string{`writer = 'second'`, `height = 2`} {
			if err := w.writeAfter(late, `UPDATE cursors SET `+change); !errors.Is(err, errFenced) {
				w.t.Errorf("after %s: %v", change, err)
			}
		}
		w.wantRows(`SELECT max(height) FROM transactions`, "3")
		w.exec(`UPDATE cursors SET height = 3`)
		w.must(w.writeAfter(late, `SELECT 1`))
		w.audit()
	})
}

// forkedNode is a node that knows that a recovery has undone its latest blocks.
type forkedNode struct{ Node }

func (forkedNode) CheckFork() error { return execution.ErrForked }

// An index that matches its node is not served if the node itself is on a dead fork (X3).
func TestIndexOnDeadFork(t *testing.T) {
	t.Parallel()
	x := newEnv(t, nil).lateWriter()
	if _, err := x.Assets(t.Context(), "", 1, true); err != nil {
		t.Fatal(err)
	}
	x.node = forkedNode{x.node}
	if _, err := x.Assets(t.Context(), "", 1, true); !client.IsCode(err, api.CodeUnavailable) {
		t.Errorf("on a dead fork: %v", err)
	}
}

// The metrics collector reads the position from another goroutine, so a job must not modify it in place.
func TestPositionStaysUnchanged(t *testing.T) {
	t.Parallel()
	w := newEnv(t, nil)
	x := w.lateWriter()
	x.app = newCounting()
	w.exec(x.app.IndexSchema()[0] + `; INSERT INTO cursors VALUES ('app', 0, '')`)
	p, err := x.readPosition(t.Context(), x.db.writer)
	w.must(err)
	before := maps.Clone(p.cursors)
	w.must((&blockJob{index: x}).advance(t.Context(), p))
	if !maps.Equal(p.cursors, before) {
		t.Errorf("the cursors are %v, were %v", p.cursors, before)
	}
	w.wantRows(`SELECT count(*) FROM counts`, "6")
}

// The index stays correct when it needs several batches, and the first batch fails while the next is being read.
func TestSeveralBatches(t *testing.T) {
	long(t)
	onBoth(t, func(w *testEnv) {
		x := w.start("indexer", func(x *indexer) { x.index.Database = "" })
		large := slices.Repeat([]any{note{`{` + strings.Repeat(" ", 60_000) + `}`}}, 16)
		for range batchBytes>>20 + 4 {
			w.Send("ann", large...)
		}
		w.payOften(10)
		_, err := x.ConsistentState(w.t.Context())
		w.must(err)
		x.stop()
		app := newCounting()
		app.broken.Store(true)
		w.restart(x, with(app), func(x *indexer) { x.index.Database = w.db })
		w.awaitProblem(x, api.ReasonIndex, "out of order")
		app.broken.Store(false)
		w.audit()
	}, func(cfg *processor.Config) { cfg.Limits.GrowthRate = 0 })
}

// A writer that freezes in the middle of a transaction does not lock out other writers (X2).
func TestFrozenWriter(t *testing.T) {
	long(t)
	t.Parallel()
	w := newEnv(t, indextest.NeedPostgres(t))
	first := w.start("first")
	w.payOften(1)
	w.caughtUp()
	first.stop()
	db, err := openDatabase(postgres.Driver{}, w.db, sessionName(first.FinalChain().Genesis()), true)
	w.must(err)
	defer db.close() //nolint:errcheck // the test is over
	err = db.withWriteTx(t.Context(), func(tx *writeTx) error {
		w.must(tx.moveCursor(t.Context(), cursorBlocks, cursor{1, "first"}, cursor{2, "first"}))
		w.start("second")
		w.payOften(3)
		w.audit()
		return nil
	})
	if err == nil {
		t.Error("the frozen writer could commit")
	}
}

// The application's tables receive every block exactly once, including blocks from before the tables existed, and
// blocks whose indexing failed at first.
func TestApplicationTables(t *testing.T) {
	onBoth(t, func(w *testEnv) {
		x, app := w.start("indexer"), newCounting()
		w.payOften(5)
		w.caughtUp()
		x.stop()
		w.payOften(2)
		w.restart(x, with(app))
		w.until("the table", func() bool { return w.rows(`SELECT count(*) FROM counts`) == "7" })
		app.broken.Store(true)
		w.payOften(1)
		w.awaitProblem(x, api.ReasonIndex, "Index method failed on block 8: panic: out of order")
		w.wantRows(`SELECT max(height) FROM blocks`, "7")
		app.broken.Store(false)
		w.audit()
		x.stop()
		newer := app
		newer.schema = append(slices.Clone(app.schema), `ALTER TABLE counts ADD COLUMN more INTEGER DEFAULT 5`)
		w.restart(x, with(newer))
		w.payOften(1)
		w.audit()
		w.wantRows(`SELECT count(*), sum(height), sum(more) FROM counts`, "9 45 45")
		x.stop()
		w.awaitProblem(w.restart(x, with(app)), api.ReasonIndex, "upgrade this node")
	})
}

// hangingApp is an Indexer whose Index method blocks until its context is done.
type hangingApp struct {
	counting
	called chan struct{}
}

func (h hangingApp) Index(ctx context.Context, _ *sql.Tx, _ *chain.FinalBlock) error {
	close(h.called)
	<-ctx.Done()
	return ctx.Err()
}

// If the application's Index method hangs, the problem report names the method and the block, rather than blaming a
// slow database.
func TestHangingIndexIsNamed(t *testing.T) {
	app := hangingApp{called: make(chan struct{})}
	x := &index{app: app, db: &database{}, seen: &position{}}
	x.lags = map[string]*lagTracker{cursorBlocks: {caughtUp: time.Now()}}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error)
	go func() {
		ended <- (&blockJob{index: x}).callApp(ctx, nil, &chain.FinalBlock{Header: block.Header{Height: 8}})
	}()
	<-app.called
	problems := x.CheckHealth(time.Now().Add(2 * behindAfter))
	if len(problems) != 1 || !strings.Contains(problems[0].Text, "Index method is stuck on block 8") {
		t.Errorf("problems: %v", problems)
	}
	cancel()
	if err := <-ended; !errors.Is(err, context.Canceled) {
		t.Errorf("the call ended with %v", err)
	}
	if problems := x.CheckHealth(x.lags[cursorBlocks].caughtUp); x.call.Load() != nil || len(problems) > 0 {
		t.Errorf("after the call: %v", problems)
	}
}

// The index neither writes to nor serves from a database that does not match, and resumes once the database is fixed
// (X3).
func TestWrongDatabase(t *testing.T) {
	long(t)
	onBoth(t, func(w *testEnv) {
		x := w.start("indexer")
		w.payOften(2)
		full := `ALTER TABLE events RENAME TO hidden`
		for _, c := range []struct{ spoil, fix, text string }{
			{`UPDATE index_info SET schema_version = 9`, `UPDATE index_info SET schema_version = 1`, "9 is newer"},
			{
				`UPDATE index_info SET genesis = 'x' || genesis`, `UPDATE index_info SET genesis = substr(genesis, 2)`,
				"the index of another chain",
			},
			{`UPDATE blocks SET hash = 'x' || hash`, `UPDATE blocks SET hash = substr(hash, 2)`, "is not in the chain"},
			{
				`UPDATE cursors SET height = height + 50`, `UPDATE cursors SET height = height - 50`,
				"is not in the chain",
			},
			{full, `ALTER TABLE hidden RENAME TO events`, "write events"},
		} {
			w.caughtUp()
			before := w.rows(`SELECT max(height) FROM blocks`)
			w.exec(c.spoil)
			if c.spoil != full { // a batch in progress has already checked the database
				w.awaitProblem(x, api.ReasonIndex, c.text)
			}
			w.payOften(1)
			w.awaitProblem(x, api.ReasonIndex, c.text)
			if got := w.get(x.url + "/v1/assets"); !strings.HasPrefix(got, "503") {
				w.t.Errorf("after %s: %s", c.spoil, got)
			}
			w.wantRows(`SELECT max(height) FROM blocks`, before)
			w.exec(c.fix)
			w.awaitHealth(x)
		}
		w.audit()
	})
}

// A database that is down, full or inaccessible to the indexer is reported as a single problem. The node keeps serving,
// and the index catches up afterwards.
func TestDatabaseFails(t *testing.T) {
	long(t)
	t.Parallel()
	w := newEnv(t, indextest.NeedPostgres(t))
	x := w.start("indexer")
	fail := func(text string, spoil, fix func()) {
		t.Helper()
		w.payOften(2)
		w.caughtUp()
		spoil()
		r := w.pay("ann", "bob", 1)
		if p := w.awaitProblem(x, api.ReasonIndex, text); strings.Contains(p.Text, "secret") {
			t.Errorf("the password is in %q", p.Text)
		}
		w.until("the block", func() bool { return x.State().Height() >= r.Height }) // the problem may come first
		if _, err := x.api.Block(t.Context(), r.Height); err != nil {
			t.Errorf("the node does not serve: %v", err)
		}
		fix()
		w.awaitHealth(x)
		w.audit()
	}
	fail("connection refused", w.postgres.Kill, func() { w.must(w.postgres.Start(t.Context())) })
	fail("No space left on device", func() {
		w.exec(`CREATE FUNCTION no_space() RETURNS trigger LANGUAGE plpgsql AS
			$$BEGIN RAISE disk_full USING MESSAGE = 'No space left on device'; END$$;
			CREATE TRIGGER no_space BEFORE INSERT ON balance_changes EXECUTE FUNCTION no_space()`)
	}, func() { w.exec(`DROP TRIGGER no_space ON balance_changes`) })
	admin, err := indextest.Open(w.db)
	w.must(err)
	defer admin.Close() //nolint:errcheck // the test is over
	run := func(statement string) func() {
		return func() {
			_, err := admin.ExecContext(t.Context(), statement)
			w.must(err)
		}
	}
	fail("password authentication failed", func() {
		run(`ALTER ROLE baton PASSWORD 'other'`)()
		run(`SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity WHERE application_name LIKE 'indexer%'`)()
	}, run(`ALTER ROLE baton PASSWORD 'secret'`))
}

// pruning makes a node keep only the blocks of its checkpoints, a few hundred, however fast the machine is.
func pruning(cfg *processor.Config) {
	cfg.Retention = settings.UnsafeRetention(time.Millisecond)
	cfg.State.Keep = 30
}

// Pruning never removes blocks that the index still needs (X4). The test also covers starting an index on a node whose
// old blocks have been pruned.
func TestPrunedChain(t *testing.T) {
	long(t)
	t.Parallel()
	w := newEnv(t, nil, pruning)
	keeping := func(x *indexer) { x.node.Retention = w.first.Retention }
	pruneAbove := func(h client.Height) {
		w.until("pruning", func() bool {
			w.payOften(10)
			s, err := w.Client().Status(t.Context())
			return err == nil && s.Base > h
		})
	}
	pruneAbove(5)
	x := w.start("indexer", keeping)
	w.caughtUp()
	// Restart the processor, which would otherwise hold the blocks after the downloaded snapshot for another minute.
	w.Stop(0)
	w.Start(0)
	w.payOften(3)
	w.audit()
	if _, err := x.api.BalancesAt(t.Context(), key("ann"), api.PointInTime{Height: 1}); !client.IsCode(err, api.CodeGone) {
		t.Errorf("a balance before the index: %v", err)
	}

	// While the database is failing, the node retains the blocks that the processor prunes.
	cursor := x.State().Height()
	w.exec(`ALTER TABLE events RENAME TO hidden`)
	for range 8 {
		w.payOften(50)
		_, err := x.ConsistentState(t.Context())
		w.must(err)
	}
	pruneAbove(cursor + 1)
	w.exec(`ALTER TABLE hidden RENAME TO events`)
	w.caughtUp()
	w.wantRows(`SELECT max(height) - min(height) + 1 - count(*) FROM blocks`, "0")
	w.until("pruning on the indexer", func() bool {
		w.payOften(5)
		return x.Status().Base > cursor+1
	})
	w.caughtUp()

	// A new index on this node starts at the node's oldest block.
	old := w.db
	x.stop()
	w.db = w.newDatabase()
	w.restart(x, func(x *indexer) {
		x.index.Database = w.db
		x.node.Retention = settings.Retention{}
	})
	w.caughtUp()
	w.wantRows(`SELECT first_height FROM index_info`, fmt.Sprint(x.Status().Base))
	w.must(indextest.Audit(t.Context(), w.db, x.api))

	// An index reports a problem rather than skip blocks that no node stores any more.
	pruneAbove(x.State().Height() + 5)
	late := w.start("late", func(x *indexer) { x.index.Database = old })
	w.awaitProblem(late, api.ReasonIndex, "which this node does not store")
}

// A webhook receiver that fails temporarily still gets all of its events, signed and in order, even if the writer
// changes (X5).
func TestWebhook(t *testing.T) {
	onBoth(t, func(w *testEnv) {
		secret := []byte("0123456789abcdef")
		var mu sync.Mutex
		var got []string
		var down atomic.Bool
		var refused sync.Map // the connections that got an error
		receiver := httptest.NewServer(http.HandlerFunc(func(resp http.ResponseWriter, r *http.Request) {
			body, _ := io.ReadAll(r.Body)
			id, mac := r.Header.Get("webhook-id"), hmac.New(sha256.New, secret)
			mac.Write(fmt.Appendf(nil, "%s.%s.%s", id, r.Header.Get("webhook-timestamp"), body))
			var d api.Delivery
			if json.Unmarshal(body, &d) != nil || id != fmt.Sprint(d.Height, "-", d.BlockHash) ||
				r.Header.Get("webhook-signature") != "v1,"+base64.StdEncoding.EncodeToString(mac.Sum(nil)) {
				w.t.Errorf("request %v %s", r.Header, body)
			}
			if down.Load() {
				if _, again := refused.LoadOrStore(r.RemoteAddr, true); again {
					w.t.Error("the retry uses the connection that has failed")
				}
				http.Error(resp, "later", http.StatusBadGateway)
				return
			}
			mu.Lock()
			defer mu.Unlock()
			for _, e := range d.Events {
				var m chain.Movement
				_ = json.Unmarshal(e.Fields, &m)
				got = append(got, fmt.Sprint(id, " ", e.Tx, " ", m.Amount))
			}
		}))
		defer receiver.Close()
		bob := AccountNamed("bob")
		hook := func(x *indexer) {
			x.index.Webhooks = []Webhook{{
				Name: "shop", URL: receiver.URL, Secret: secret, Account: &bob, Types: []string{"transfer", "mint"},
			}}
		}
		first := w.start("first", hook)
		w.until("the cursor", func() bool { return w.rows(`SELECT count(*) FROM cursors`) == "2" })
		var want []string
		pay := func(amount uint64) {
			r := w.Send("ann", chain.Transfer{To: bob, Asset: "native", Amount: chain.NewAmount(amount)},
				chain.Transfer{To: AccountNamed("carol"), Asset: "native", Amount: chain.NewAmount(1)})
			want = append(want, fmt.Sprint(r.Height, "-", r.BlockHash, " ", r.Hash, " ", amount))
			w.Send("bob", note{`{}`})
		}
		pay(5)
		w.caughtUp()
		down.Store(true)
		pay(6)
		pay(7)
		w.awaitProblem(first, api.ReasonWebhook, "webhook shop: block 3: the receiver responded with 502")
		first.stop()
		down.Store(false)
		next := "second"
		if testing.Short() {
			next = "first" // a different writer would wait 12 s to take over
		}
		w.start(next, hook)
		pay(8)
		w.caughtUp()
		mu.Lock()
		defer mu.Unlock()
		if !slices.Equal(slices.Compact(got), want) {
			w.t.Errorf("delivered %v, want %v", got, want)
		}
	})
}

// The audit finds a wrong row in each table.
func TestAuditFindsWrongRows(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	t.Parallel()
	w := newEnv(t, nil)
	x := w.start("indexer")
	w.payOften(2)
	w.audit()
	x.stop()
	for table, column := range map[string]string{
		"blocks": "time_ms", "transactions": "nonce", "messages": "message_index", "events": "event_index",
		"account_transactions": "tx_index", "balance_changes": "amount", "balances": "balance", "assets": "owners",
	} {
		change := "UPDATE " + table + " SET " + column + " = " + column
		w.exec(change + " + 1")
		if indextest.Audit(t.Context(), w.db, w.Client()) == nil {
			t.Errorf("no error after %s + 1", change)
		}
		w.exec(change + " - 1")
	}
	w.audit()
}

// slow is an Indexer that simulates a slow database, which can index only three blocks before a batch times out.
type slow struct {
	counting
	blocks map[*sql.Tx]int
}

func (s slow) Index(ctx context.Context, tx *sql.Tx, b *chain.FinalBlock) error {
	if s.blocks[tx]++; s.blocks[tx] > 3 {
		<-ctx.Done()
	}
	return s.counting.Index(ctx, tx, b)
}

// The index catches up even if the database is too slow to write a full batch in time.
func TestSlowDatabase(t *testing.T) {
	long(t)
	onBoth(t, func(w *testEnv) {
		x := w.start("indexer", func(x *indexer) { x.index.Database = "" })
		w.payOften(7)
		w.until("the replica", func() bool { return x.State().Height() == 7 })
		x.stop()
		w.restart(x, with(slow{newCounting(), map[*sql.Tx]int{}}), func(x *indexer) {
			x.index.Database = w.db
			x.index.batchTimeout = time.Second
		})
		w.audit()
		w.wantRows(`SELECT count(*), sum(height) FROM counts`, "7 28")
	})
}

// A webhook makes progress even if saving its cursor is slow.
func TestWebhookWithSlowDatabase(t *testing.T) {
	long(t)
	t.Parallel()
	w := newEnv(t, indextest.NeedPostgres(t))
	receiver := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer receiver.Close()
	w.start("indexer", func(x *indexer) { x.index.Webhooks = []Webhook{{Name: "shop", URL: receiver.URL}} })
	w.until("the cursor", func() bool { return w.rows(`SELECT count(*) FROM cursors`) == "2" })
	w.exec(`CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN PERFORM pg_sleep(1.5); RETURN NEW; END$$;
		CREATE TRIGGER slow BEFORE UPDATE ON cursors FOR EACH ROW EXECUTE FUNCTION slow()`)
	w.payOften(1)
	w.caughtUp()
}

// A webhook receiver that responds but cannot keep up is reported as a problem.
func TestSlowWebhook(t *testing.T) {
	t.Parallel()
	w := newEnv(t, nil)
	x := &index{
		cfg: Config{Webhooks: []Webhook{{Name: "shop"}}}, chain: w.start("indexer").FinalChain(), db: &database{},
		lags: map[string]*lagTracker{cursorBlocks: {}, "webhook shop": {}},
	}
	for done, want := range map[block.Height]bool{4: true, 5: false} {
		x.recordPosition(&position{cursors: map[string]cursor{cursorBlocks: {height: 5}, "webhook shop": {height: done}}})
		problems := x.CheckHealth(time.Now().Add(2 * webhookBehindAfter))
		if _, found := health.FindProblem(problems, api.ReasonWebhook); found != want {
			t.Errorf("at block %d of 5: %v", done, problems)
		}
	}
}

func TestOpenTransactionBlocksCheckpoint(t *testing.T) {
	db, err := openSQLite(filepath.Join(t.TempDir(), "index.sqlite"), true)
	if err != nil {
		t.Fatal(err)
	}
	defer db.close() //nolint:errcheck // the test is over
	ctx := t.Context()
	var blocked error
	_, created := db.writer.ExecContext(ctx, `CREATE TABLE t (x)`)
	err = db.withReadTx(ctx, func(tx *sql.Tx) error {
		reading := tx.QueryRowContext(ctx, `SELECT count(*) FROM t`).Scan(new(int))
		_, writing := db.writer.ExecContext(ctx, `INSERT INTO t VALUES (zeroblob(100000))`)
		blocked = db.checkpoint(ctx, 10)
		return errors.Join(reading, writing)
	})
	if err := errors.Join(created, err, db.checkpoint(ctx, 10)); err != nil || blocked == nil {
		t.Errorf("during the transaction %v, after it %v", blocked, err)
	}
}

func TestBatchMustFollowTheIndexedBlock(t *testing.T) {
	t.Parallel()
	w := newEnv(t, nil)
	x := w.lateWriter()
	w.exec(`UPDATE blocks SET hash = 'x' || hash`)
	if err := w.writeAfter(x, `SELECT 1`); err == nil || !strings.Contains(err.Error(), "is not in the chain") {
		t.Fatalf("a batch after a block of another fork: %v", err)
	}
	w.exec(`UPDATE blocks SET hash = substr(hash, 2)`)
	w.must(w.writeAfter(x, `SELECT 1`))
}
