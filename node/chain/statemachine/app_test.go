package statemachine

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/baton-ha/baton/blockstore/merkle"
	"github.com/baton-ha/baton/node/chain"
)

// counter returns an App whose state is a number. The "add" message increments it, "fail" increments it and then
// returns an error, "put" and "drop" set and delete keys, and "time" stores the Context's time.
func counter(version string) chain.App { return counterWith(version, storeTime) }

// counterWith returns a counter with the given handler for the "time" message.
func counterWith(version string, onTime func(*chain.Context, struct{}) error) chain.App {
	type entry struct {
		Key   string `json:"key"`
		Value string `json:"value"`
	}
	return chain.App{
		Name: "counter", Version: version,
		Genesis: func(ctx *chain.Context, g *chain.Genesis) error {
			return ctx.Set([]byte("n"), binary.BigEndian.AppendUint64(nil, uint64(len(g.Balances))))
		},
		Handlers: chain.Handlers{
			chain.On("add", increment),
			chain.On("fail", func(ctx *chain.Context, m struct{}) error {
				return cmp.Or(increment(ctx, m), errors.New("as asked"))
			}),
			chain.On("put", func(ctx *chain.Context, m entry) error { return ctx.Set([]byte(m.Key), []byte(m.Value)) }),
			chain.On("drop", func(ctx *chain.Context, m keyMessage) error { return ctx.Delete([]byte(m.Key)) }),
			chain.On("time", onTime),
			chain.On("pay", payAll),
		},
	}
}

func increment(ctx *chain.Context, _ struct{}) error {
	data, ok, err := ctx.Get([]byte("n"))
	if err != nil {
		return err
	}
	if !ok {
		return errors.New("no counter")
	}
	err = ctx.Set([]byte("n"), binary.BigEndian.AppendUint64(nil, binary.BigEndian.Uint64(data)+1))
	data[0] = 0xff // must not affect the state
	return err
}

func storeTime(ctx *chain.Context, _ struct{}) error {
	return ctx.Set([]byte("time"), fmt.Appendf(nil, "%d %d %s", ctx.Height(), ctx.TimeMs(), ctx.Sender()))
}

func payAll(ctx *chain.Context, _ struct{}) error {
	held, err := ctx.Balance(ctx.Sender(), chain.NativeAsset)
	if err != nil {
		return err
	}
	return ctx.Transfer(ctx.Sender(), chain.PublicKey{2}, chain.NativeAsset, held)
}

func counterGenesis(ws []wallet) *chain.Genesis {
	g := testGenesis(ws)
	g.ChainVersion = "c1"
	return g
}

func appValue(t *testing.T, s *State, key string) string {
	t.Helper()
	v, ok, err := s.View("counter").Get([]byte(key))
	if err != nil {
		t.Fatal(err)
	}
	if !ok {
		return "nothing"
	}
	return string(v)
}

