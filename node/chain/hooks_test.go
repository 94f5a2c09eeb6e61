package chain

import (
	"errors"
	"fmt"
	"strings"
	"testing"
)

// hooked is an App that supports transfers, plus the hooks that a test registers.
type hooked struct {
	Handlers
	version string
}

func newHooked(version string, hooks ...Handler) hooked {
	return hooked{append(Handlers{Transfers()}, hooks...), version}
}

func (hooked) Name() string                     { return "ledger" }
func (h hooked) CodeVersion() string            { return h.version }
func (hooked) Genesis(*Context, *Genesis) error { return nil }

// Each of these types has one method that the chain would not call. Only the name and the receiver matter.
type (
	valueAdmit         struct{ hooked }
	pointerAdmit       struct{ hooked }
	valueMigrate       struct{ hooked }
	pointerMigrate     struct{ hooked }
	pointerQuery       struct{ hooked }
	pointerQueryTypes  struct{ hooked }
	pointerFetch       struct{ hooked }
	pointerCheckAnswer struct{ hooked }
	pointerIndex       struct{ hooked }
	pointerIndexSchema struct{ hooked }
	pointerMessages    struct{ hooked }
	pointerEventTypes  struct{ hooked }
	pointerWork        struct{ hooked }
	pointerCommands    struct{ hooked }
)

func (valueAdmit) Admit(*Context, TxInfo) error        { return nil }
func (*pointerAdmit) Admit(*Context, TxInfo) error     { return nil }
func (valueMigrate) Migrate(*Context) error            { return nil }
func (*pointerMigrate) Migrate(*Context, string) error { return nil }
func (*pointerQuery) Query()                           {}
func (*pointerQueryTypes) QueryTypes()                 {}
func (*pointerFetch) Fetch()                           {}
func (*pointerCheckAnswer) CheckAnswer()               {}
func (*pointerIndex) Index()                           {}
func (*pointerIndexSchema) IndexSchema()               {}
func (*pointerMessages) Messages()                     {}
func (*pointerEventTypes) EventTypes() []EventType     { return nil }
func (*pointerWork) Work()                             {}
func (*pointerCommands) Commands()                     {}

// wrapper forwards only the methods of App, so it hides the Handlers of the App inside.
type wrapper struct{ App }

// delegating keeps its Handlers in a named field.
type delegating struct {
	Ledger
	inner Handlers
}

func TestHiddenHookIsRejected(t *testing.T) {
	admit, migrate := OnAdmit(admitAll), OnMigrate("0", func(*Context) error { return nil })
	for name, app := range map[string]App{
		"OnAdmit":      wrapper{newHooked("1", admit)},
		"OnMigrate":    wrapper{newHooked("1", migrate)},
		"two wrappers": &wrapper{wrapper{new(newHooked("1", admit))}},
		"renamed":      Renamed(wrapper{newHooked("1", admit)}, []string{"2"})[0],
		"named field":  delegating{inner: Handlers{admit}},
	} {
		_, err := New(testGenesis(nil), app)
		if !errors.Is(err, ErrBadApp) || !strings.Contains(err.Error(), "does not embed its Handlers") {
			t.Errorf("%s: got %v", name, err)
		}
	}
	if _, err := New(testGenesis(nil), wrapper{newHooked("1")}); err != nil {
		t.Errorf("a wrapper that hides no hook: %v", err)
	}
}

func TestLostHookIsRejected(t *testing.T) {
	h := newHooked("1")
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
		{pointerCheckAnswer{h}, "method CheckAnswer is"},
		{pointerIndex{h}, "method Index is"},
		{pointerIndexSchema{h}, "method IndexSchema is"},
		{pointerMessages{h}, "method Messages is"},
		{pointerEventTypes{h}, "method EventTypes is"},
		{pointerWork{h}, "method Work is"},
		{pointerCommands{h}, "method Commands is"},
		{newHooked("1", admit, admit), "OnAdmit is registered twice"},
		{newHooked("1", migrate, migrate), "OnMigrate is registered twice"},
		{newHooked("0", migrate), "pass the previous version"},
		{newHooked("1", OnAdmit(nil)), "OnAdmit: the function is nil"},
		{newHooked("1", OnMigrate("0", nil)), "OnMigrate: the function is nil"},
		{newHooked("1", OnMigrate("", migrate.migrate)), "OnMigrate: version"},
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
		{newHooked("c", from("a")), "", "has a migration from a, but the chain is upgrading from b"},
		{newHooked("c", from("a"), from("b")), "b", "<nil>"},
		{newHooked("c"), "", "<nil>"},
		{Renamed(newHooked("b", from("a")), []string{"c"})[0], "", "<nil>"},
	} {
		ran = nil
		e, s := newChain(t, g, test.next, newHooked("b", from("a")))
		_, err := e.TryMigrate(t.Context(), s, "c")
		if strings.Join(ran, " ") != test.ran || !strings.Contains(fmt.Sprint(err), test.refusal) {
			t.Errorf("got migrations %q and %v, want %q and %s", ran, err, test.ran, test.refusal)
		}
	}
}

// ownDecoder decodes its own messages, and embeds Handlers only to register a hook.
type ownDecoder struct{ hooked }

func (ownDecoder) MessageTypes() []string { return []string{"raw"} }

func TestHooksDoNotHideOpaqueMessages(t *testing.T) {
	d := Describe(ownDecoder{hooked{Handlers{OnAdmit(admitAll)}, "1"}})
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
	_, s := newChain(t, upgradeGenesis(nil), newHooked("a"))
	for name, test := range map[string]struct {
		apps []App
		want string
	}{
		"kept":            {[]App{newHooked("a", admit), newHooked("b", admit)}, "[]"},
		"added":           {[]App{newHooked("a"), newHooked("b", admit)}, "[]"},
		"never had":       {[]App{newHooked("a"), newHooked("b")}, "[]"},
		"dropped":         {[]App{newHooked("a", admit), newHooked("b")}, "[version b drops"},
		"fee kept":        {[]App{ledger("a"), ledger("b")}, "[]"},
		"only fee left":   {[]App{ledger("a", admit), ledger("b")}, "[version b drops"},
		"only old":        {[]App{newHooked("a", admit)}, "[cannot check"},
		"only new":        {[]App{newHooked("b")}, "[cannot check"},
		"only new, admit": {[]App{newHooked("b", admit)}, "[]"},
	} {
		got := newExecutor(t, upgradeGenesis(nil), test.apps...).UpgradeWarnings(s, "b")
		if !strings.HasPrefix(fmt.Sprint(got), test.want) {
			t.Errorf("%s: got %q, want %s", name, got, test.want)
		}
	}
}
