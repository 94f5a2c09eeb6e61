package chain

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
)

// newHookedApp returns an App that supports transfers, plus the given hooks.
func newHookedApp(version string, hooks ...Handler) App {
	return App{Name: "ledger", Version: version, Handlers: append(Handlers{Transfers()}, hooks...)}
}

// hookedLedger returns the Ledger with a different version and additional hooks.
func hookedLedger(version string, hooks ...Handler) App {
	app := renamed(version)
	app.Handlers = append(app.Handlers, hooks...)
	return app
}

func TestLostHookIsRejected(t *testing.T) {
	admit, migrate := OnAdmit(admitAll), OnMigrate("0", func(*Context) error { return nil })
	for _, test := range []struct {
		app  App
		want string
	}{
		{hookedLedger("1", admit, admit), "OnAdmit is registered twice"},
		{newHookedApp("1", admit, admit), "OnAdmit is registered twice"},
		{newHookedApp("1", migrate, migrate), "OnMigrate is registered twice"},
		{newHookedApp("0", migrate), "pass the previous version"},
		{newHookedApp("1", OnAdmit(nil)), "OnAdmit: the function is nil"},
		{newHookedApp("1", OnMigrate("0", nil)), "OnMigrate: the function is nil"},
		{newHookedApp("1", OnMigrate("", func(*Context) error { return nil })), "OnMigrate: version"},
	} {
		_, err := New(testGenesis(nil), test.app)
		if !errors.Is(err, ErrBadApp) || !strings.Contains(err.Error(), test.want) {
			t.Errorf("got %v, want %q", err, test.want)
		}
	}
}

type nilIndexer struct{ Indexer }