func TestAppState(t *testing.T) {
	ws := newWallets(2)
	e, s := newChain(t, counterGenesis(ws), counter("c1"))
	nonce := uint64(0)
	step := func(messages string) TxResult {
		t.Helper()
		txs := mustParse(t, e, ws[0].messages(nonce, 0, messages))
		b, next, results := mustBuild(t, e, s, txs...)
		if b != nil {
			applied, err := newExecutor(t, counterGenesis(ws), counter("c1")).Apply(s, b)
			if err != nil || applied.Root() != next.Root() {
				t.Fatalf("Apply differs: %v", err)
			}
			nonce++
		}
		s = next
		return results[0]
	}
	number := func() uint64 { return binary.BigEndian.Uint64([]byte(appValue(t, s, "n"))) }

	if number() != 2 {
		t.Errorf("after genesis: %d", number())
	}
	step(`{"type":"add"},{"type":"add"}`)
	if number() != 4 {
		t.Errorf("after two adds: %d", number())
	}
	before := s.Root()
	v := step(`{"type":"add"},{"type":"put","key":"x","value":"1"},{"type":"drop","key":"n"},{"type":"fail"}`)
	if v.Outcome != OutcomeRejected || !strings.Contains(v.Err.Message, "no counter") || s.Root() != before {
		t.Errorf("%+v %v", v, v.Err)
	}
	if v := step(`{"type":"fail"}`); v.Err == nil || v.Err.Message != "as asked" || number() != 4 {
		t.Errorf("%+v, counter at %d", v.Err, number())
	}
	step(`{"type":"put","key":"x","value":"1"},{"type":"put","key":"y","value":""}`)
	if x, y := appValue(t, s, "x"), appValue(t, s, "y"); x != "1" || y != "" {
		t.Errorf("x is %q, y is %q", x, y)
	}
	step(`{"type":"drop","key":"x"},{"type":"drop","key":"never"},{"type":"put","key":"y","value":"2"}`)
	if x, y := appValue(t, s, "x"), appValue(t, s, "y"); x != "nothing" || y != "2" {
		t.Errorf("x is %q, y is %q", x, y)
	}
	step(`{"type":"time"}`)
	if got, want := appValue(t, s, "time"), fmt.Sprintf("4 %d %s", s.TimeMs(), ws[0].pub); got != want {
		t.Errorf("context says %q, want %q", got, want)
	}
	step(`{"type":"pay"}`)
	if got := balance(t, s, chain.PublicKey{2}, chain.NativeAsset); got != "1000" {
		t.Errorf("payee holds %s", got)
	}
	if v := step(`{"type":"pay"}`); v.Outcome != OutcomeIncluded {
		t.Errorf("a transfer of zero: %+v", v.Err)
	}
	if v := step(`{"type":"put","key":"","value":"1"}`); v.Err == nil ||
		!strings.HasPrefix(v.Err.Message, chain.ErrEntrySize.Error()+": the key has 0 bytes") {
		t.Errorf("%+v", v.Err)
	}
	long := strings.Repeat("k", merkle.MaxKeyBytes)
	if v := step(`{"type":"put","key":"` + long + `","value":"1"}`); v.Err == nil || v.Err.Kind != Rejected {
		t.Errorf("%+v", v.Err)
	}
	if v := step(`{"type":"drop","key":"` + long + long + `"}`); v.Outcome != OutcomeIncluded {
		t.Errorf("dropping what cannot be there: %+v", v.Err)
	}
	if _, err := e.Parse(ws[0].messages(0, 0, `{"type":"add","key":"x"}`)); kindOf(err) != Malformed {
		t.Errorf("a field that the App does not read: %v", err)
	}
	if _, err := e.Parse(
		ws[0].messages(0, 0, transferJSON(ws[1].pub, chain.NativeAsset, "1"))); kindOf(err) != Malformed {
		t.Errorf("a type that the App does not know: %v", err)
	}
}

// A rejected transaction does not affect later ones in the same block.
func TestRefusedAppWritesAreUndone(t *testing.T) {
	ws := newWallets(3)
	e, s := newChain(t, counterGenesis(ws), counter("c1"))
	good := mustParse(t, e,
		ws[0].messages(0, 0, `{"type":"put","key":"x","value":"1"}`),
		ws[0].messages(1, 0, `{"type":"add"}`),
	)
	bad := mustParse(t, e, ws[1].messages(0, 0,
		`{"type":"put","key":"x","value":"2"},{"type":"put","key":"z","value":"3"},{"type":"add"},`+
			`{"type":"pay"},{"type":"fail"}`))
	_, want, _ := mustBuild(t, e, s, good...)
	_, got, results := mustBuild(t, e, s, good[0], bad[0], good[1])
	if results[1].Outcome != OutcomeRejected {
		t.Fatalf("%+v", results[1])
	}
	if got.Root() != want.Root() {
		t.Errorf("x is %q, z is %q, %s native left", appValue(t, got, "x"), appValue(t, got, "z"),
			balance(t, got, ws[1].pub, chain.NativeAsset))
	}
}

// A transaction is executed by the App for the chain's current version, even if another version's App decoded it.
func TestChainVersionSelectsApp(t *testing.T) {
	ws := newWallets(2)
	g := testGenesis(ws)
	e, s := newChain(t, g, counter("c1"), renamed("9"), chain.Ledger())
	if got := strings.Join(e.CodeVersions(), " "); got != "c1 9 1" {
		t.Errorf("versions %s", got)
	}
	txs := mustParse(t, e,
		ws[0].messages(0, 0, transferJSON(ws[1].pub, chain.NativeAsset, "5")), // version 9 decodes it first
		ws[1].messages(0, 0, `{"type":"add"}`),                                // unknown to the chain's version
	)
	_, next, results := mustBuild(t, e, s, txs...)
	if results[0].Outcome != OutcomeIncluded || balance(t, next, ws[1].pub, chain.NativeAsset) != "1005" {
		t.Errorf("%+v", results[0])
	}
	if v := results[1]; v.Outcome != OutcomeRejected || v.Err.Kind != Malformed {
		t.Errorf("%+v", v)
	}

	newer := *s
	p := *s.params
	p.chainVersion = "77"
	newer.params = &p
	if _, _, _, err := e.Build(&newer, BuildSpec{}, txs); !errors.Is(err, ErrNoCode) {
		t.Errorf("Build without code: %v", err)
	}
}
