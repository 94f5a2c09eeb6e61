package sqlindex

import (
	"context"
	"crypto/ed25519"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/internal/processor"
	"github.com/baton-ha/baton/node/internal/replica"
	"github.com/baton-ha/baton/node/modules/index/internal/postgres"
	"github.com/baton-ha/baton/node/test/indextest"
)

// waitTimeout is the timeout for every wait. It allows for a slow machine with the race detector enabled.
const waitTimeout = 2 * time.Minute

type (
	issue struct {
		Asset  string       `json:"asset"`
		Amount chain.Amount `json:"amount"`
	}
	destroy issue
	// note emits its text as the fields of an event, and costs a fee.
	note struct {
		Text string `json:"text"`
	}
)

// newBank returns an application that can produce every kind of balance movement, and events with arbitrary content.
func newBank() chain.App {
	return chain.App{Name: "bank", Version: "1", Handlers: chain.Handlers{
		chain.Transfers(),
		chain.On("issue", func(ctx *chain.Context, m issue) error { return ctx.Mint(ctx.Sender(), m.Asset, m.Amount) }),
		chain.On("destroy", func(ctx *chain.Context, m destroy) error {
			return ctx.Burn(ctx.Sender(), m.Asset, m.Amount)
		}),
		chain.On("note", func(ctx *chain.Context, m note) error {
			return errors.Join(ctx.PayFee(ctx.Sender(), chain.ModuleAccount("bank", "fees"), "native",
				chain.NewAmount(1)),
				ctx.Emit("noted", json.RawMessage(m.Text)))
		}),
	}}
}

// counting is an Indexer that maintains its own table. Indexing panics while broken is set.
type counting struct {
	schema []string
	broken *atomic.Bool
}

func newCounting() counting {
	return counting{[]string{`CREATE TABLE counts (height BIGINT, txs INTEGER)`}, new(atomic.Bool)}
}

func (c counting) IndexSchema() []string { return c.schema }

func (c counting) Index(ctx context.Context, tx *sql.Tx, b *chain.FinalBlock) error {
	_, err := tx.ExecContext(ctx, `INSERT INTO counts (height, txs) VALUES ($1, $2)`, b.Header.Height,
		len(b.Transactions))
	if c.broken.Load() {
		panic("out of order")
	}
	return err
}

// Cluster is the part of apptest.Cluster that these tests use. Package apptest imports this package, so the internal
// tests cannot import it. Instead, TestMain in the external test package sets the variables below.
type Cluster interface {
	Start(i int)
	Stop(i int)
	Client() *client.Client
	HTTP() *http.Client
	URL(i int) string
	Send(from string, messages ...any) api.Receipt
}

var (
	NewCluster   func(t *testing.T, app chain.App, tune func(*processor.Config)) Cluster
	AccountNamed func(name string) chain.PublicKey
	KeyNamed     func(name string) ed25519.PrivateKey
)

// testEnv contains one processor, an index database, and the replicas that the test starts.
type testEnv struct {
	Cluster
	t        *testing.T
	db       string
	postgres *indextest.Postgres // nil for SQLite
	first    processor.Config
}

func long(t *testing.T) {
	t.Helper()
	if testing.Short() {
		t.Skip("too long for -short")
	}
}

// onBoth runs a test with SQLite and with PostgreSQL.
func onBoth(t *testing.T, test func(w *testEnv), tune ...func(*processor.Config)) {
	t.Helper()
	t.Parallel()
	t.Run("sqlite", func(t *testing.T) {
		t.Parallel()
		test(newEnv(t, nil, tune...))
	})
	t.Run("postgres", func(t *testing.T) {
		long(t)
		t.Parallel()
		test(newEnv(t, indextest.NeedPostgres(t), tune...))
	})
}

func newEnv(t *testing.T, postgres *indextest.Postgres, tune ...func(*processor.Config)) *testEnv {
	t.Helper()
	w := &testEnv{t: t, postgres: postgres}
	w.db = w.newDatabase()
	w.Cluster = NewCluster(t, newBank(), func(cfg *processor.Config) {
		cfg.Sync.Listen = w.freeAddr(cfg.API.Listen)
		cfg.State.CheckpointBlocks = 10
		for _, change := range tune {
			change(cfg)
		}
		w.first = *cfg
	})
	return w
}

func (w *testEnv) newDatabase() string {
	if w.postgres == nil {
		return "sqlite:" + filepath.Join(w.t.TempDir(), "index.sqlite")
	}
	location, err := w.postgres.NewDatabase(w.t.Context())
	w.must(err)
	return location
}

// usedPorts counts the ports that freeAddr has tried.
var usedPorts atomic.Int32

// freeAddr returns an address with a free port on the same host as beside. The port is below the kernel's ephemeral
// range, because the cluster has reserved ports in that range and may not be listening on them yet.
func (w *testEnv) freeAddr(beside string) string {
	host, _, _ := net.SplitHostPort(beside)
	const firstPort = 21000
	for range 100 {
		addr := fmt.Sprint(host, ":", firstPort+usedPorts.Add(1)%5000)
		if l, err := new(net.ListenConfig).Listen(w.t.Context(), "tcp", addr); err == nil {
			_ = l.Close()
			return addr
		}
	}
	w.t.Fatalf("no free port on %s", host)
	return ""
}

