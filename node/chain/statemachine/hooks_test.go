package statemachine

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/baton-ha/baton/node/chain"
)

// newHookedApp returns an App that supports transfers, plus the given hooks.
func newHookedApp(version string, hooks ...chain.Handler) chain.App {
	return chain.App{Name: "ledger", Version: version, Handlers: append(chain.Handlers{chain.Transfers()}, hooks...)}
}

// hookedLedger returns the Ledger with a different version and additional hooks.
func hookedLedger(version string, hooks ...chain.Handler) chain.App {
	app := renamed(version)
	app.Handlers = append(app.Handlers, hooks...)
	return app
}

func TestLostHookIsRejected(t *testing.T) {
	admit, migrate := chain.OnAdmit(admitAll), chain.OnMigrate("0", func(*chain.Context) error { return nil })
	for _, test := range []struct {
		app  chain.App
		want string
	}{
		{hookedLedger("1", admit, admit), "OnAdmit is registered twice"},
		{newHookedApp("1", admit, admit), "OnAdmit is registered twice"},
		{newHookedApp("1", migrate, migrate), "OnMigrate is registered twice"},
		{newHookedApp("0", migrate), "pass the previous version"},
		{newHookedApp("1", chain.OnAdmit(nil)), "OnAdmit: the function is nil"},
		{newHookedApp("1", chain.OnMigrate("0", nil)), "OnMigrate: the function is nil"},
		{newHookedApp("1", chain.OnMigrate("", func(*chain.Context) error { return nil })), "OnMigrate: version"},
	} {
		_, err := New(testGenesis(nil), test.app)
		if !errors.Is(err, ErrBadApp) || !strings.Contains(err.Error(), test.want) {
			t.Errorf("got %v, want %q", err, test.want)
		}
	}
}

type (
	nilIndexer struct{ chain.Indexer }
	nilWorker  struct{ chain.Worker }
)

func TestInvalidDeclarationIsRejected(t *testing.T) {
	add := func(h chain.Handler) func(*chain.App) {
		return func(a *chain.App) { a.Handlers = append(a.Handlers, h) }
	}
	events := func(e ...chain.EventType) func(*chain.App) { return func(a *chain.App) { a.Events = e } }
	sold := chain.Emits[struct{}]("sold")
	for _, test := range []struct {
		change func(*chain.App)
		want   string
	}{
		{func(a *chain.App) { a.Name = "" }, `Name is ""`},
		{func(a *chain.App) { a.Version = "" }, `Version of ledger is ""`},
		{func(a *chain.App) { a.Handlers = nil }, "has no message types"},
		{func(a *chain.App) { a.Loader = (*echoLoader)(nil) }, "Loader is a nil"},
		{func(a *chain.App) { a.Indexer = (*nilIndexer)(nil) }, "Indexer is a nil"},
		{func(a *chain.App) { a.Worker = (*nilWorker)(nil) }, "Worker is a nil"},
		{add(chain.On[struct{}]("buy", nil)), `"buy": the function is nil`},
		{add(chain.OnTime[struct{}]("expire", nil)), `"expire": the function is nil`},
		{add(chain.On("", ignore[struct{}])), "is empty or appears twice"},
		{add(chain.Transfers()), "is empty or appears twice"},
		{add(chain.OnTime("transfer", ignore[struct{}])), "is empty or appears twice"},
		{add(chain.Uses(nil)), "argument 1 of Uses"},
		{add(chain.Uses(chain.NewCounter("ids"), (*chain.Map[string, string])(nil))), "argument 2 of Uses"},
		{add(chain.Uses(chain.Counter{})), "argument 1 of Uses"},
		{events(sold, sold), "declared twice"},
		{events(chain.Emits[struct{}]("")), "not a valid name"},
		{events(chain.Emits[struct{}](chain.EventFee)), "reserved"},
		{events(chain.EventType{Name: "sold"}), "chain.Emits"},
	} {
		app := chain.Ledger()
		test.change(&app)
		_, err := New(testGenesis(nil), app)
		if !errors.Is(err, ErrBadApp) || !strings.Contains(err.Error(), test.want) {
			t.Errorf("got %v, want %q", err, test.want)
		}
	}
}

