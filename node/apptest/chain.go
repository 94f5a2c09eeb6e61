package apptest

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"testing"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/client"
)

// Chain runs an application alone, with one block for each transaction. All its methods fail the test if something goes
// wrong that they do not return. It is for one goroutine.
type Chain struct {
	t     testing.TB
	app   chain.App
	ex    *chain.Executor
	state *chain.State
	nowMs int64
	// section is the application's section of the config file, for a [chain.Loader].
	section json.RawMessage
	// otherDate calls a function at another date. It does nothing in a benchmark.
	otherDate func(fn func())
	rounds    int

	genesis  *chain.Genesis
	versions []chain.App // the newest first
	indexer  indexer
	blocks   []*block.Block // that lead to state
	warnings limitWarnings
}

// New returns a chain after its genesis block. At the end of the test it executes the whole chain again, and checks
// every entry of the maps.
func New(tb testing.TB, app chain.App, o Options) *Chain {
	tb.Helper()
	g := o.genesis(tb, app)
	ex, err := chain.New(g, app)
	if err != nil {
		tb.Fatal(err)
	}
	c := &Chain{
		t: tb, app: app, ex: ex, otherDate: func(func()) {}, rounds: rounds, genesis: g, versions: []chain.App{app},
	}
	if o.Node != nil {
		cfg := node.DefaultConfig()
		o.Node(&cfg)
		c.section = cfg.AppSection
	}
	if t, ok := tb.(*testing.T); ok {
		c.otherDate = func(fn func()) { atOtherDate(t, fn) }
	}
	first, state, err := ex.Genesis(nil)
	if err != nil {
		tb.Fatal(err)
	}
	c.state, c.nowMs = state, state.TimeMs()
	c.indexer = indexer{dir: tb.TempDir(), genesis: first, first: state}
	tb.Cleanup(c.indexer.close)
	tb.Cleanup(c.checkAtEnd)
	c.again(func() error {
		if b, _, err := ex.Genesis(nil); err != nil || b.Hash() != first.Hash() {
			return fmt.Errorf(
				"the application is not deterministic: a second execution of Genesis gives another state (%w)", err)
		}
		return nil
	})
	return c
}

// checkAtEnd has the checks that need the whole chain.
func (c *Chain) checkAtEnd() {
	c.t.Helper()
	c.warnings.log(c.t)
	if c.t.Failed() { // they would only repeat the failure
		return
	}
	if err := executeAgain(c.ex, c.indexer.first, c.blocks); err != nil {
		c.t.Fatalf("%s: %v", notDeterministic, err)
	}
	if err := checkState(c.t.Context(), c.ex, c.state, c.state.AppVersion()); err != nil {
		c.t.Fatal(err)
	}
}

// rounds is how often a transaction is executed again. A map of two entries has its rarer order in every eighth round.
const rounds = 100

// again calls fn several times, and then at another date and in other time zones. An error of fn fails the test.
func (c *Chain) again(fn func() error) {
	c.t.Helper()
	var err error
	for i := 0; i < c.rounds && err == nil; i++ {
		err = fn()
	}
	if err == nil {
		c.otherDate(func() { err = fn() })
	}
	if err == nil {
		err = inOtherZones(fn)
	}
	if err != nil {
		c.t.Fatal(err)
	}
}

// Send executes messages of an account as one transaction at [Chain.Now], which must be accepted. A message is a struct
// that the application takes, see [chain.EncodeMessage].
func (c *Chain) Send(from string, messages ...any) api.Receipt {
	c.t.Helper()
	r, refused := c.execute(from, messages)
	if refused != nil {
		c.t.Fatalf("%s sends %+v: %v", from, messages, refused)
	}
	return r
}

// Refused executes messages of an account as one transaction, which must be rejected. It returns the reason.
func (c *Chain) Refused(from string, messages ...any) string {
	c.t.Helper()
	return c.Rejection(from, messages...).Message
}

// Rejection is Refused with the code of [chain.Reject].
func (c *Chain) Rejection(from string, messages ...any) chain.Rejection {
	c.t.Helper()
	_, refused := c.execute(from, messages)
	if refused == nil {
		c.t.Fatalf("%s sends %+v, which is accepted", from, messages)
	}
	return chain.Rejection{Code: refused.AppCode, Message: refused.Message, Retryable: refused.Retryable}
}

