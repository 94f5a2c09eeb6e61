package statemachine

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/big"
	"strings"
	"testing"

	"github.com/baton-ha/baton/node/chain"
)

// holdingsOf returns all balances in a state, keyed by account and asset.
func holdingsOf(tb testing.TB, s *State) map[string]string {
	tb.Helper()
	all := map[string]string{}
	if err := s.Balances(tb.Context(), func(of chain.PublicKey, asset string, amount chain.Amount) bool {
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
	add := func(of *chain.PublicKey, m chain.Movement, sign string) {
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
		if e := after.events.List[i]; chain.IsMovement(e.Type) {
			var m chain.Movement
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
func scriptedApp(h chain.Handlers) chain.App {
	return chain.App{Name: "scripted", Version: chain.LedgerVersion, Handlers: h}
}

func TestBalanceEvents(t *testing.T) {
	ws := newWallets(2)
	ann, bob, five := ws[0].pub, ws[1].pub, chain.NewAmount(5)
	emit := func(typ string) func(*chain.Context) error {
		return func(c *chain.Context) error { return c.Emit(typ, nil) }
	}
	payOften := func(n int) func(*chain.Context) error {
		return func(c *chain.Context) (err error) {
			for i := 0; i < n && err == nil; i++ {
				err = c.Transfer(ws[i%2].pub, ws[1-i%2].pub, "native", five)
			}
			return errors.Join(err, c.Emit("done", nil))
		}
	}
	for name, c := range map[string]struct {
		run           func(*chain.Context) error
		want, refusal string
	}{
		"all kinds": {run: func(c *chain.Context) error {
			return errors.Join(c.Transfer(ann, bob, "native", five), c.PayFee(ann, bob, "native", five),
				c.Mint(bob, "gold", five), c.Burn(bob, "gold", five))
		}, want: "transfer fee mint burn "},
		"no change": {run: func(c *chain.Context) error {
			return errors.Join(c.Transfer(ann, ann, "native", five), c.Transfer(ann, bob, "native", chain.Amount{}),
				c.Mint(bob, "native", chain.Amount{}), c.Burn(bob, "native", chain.Amount{}))
		}},
		"a failure that the App ignores": {run: func(c *chain.Context) error {
			_ = c.Transfer(ann, bob, "native", chain.NewAmount(1<<60))
			return nil
		}},
		"a new asset": {
			run: func(c *chain.Context) error { return c.Mint(bob, "tin", chain.Amount{}) }, want: "mint ",
		},
		"a forged transfer": {run: emit("transfer"), refusal: "reserved for built-in events"},
		"a forged deposit":  {run: emit("bridge.deposit"), refusal: "reserved for built-in events"},
		"many payments":     {run: payOften(10_000), want: strings.Repeat("transfer ", 10_000) + "done "},
		"too many payments": {run: payOften(20_000), refusal: "so many asset transfers"},
	} {
		t.Run(name, func(t *testing.T) {
			app := scriptedApp(chain.Handlers{chain.On("run", func(ctx *chain.Context, _ struct{}) error {
				return c.run(ctx)
			})})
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