// Without a Genesis function, nothing would read the settings in the genesis file.
func TestAppSectionRequiresGenesis(t *testing.T) {
	g := testGenesis(nil)
	g.App = []byte(`{"fee":"5"}`)
	if _, _, err := newExecutor(t, g, newHookedApp(chain.LedgerVersion)).Genesis(nil); !errors.Is(err,
		chain.ErrBadField) {
		t.Errorf("got %v, want ErrBadField", err)
	}
}

func TestVersionsThatShareASliceAreRejected(t *testing.T) {
	buy, sell := chain.On("buy", ignore[struct{}]), chain.On("sell", ignore[struct{}])
	query := func(path string) chain.QueryHandler { return chain.OnQuery(path, emptyQuery[struct{}]) }
	for name, test := range map[string]struct {
		derive func(a, b *chain.App) // b starts as a copy of a
		shared string
	}{
		"appended to a full slice": {func(_, b *chain.App) {
			b.Handlers, b.Queries, b.Events = append(b.Handlers, buy), nil, nil
		}, ""},
		"cloned": {func(_, b *chain.App) {
			b.Handlers, b.Queries, b.Events = slices.Clone(b.Handlers), slices.Clone(b.Queries), slices.Clone(b.Events)
		}, ""},
		"replaced a handler in place": {func(_, b *chain.App) { b.Handlers[0] = buy }, "Handlers"},
		"replaced a query in place": {func(_, b *chain.App) {
			b.Handlers, b.Events = slices.Clone(b.Handlers), nil
			b.Queries[0] = query("b")
		}, "Queries"},
		"replaced an event in place": {func(_, b *chain.App) {
			b.Handlers, b.Queries = slices.Clone(b.Handlers), nil
			b.Events[0] = chain.Emits[struct{}]("b")
		}, "Events"},
		"both appended a handler": {func(a, b *chain.App) {
			base := append(make(chain.Handlers, 0, 2), chain.Transfers())
			a.Handlers, b.Handlers = append(base, buy), append(base, sell)
		}, "Handlers"},
		"both appended a query": {func(a, b *chain.App) {
			b.Handlers = slices.Clone(b.Handlers)
			base := slices.Grow(a.Queries, 2)
			a.Queries, b.Queries = append(base, query("a")), append(base, query("b"))
		}, "Queries"},
		"both appended an event": {func(a, b *chain.App) {
			b.Handlers, b.Queries = slices.Clone(b.Handlers), nil
			base := slices.Grow(a.Events, 2)
			a.Events, b.Events = append(base, chain.Emits[struct{}]("a")), append(base, chain.Emits[struct{}]("b"))
		}, "Events"},
	} {
		a := chain.App{
			Name: "shop", Version: "a", Handlers: chain.Handlers{chain.Transfers()},
			Queries: chain.Queries{query("all")}, Events: []chain.EventType{chain.Emits[struct{}]("sold")},
		}
		b := a
		b.Version = "b"
		test.derive(&a, &b)
		_, err := New(testGenesis(nil), b, a)
		refused := errors.Is(err, ErrBadApp) && strings.Contains(err.Error(), "share the slice "+test.shared)
		if test.shared == "" && err != nil || test.shared != "" && !refused {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// A copy keeps every declaration, and changing the original afterwards affects neither the copy nor an executor.
func TestCopiesKeepDeclarations(t *testing.T) {
	app := newHookedApp(chain.LedgerVersion, chain.Uses(chain.NewMap[string, string]("posts")),
		chain.OnTime("expire", ignore[struct{}]))
	app.Queries = chain.Queries{chain.OnQuery("count", emptyQuery[struct{}])}
	copied := chain.Renamed(app, []string{chain.LedgerVersion})[0]
	first, s := newChain(t, testGenesis(nil), app)
	clear(app.Handlers)
	clear(app.Queries)
	for _, e := range []*Executor{first, newExecutor(t, testGenesis(nil), copied)} {
		maps, err := e.Maps(s)
		must(t, err)
		_, err = e.Query(t.Context(), s, "count", nil)
		must(t, err)
		if types := e.MessageTypes(chain.LedgerVersion); len(maps) != 1 || len(types) != 2 ||
			e.Describe(s).Messages[0].Name != "transfer" {
			t.Errorf("got maps %v and message types %v", maps, types)
		}
	}
}

func TestOnAdmitReplacesLedgerFee(t *testing.T) {
	ws := newWallets(2)
	g := testGenesis(ws)
	g.App = []byte(`{"fee":"7"}`)
	calls := 0
	admit := chain.OnAdmit(func(*chain.Context, chain.TxInfo) error {
		calls++
		return nil
	})
	prepended := chain.Ledger()
	prepended.Handlers = append(chain.Handlers{admit}, prepended.Handlers...)
	for name, test := range map[string]struct {
		app   chain.App
		fees  string
		calls int
	}{
		"another handler": {hookedLedger(chain.LedgerVersion, chain.On("buy", ignore[struct{}])), "7", 0},
		"appended":        {hookedLedger(chain.LedgerVersion, admit), "0", 1},
		"prepended":       {prepended, "0", 1},
	} {
		calls = 0
		e, s := newChain(t, g, test.app)
		_, next, _ := mustBuild(t, e, s, mustParse(t, e, ws[0].transfer(0, ws[1].pub, "5"))...)
		fees := balance(t, next, chain.ModuleAccount("ledger", "fees"), chain.NativeAsset)
		if fees != test.fees || calls != test.calls || balance(t, next, ws[1].pub, chain.NativeAsset) != "1005" {
			t.Errorf("%s: collected %s in fees, and called admit %d times", name, fees, calls)
		}
	}
}

// Version c is a copy of version b, including b's migration.
func TestMigrationIsNotInherited(t *testing.T) {
	var ran []string
	from := func(version string) chain.Handler {
		return chain.OnMigrate(version, func(*chain.Context) error {
			ran = append(ran, version)
			return nil
		})
	}
	g := testGenesis(nil)
	g.ChainVersion = "b"
	for _, test := range []struct {
		next         chain.App
		ran, refusal string
	}{
		{newHookedApp("c", from("a")), "", "has a migration from a, but the chain is upgrading from b"},
		{newHookedApp("c", from("a"), from("b")), "b", "<nil>"},
		{newHookedApp("c"), "", "<nil>"},
		{chain.Renamed(newHookedApp("b", from("a")), []string{"c"})[0], "", "<nil>"},
	} {
		ran = nil
		e, s := newChain(t, g, test.next, newHookedApp("b", from("a")))
		_, err := e.TryMigrate(t.Context(), s, "c")
		if strings.Join(ran, " ") != test.ran || !strings.Contains(fmt.Sprint(err), test.refusal) {
			t.Errorf("got migrations %q and %v, want %q and %s", ran, err, test.ran, test.refusal)
		}
	}
}

func TestUpgradeWarnings(t *testing.T) {
	admit := chain.OnAdmit(admitAll)
	_, s := newChain(t, upgradeGenesis(nil), newHookedApp("a"))
	for name, test := range map[string]struct {
		apps []chain.App
		want string
	}{
		"kept":            {[]chain.App{newHookedApp("a", admit), newHookedApp("b", admit)}, "[]"},
		"added":           {[]chain.App{newHookedApp("a"), newHookedApp("b", admit)}, "[]"},
		"never had":       {[]chain.App{newHookedApp("a"), newHookedApp("b")}, "[]"},
		"dropped":         {[]chain.App{newHookedApp("a", admit), newHookedApp("b")}, "[version b drops"},
		"fee kept":        {[]chain.App{hookedLedger("a"), hookedLedger("b")}, "[]"},
		"only fee left":   {[]chain.App{hookedLedger("a", admit), hookedLedger("b")}, "[version b drops"},
		"only old":        {[]chain.App{newHookedApp("a", admit)}, "[cannot check"},
		"only new":        {[]chain.App{newHookedApp("b")}, "[cannot check"},
		"only new, admit": {[]chain.App{newHookedApp("b", admit)}, "[]"},
	} {
		got := newExecutor(t, upgradeGenesis(nil), test.apps...).UpgradeWarnings(s, "b")
		if !strings.HasPrefix(fmt.Sprint(got), test.want) {
			t.Errorf("%s: got %q, want %s", name, got, test.want)
		}
	}
}
