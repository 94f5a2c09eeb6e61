package chain

import (
	"errors"
	"fmt"
	"strings"
	"testing"
)

// hookedApp is an App that supports transfers, plus the hooks that a test registers.
type hookedApp struct {
	Handlers
	version string
}

func newHookedApp(version string, hooks ...Handler) hookedApp {
	return hookedApp{append(Handlers{Transfers()}, hooks...), version}
}

func (hookedApp) Name() string                     { return "ledger" }
func (h hookedApp) CodeVersion() string            { return h.version }
func (hookedApp) Genesis(*Context, *Genesis) error { return nil }

// Each of these types has one method that the chain would not call. Only the name and the receiver matter.
type (
	valueAdmit           struct{ hookedApp }
	pointerAdmit         struct{ hookedApp }
	valueMigrate         struct{ hookedApp }
	pointerMigrate       struct{ hookedApp }
	pointerQuery         struct{ hookedApp }
	pointerQueryTypes    struct{ hookedApp }
	pointerFetch         struct{ hookedApp }
	pointerCheckResponse struct{ hookedApp }
	pointerIndex         struct{ hookedApp }
	pointerIndexSchema   struct{ hookedApp }
	pointerMessages      struct{ hookedApp }
	pointerEventTypes    struct{ hookedApp }
	pointerWork          struct{ hookedApp }
	pointerCommands      struct{ hookedApp }
)

func (valueAdmit) Admit(*Context, TxInfo) error        { return nil }
func (*pointerAdmit) Admit(*Context, TxInfo) error     { return nil }
func (valueMigrate) Migrate(*Context) error            { return nil }
func (*pointerMigrate) Migrate(*Context, string) error { return nil }
func (*pointerQuery) Query()                           {}
func (*pointerQueryTypes) QueryTypes()                 {}
func (*pointerFetch) Fetch()                           {}
func (*pointerCheckResponse) CheckResponse()           {}
func (*pointerIndex) Index()                           {}
func (*pointerIndexSchema) IndexSchema()               {}
func (*pointerMessages) Messages()                     {}
func (*pointerEventTypes) EventTypes() []EventType     { return nil }
func (*pointerWork) Work()                             {}
func (*pointerCommands) Commands()                     {}

// wrapper forwards only the methods of App, so it hides the Handlers of the App inside.
type wrapper struct{ App }

// delegatingApp keeps its Handlers in a named field.
type delegatingApp struct {
	Ledger
	inner Handlers
}

func TestHiddenHookIsRejected(t *testing.T) {
	admit, migrate := OnAdmit(admitAll), OnMigrate("0", func(*Context) error { return nil })
	for name, app := range map[string]App{
		"OnAdmit":      wrapper{newHookedApp("1", admit)},
		"OnMigrate":    wrapper{newHookedApp("1", migrate)},
		"two wrappers": &wrapper{wrapper{new(newHookedApp("1", admit))}},
		"renamed":      Renamed(wrapper{newHookedApp("1", admit)}, []string{"2"})[0],
		"named field":  delegatingApp{inner: Handlers{admit}},
	} {
		_, err := New(testGenesis(nil), app)
		if !errors.Is(err, ErrBadApp) || !strings.Contains(err.Error(), "does not embed its Handlers") {
			t.Errorf("%s: got %v", name, err)
		}
	}
	if _, err := New(testGenesis(nil), wrapper{newHookedApp("1")}); err != nil {
		t.Errorf("a wrapper that hides no hook: %v", err)
	}
}

func TestLostHookIsRejected(t *testing.T) {
	h := newHookedApp("1")
	admit, migrate := OnAdmit(admitAll), OnMigrate("0", func(*Context) error { return nil })
	for _, test := range []struct {
		app  App
		want string
	}{
		{valueAdmit{h}, "chain.OnAdmit"},
		{pointerAdmit{h}, "chain.OnAdmit"},
		{&pointerAdmit{h}, "chain.OnAdmit"},
		{Renamed(pointerAdmit{h}, []string{"2"})[0], "chain.OnAdmit"},
		{valueMigrate{h}, "chain.OnMigrate"},
		{pointerMigrate{h}, "chain.OnMigrate"},
		{pointerQuery{h}, "method Query is"},
		{pointerQueryTypes{h}, "method QueryTypes is"},
		{pointerFetch{h}, "method Fetch is"},
		{pointerCheckResponse{h}, "method CheckResponse is"},
		{pointerIndex{h}, "method Index is"},
		{pointerIndexSchema{h}, "method IndexSchema is"},
		{pointerMessages{h}, "method Messages is"},
		{pointerEventTypes{h}, "method EventTypes is"},
		{pointerWork{h}, "method Work is"},
		{pointerCommands{h}, "method Commands is"},
		{newHookedApp("1", admit, admit), "OnAdmit is registered twice"},
		{newHookedApp("1", migrate, migrate), "OnMigrate is registered twice"},
		{newHookedApp("0", migrate), "pass the previous version"},
		{newHookedApp("1", OnAdmit(nil)), "OnAdmit: the function is nil"},
		{newHookedApp("1", OnMigrate("0", nil)), "OnMigrate: the function is nil"},
		{newHookedApp("1", OnMigrate("", migrate.migrate)), "OnMigrate: version"},
	} {
		_, err := New(testGenesis(nil), test.app)
		if !errors.Is(err, ErrBadApp) || !strings.Contains(err.Error(), test.want) {
			t.Errorf("%T: got %v, want %q", test.app, err, test.want)
		}
	}
	if _, err := New(testGenesis(nil), &pointerEventTypes{h}); err != nil {
		t.Errorf("a pointer receiver is valid if the application is a pointer: %v", err)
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

// customDecoder decodes its own messages, and embeds Handlers only to register a hook.
type customDecoder struct{ hookedApp }

func (customDecoder) MessageTypes() []string { return []string{"raw"} }

func TestHooksDoNotHideOpaqueMessages(t *testing.T) {
	d := Describe(customDecoder{hookedApp{Handlers{OnAdmit(admitAll)}, "1"}})
	if len(d.Opaque) != 1 || d.Opaque[0] != "raw" {
		t.Errorf("the opaque message types are %q", d.Opaque)
	}
}

// hookedLedger extends the Ledger, so it charges the Ledger's fee unless it registers OnAdmit.
type hookedLedger struct {
	Ledger
	hookList
}

// hookList embeds Handlers one level deeper than the Ledger, whose methods therefore take precedence.
type hookList struct{ Handlers }

func TestUpgradeWarnings(t *testing.T) {
	admit := OnAdmit(admitAll)
	ledger := func(version string, hooks ...Handler) App {
		return Renamed(hookedLedger{hookList: hookList{hooks}}, []string{version})[0]
	}
	_, s := newChain(t, upgradeGenesis(nil), newHookedApp("a"))
	for name, test := range map[string]struct {
		apps []App
		want string
	}{
		"kept":            {[]App{newHookedApp("a", admit), newHookedApp("b", admit)}, "[]"},
		"added":           {[]App{newHookedApp("a"), newHookedApp("b", admit)}, "[]"},
		"never had":       {[]App{newHookedApp("a"), newHookedApp("b")}, "[]"},
		"dropped":         {[]App{newHookedApp("a", admit), newHookedApp("b")}, "[version b drops"},
		"fee kept":        {[]App{ledger("a"), ledger("b")}, "[]"},
		"only fee left":   {[]App{ledger("a", admit), ledger("b")}, "[version b drops"},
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
