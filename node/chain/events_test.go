package chain

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/big"
	"strings"
	"testing"
)

// holdingsOf returns all balances in a state, keyed by account and asset.
func holdingsOf(tb testing.TB, s *State) map[string]string {
	tb.Helper()
	all := map[string]string{}
	if err := s.Balances(tb.Context(), func(of PublicKey, asset string, amount Amount) bool {
		all[of.String()+" "+asset] = amount.String()
		return true
	}); err != nil {
		tb.Fatal(err)
	}
	return all
}

// checkMovements checks that a block's events account for every balance change in the block.
func checkMovements(tb testing.TB, before, after *State) {
	tb.Helper()
	want := holdingsOf(tb, before)
	add := func(of *PublicKey, m Movement, sign string) {
		if of == nil {
			return
		}
		key, sum := of.String()+" "+m.Asset, new(big.Int)
		sum.SetString("0"+want[key], 10)
		change, _ := new(big.Int).SetString(sign+m.Amount.String(), 10)
		if want[key] = sum.Add(sum, change).String(); sum.Sign() == 0 {
			delete(want, key)
		}
	}
	for i := 0; after.events != nil && i < len(after.events.List); i++ {
		if e := after.events.List[i]; IsMovement(e.Type) {
			var m Movement
			if err := json.Unmarshal(e.Fields, &m); err != nil {
				tb.Fatal(err)
			}
			if text, _ := json.Marshal(m); string(text) != string(e.Fields) {
				tb.Fatalf("event %s, encoding/json makes %s", e.Fields, text)
			}
			add(m.From, m, "-")
			add(m.To, m, "")
		}
	}
	if got := holdingsOf(tb, after); !maps.Equal(got, want) {
		tb.Fatalf("block %d: the balances are %v, its events give %v", after.height, got, want)
	}
}

// scriptedApp returns an App whose only message runs a function.
func scriptedApp(h Handlers) App { return App{Name: "scripted", Version: LedgerVersion, Handlers: h} }

func TestBalanceEvents(t *testing.T) {
	ws := newWallets(2)
	ann, bob, five := ws[0].pub, ws[1].pub, NewAmount(5)
	emit := func(typ string) func(*Context) error { return func(c *Context) error { return c.Emit(typ, nil) } }
	payOften := func(n int) func(*Context) error {
		return func(c *Context) (err error) {
			for i := 0; i < n && err == nil; i++ {
				err = c.Transfer(ws[i%2].pub, ws[1-i%2].pub, "native", five)
			}
			return errors.Join(err, c.Emit("done", nil))
		}
	}
	for name, c := range map[string]struct {
		run           func(*Context) error
		want, refusal string
	}{
		"all kinds": {run: func(c *Context) error {
			return errors.Join(c.Transfer(ann, bob, "native", five), c.PayFee(ann, bob, "native", five),
				c.Mint(bob, "gold", five), c.Burn(bob, "gold", five))
		}, want: "transfer fee mint burn "},
		"no change": {run: func(c *Context) error {
			return errors.Join(c.Transfer(ann, ann, "native", five), c.Transfer(ann, bob, "native", Amount{}),
				c.Mint(bob, "native", Amount{}), c.Burn(bob, "native", Amount{}))
		}},
		"a failure that the App ignores": {run: func(c *Context) error {
			_ = c.Transfer(ann, bob, "native", NewAmount(1<<60))
			return nil
		}},
		"a new asset":       {run: func(c *Context) error { return c.Mint(bob, "tin", Amount{}) }, want: "mint "},
		"a forged transfer": {run: emit("transfer"), refusal: "reserved for built-in events"},
		"a forged deposit":  {run: emit("bridge.deposit"), refusal: "reserved for built-in events"},
		"many payments":     {run: payOften(10_000), want: strings.Repeat("transfer ", 10_000) + "done "},
		"too many payments": {run: payOften(20_000), refusal: "so many asset transfers"},
	} {
		t.Run(name, func(t *testing.T) {
			app := scriptedApp(Handlers{On("run", func(ctx *Context, _ struct{}) error { return c.run(ctx) })})
			e, s := newChain(t, testGenesis(ws), app)
			_, next, results := mustBuild(t, e, s, mustParse(t, e, ws[0].messages(0, 0, `{"type":"run"}`))...)
			if fault := results[0].Err; (fault != nil) != (c.refusal != "") ||
				!strings.Contains(fmt.Sprint(fault), c.refusal) {
				t.Fatalf("refusal %v, want %q", fault, c.refusal)
			}
			var got strings.Builder
			for i := 0; next.events != nil && i < len(next.events.List); i++ {
				got.WriteString(next.events.List[i].Type + " ")
			}
			if got.String() != c.want {
				t.Errorf("events %.100q, want %.100q", got.String(), c.want)
			}
		})
	}
}