func TestInvalidDeclarationIsRejected(t *testing.T) {
	add := func(h Handler) func(*App) { return func(a *App) { a.Handlers = append(a.Handlers, h) } }
	events := func(e ...EventType) func(*App) { return func(a *App) { a.Events = e } }
	sold := Emits[struct{}]("sold")
	for _, test := range []struct {
		change func(*App)
		want   string
	}{
		{func(a *App) { a.Name = "" }, `Name is ""`},
		{func(a *App) { a.Version = "" }, `Version of ledger is ""`},
		{func(a *App) { a.Handlers = nil }, "has no message types"},
		{func(a *App) { a.Loader = (*echoLoader)(nil) }, "Loader is a nil"},
		{func(a *App) { a.Indexer = (*nilIndexer)(nil) }, "Indexer is a nil"},
		{add(On[struct{}]("buy", nil)), `"buy": the function is nil`},
		{add(OnTime[struct{}]("expire", nil)), `"expire": the function is nil`},
		{add(On("", ignore[struct{}])), "is empty or appears twice"},
		{add(Transfers()), "is empty or appears twice"},
		{add(OnTime("transfer", ignore[struct{}])), "is empty or appears twice"},
		{add(Uses(nil)), "argument 1 of Uses"},
		{add(Uses(NewCounter("ids"), (*Map[string, string])(nil))), "argument 2 of Uses"},
		{add(Uses(Counter{})), "argument 1 of Uses"},
		{events(sold, sold), "declared twice"},
		{events(Emits[struct{}]("")), "not a valid name"},
		{events(Emits[struct{}](EventFee)), "reserved"},
		{events(EventType{Name: "sold"}), "chain.Emits"},
	} {
		app := Ledger()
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
	if _, _, err := newExecutor(t, g, newHookedApp(LedgerVersion)).Genesis(nil); !errors.Is(err, ErrBadField) {
		t.Errorf("got %v, want ErrBadField", err)
	}
}

func TestVersionsThatShareASliceAreRejected(t *testing.T) {
	buy, sell := On("buy", ignore[struct{}]), On("sell", ignore[struct{}])
	query := func(path string) QueryHandler { return OnQuery(path, emptyQuery[struct{}]) }
	for name, test := range map[string]struct {
		derive func(a, b *App) // b starts as a copy of a
		shared string
	}{
		"appended to a full slice": {func(_, b *App) { b.Handlers = append(b.Handlers, buy) }, ""},
		"cloned":                   {func(_, b *App) { b.Handlers = slices.Clone(b.Handlers) }, ""},
		"replaced in place":        {func(_, b *App) { b.Handlers[0] = buy }, "Handlers"},
		"both appended a handler": {func(a, b *App) {
			base := append(make(Handlers, 0, 2), Transfers())
			a.Handlers, b.Handlers = append(base, buy), append(base, sell)
		}, "Handlers"},
		"both appended a query": {func(a, b *App) {
			b.Handlers = slices.Clone(b.Handlers)
			base := slices.Grow(a.Queries, 2)
			a.Queries, b.Queries = append(base, query("a")), append(base, query("b"))
		}, "Queries"},
		"both appended an event": {func(a, b *App) {
			b.Handlers = slices.Clone(b.Handlers)
			base := slices.Grow(a.Events, 2)
			a.Events, b.Events = append(base, Emits[struct{}]("a")), append(base, Emits[struct{}]("b"))
		}, "Events"},
	} {
		a := App{
			Name: "shop", Version: "a", Handlers: Handlers{Transfers()},
			Queries: Queries{query("all")}, Events: []EventType{Emits[struct{}]("sold")},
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
	app := newHookedApp(LedgerVersion, Uses(NewMap[string, string]("posts")), OnTime("expire", ignore[struct{}]))
	app.Queries = Queries{OnQuery("count", emptyQuery[struct{}])}
	copied := Renamed(app, []string{LedgerVersion})[0]
	first, s := newChain(t, testGenesis(nil), app)
	clear(app.Handlers)
	clear(app.Queries)
	for _, e := range []*Executor{first, newExecutor(t, testGenesis(nil), copied)} {
		maps, err := e.Maps(s)
		must(t, err)
		_, err = e.Query(t.Context(), s, "count", nil)
		must(t, err)
		if types := e.MessageTypes(LedgerVersion); len(maps) != 1 || len(types) != 2 ||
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
	admit := OnAdmit(func(*Context, TxInfo) error {
		calls++
		return nil
	})
	prepended := Ledger()
	prepended.Handlers = append(Handlers{admit}, prepended.Handlers...)
	for name, test := range map[string]struct {
		app   App
		fees  string
		calls int
	}{
		"another handler": {hookedLedger(LedgerVersion, On("buy", ignore[struct{}])), "7", 0},
		"appended":        {hookedLedger(LedgerVersion, admit), "0", 1},
		"prepended":       {prepended, "0", 1},
	} {
		calls = 0
		e, s := newChain(t, g, test.app)
		_, next, _ := mustBuild(t, e, s, mustParse(t, e, ws[0].transfer(0, ws[1].pub, "5"))...)
		fees := balance(t, next, ModuleAccount("ledger", "fees"), NativeAsset)
		if fees != test.fees || calls != test.calls || balance(t, next, ws[1].pub, NativeAsset) != "1005" {
			t.Errorf("%s: collected %s in fees, and called admit %d times", name, fees, calls)
		}
	}
}

// Version c is a copy of version b, including b's migration.
func TestMigrationIsNotInherited(t *testing.T) {
	var ran []string
	from := func(version string) Handler {
		return OnMigrate(version, func(*Context) error {
			ran = append(ran, version)
			return nil
		})
	}
	g := testGenesis(nil)
	g.ChainVersion = "b"
	for _, test := range []struct {
		next         App
		ran, refusal string
	}{
		{newHookedApp("c", from("a")), "", "has a migration from a, but the chain is upgrading from b"},
		{newHookedApp("c", from("a"), from("b")), "b", "<nil>"},
		{newHookedApp("c"), "", "<nil>"},
		{Renamed(newHookedApp("b", from("a")), []string{"c"})[0], "", "<nil>"},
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
	admit := OnAdmit(admitAll)
	_, s := newChain(t, upgradeGenesis(nil), newHookedApp("a"))
	for name, test := range map[string]struct {
		apps []App
		want string
	}{
		"kept":            {[]App{newHookedApp("a", admit), newHookedApp("b", admit)}, "[]"},
		"added":           {[]App{newHookedApp("a"), newHookedApp("b", admit)}, "[]"},
		"never had":       {[]App{newHookedApp("a"), newHookedApp("b")}, "[]"},
		"dropped":         {[]App{newHookedApp("a", admit), newHookedApp("b")}, "[version b drops"},
		"fee kept":        {[]App{hookedLedger("a"), hookedLedger("b")}, "[]"},
		"only fee left":   {[]App{hookedLedger("a", admit), hookedLedger("b")}, "[version b drops"},
		"only old":        {[]App{newHookedApp("a", admit)}, "[cannot check"},
		"only new":        {[]App{newHookedApp("b")}, "[cannot check"},
		"only new, admit": {[]App{newHookedApp("b", admit)}, "[]"},
	} {
		got := newExecutor(t, upgradeGenesis(nil), test.apps...).UpgradeWarnings(s, "b")
		if !strings.HasPrefix(fmt.Sprint(got), test.want) {
			t.Errorf("%s: got %q, want %s", name, got, test.want)
		}
	}
}