func (w *testEnv) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

// indexer is a replica. It runs an index if its configuration names a database.
type indexer struct {
	*replica.Replica
	node  replica.Config
	index Config
	api   *client.Client
	url   string
	stop  func()
}

// start runs a new indexer, after applying the change functions to its settings.
func (w *testEnv) start(id string, change ...func(*indexer)) *indexer {
	w.t.Helper()
	x := &indexer{node: replica.DefaultConfig(), index: Config{Database: w.db, Writer: id}}
	x.node.Limits.StateCacheBytes = settings.SmallStateCacheBytes
	x.node.Limits.MinFreeBytes = settings.SmallMinFreeBytes
	cfg := &x.node
	cfg.ID = id
	cfg.DataDir = filepath.Join(w.t.TempDir(), "data")
	cfg.Genesis = w.first.Genesis
	cfg.Apps = []chain.App{newBank()}
	cfg.Upstream = []string{w.URL(0)}
	cfg.Sync.Sources = []string{"http://" + w.first.Sync.Listen}
	cfg.Sync.PreferBlocks = true
	cfg.API.Listen = w.freeAddr(w.first.API.Listen)
	cfg.State.CheckpointBlocks = 10
	cfg.Logger = zerolog.New(zerolog.NewTestWriter(w.t)).Level(zerolog.WarnLevel).With().Str("node", id).Logger()
	return w.restart(x, change...)
}

// restart runs a stopped indexer again.
func (w *testEnv) restart(x *indexer, change ...func(*indexer)) *indexer {
	w.t.Helper()
	for _, apply := range change {
		apply(x)
	}
	r, err := replica.New(x.node)
	w.must(err)
	if x.index.Logger = x.node.Logger; x.index.Database != "" {
		x.index.Postgres = postgres.Driver{}
		w.must(Attach(r, x.index))
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- r.Run(ctx) }()
	x.Replica = r
	x.url = "http://" + x.node.API.Listen
	x.stop = sync.OnceFunc(func() {
		cancel()
		if err := <-done; err != nil {
			w.t.Errorf("%s: %v", x.node.ID, err)
		}
	})
	w.t.Cleanup(x.stop)
	w.until("the start of "+x.node.ID, func() bool { return r.APIAddr() != "" })
	x.api, err = client.New([]string{x.url}, client.Options{Signers: w.first.Genesis.Signers()})
	w.must(err)
	return x
}

func (w *testEnv) until(what string, ok func() bool) {
	w.t.Helper()
	for deadline := time.Now().Add(waitTimeout); !ok(); <-time.After(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			w.t.Fatalf("waited %v in vain for %s", waitTimeout, what)
		}
	}
}

func (w *testEnv) pay(from, to string, amount uint64) api.Receipt {
	w.t.Helper()
	return w.Send(from, chain.Transfer{To: AccountNamed(to), Asset: "native", Amount: chain.NewAmount(amount)})
}

// payOften produces the given number of blocks, each with one payment.
func (w *testEnv) payOften(blocks int) {
	w.t.Helper()
	for i := range blocks {
		w.pay("ann", fmt.Sprint("user", i%5), 1)
	}
}

// rows returns the result of a query, with a semicolon between rows, or the error.
func (w *testEnv) rows(query string) string {
	lines, err := indextest.Rows(w.t.Context(), w.db, query)
	if err != nil {
		return err.Error()
	}
	return strings.Join(lines, "; ")
}

func (w *testEnv) wantRows(query, want string) {
	w.t.Helper()
	if got := w.rows(query); got != want {
		w.t.Errorf("%s:\n got %s\nwant %s", query, got, want)
	}
}

func (w *testEnv) exec(statement string) {
	w.t.Helper()
	w.must(indextest.Exec(w.t.Context(), w.db, statement))
}

// caughtUp waits until all cursors have reached the latest block.
func (w *testEnv) caughtUp() {
	w.t.Helper()
	latest, err := w.Client().ReadIndex(w.t.Context())
	w.must(err)
	w.until("the index", func() bool { return w.rows(`SELECT min(height) FROM cursors`) == fmt.Sprint(latest) })
}

// audit waits for the index to catch up, and compares it with the chain.
func (w *testEnv) audit() {
	w.t.Helper()
	w.caughtUp()
	w.must(indextest.Audit(w.t.Context(), w.db, w.Client()))
}

// awaitProblem waits until x reports a problem with the given reason whose message contains text, and returns it.
func (w *testEnv) awaitProblem(x *indexer, reason api.Reason, text string) (found api.Problem) {
	w.t.Helper()
	w.until("the problem "+text, func() bool {
		return slices.ContainsFunc(x.Status().Problems, func(p api.Problem) bool {
			found = p
			return p.Reason == reason && strings.Contains(p.Text, text)
		})
	})
	return found
}

func (w *testEnv) awaitHealth(x *indexer) {
	w.t.Helper()
	w.until("the end of all problems", func() bool { return len(x.Status().Problems) == 0 })
}