func (c *Chain) execute(from string, messages []any) (api.Receipt, *chain.TxError) {
	c.t.Helper()
	account, err := c.state.Account(Account(from))
	if err != nil {
		c.t.Fatal(err)
	}
	texts, err := encodeMessages([]chain.App{c.app}, messages)
	if err != nil {
		c.t.Fatal(err)
	}
	raw, err := client.Build(client.Chain{ID: chainID}, Key(from), account.Nonce, 0, texts...)
	if err != nil {
		c.t.Fatal(err)
	}
	tx, err := c.ex.Parse(raw)
	if refused, ok := errors.AsType[*chain.TxError](err); ok {
		return api.Receipt{}, refused
	}
	spec := chain.BuildSpec{Proposer: "apptest", Term: 1, NowMs: c.nowMs}
	b, next, results, err := c.buildWithAnswers(&spec, tx)
	if err != nil {
		c.t.Fatal(err)
	}
	if refused := results[0].Err; refused != nil {
		if mapChanged(refused.Message) {
			c.t.Fatalf("%s sends %+v: %v", from, messages, refused)
		}
		c.again(func() error {
			_, _, results, err := c.ex.Build(c.state, spec, []*chain.Tx{tx})
			switch {
			case err != nil:
				return err
			case results[0].Err == nil:
				return fmt.Errorf("the application is not deterministic: it rejects %s with %q, and then accepts it",
					raw.Payload, refused.Message)
			case results[0].Err.Message != refused.Message:
				return fmt.Errorf("the application is not deterministic: it rejects %s with %q, and then with %q",
					raw.Payload, refused.Message, results[0].Err.Message)
			}
			return nil
		})
		return api.Receipt{}, refused
	}
	c.accept(b, next)
	return api.Receipt{
		Hash: tx.Hash(), Height: next.Height(), BlockHash: b.Hash(), Events: api.NewTxEvents(next.Events(), 0),
	}, nil
}

// accept checks a block and its events, indexes it, and makes next the state of the chain.
func (c *Chain) accept(b *block.Block, next *chain.State) {
	c.t.Helper()
	c.check(b)
	err := cmp.Or(checkEventTypes(c.app, next.Events()), checkMigration(next), checkPostponed(next.Events()))
	if err != nil {
		c.t.Fatal(err)
	}
	if err := c.indexer.add(c.t.Context(), b, next.Events(), c.versions); err != nil {
		c.t.Fatal(err)
	}
	c.state = next
	c.blocks = append(c.blocks, b)
}

// check executes a block again, and fails the test if the result depends on anything but the state.
func (c *Chain) check(b *block.Block) {
	c.t.Helper()
	first, err := c.ex.Record(c.state, b)
	if err != nil {
		c.t.Fatal(err)
	}
	c.warnings.add(first.Usage())
	c.again(func() error {
		second, err := c.ex.Record(c.state, b)
		if err != nil {
			return err
		}
		if d := first.Compare(second); d != nil {
			return d
		}
		return nil
	})
	if _, err := c.ex.Apply(c.state, b); err != nil { // the very first execution may have been another one
		c.t.Fatalf("the application is not deterministic: %v", err)
	}
}

// Query has the application answer GET /v1/app/PATH, and decodes the answer into a pointer. path may end with a query,
// as in "book?pair=gold". It returns the error of the application.
func (c *Chain) Query(path string, answer any) error {
	c.t.Helper()
	u, err := url.Parse(path)
	if err != nil {
		c.t.Fatal(err)
	}
	text, usage, err := c.ex.MeasureQuery(c.t.Context(), c.state, u.Path, u.Query())
	if errors.Is(err, chain.ErrMapChanged) {
		c.t.Fatalf("the query %s: %v", path, err)
	}
	c.warnings.add(usage)
	if err != nil {
		return err
	}
	if err := json.Unmarshal(text, answer); err != nil {
		c.t.Fatalf("the answer to %s is %s: %v", path, text, err)
	}
	return nil
}

// Balance returns the balance of an account.
func (c *Chain) Balance(of, asset string) string { return c.BalanceOf(Account(of), asset) }

// BalanceOf is Balance for an account without a name, such as a [chain.ModuleAccount].
func (c *Chain) BalanceOf(of chain.PublicKey, asset string) string {
	c.t.Helper()
	amount, err := c.Reader().Balance(of, asset)
	if err != nil {
		c.t.Fatal(err)
	}
	return amount.String()
}

// Root returns the root of the present state, in hex. It covers the events of all blocks, too. The same test gives the
// same root on every machine, so a test that compares it with a constant shows that released code has not changed.
func (c *Chain) Root() string { return c.state.Root().String() }

// Reader returns a reader of the application's present state.
func (c *Chain) Reader() chain.Reader { return c.state.View(c.app.Name()) }
