package statemachine

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"testing"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
)

func unsigned(tx *block.Tx) *block.Tx { return &block.Tx{Payload: tx.Payload} }

func wantFault(t *testing.T, name string, err error, kind ErrorKind) {
	t.Helper()
	if fault, ok := errors.AsType[*TxError](err); !ok || fault.Kind != kind {
		t.Errorf("%s: %v, want %s", name, err, kind)
	}
}

// A dry run returns the same result as executing the transaction in the next block, and has no side effects.
func TestDryRunEqualsExecution(t *testing.T) {
	ws := newWallets(3)
	e, s := newChain(t, testGenesis(ws))
	all := balance(t, s, ws[0].pub, chain.NativeAsset)
	raw := ws[0].messages(0, 0, transferJSON(ws[0].pub, chain.NativeAsset, "1")+","+
		transferJSON(ws[1].pub, chain.NativeAsset, all))
	got, err := e.DryRun(t.Context(), s, unsigned(raw), 0)
	if err != nil {
		t.Fatal(err)
	}
	_, err = e.Parse(unsigned(raw))
	wantFault(t, "the unsigned transaction after its dry run", err, BadSignature)
	signed, err := e.DryRun(t.Context(), s, raw, 0)
	if err != nil || !reflect.DeepEqual(signed.Balances, got.Balances) {
		t.Errorf("signed: %+v, %v", signed, err)
	}

	_, next, _ := mustBuild(t, e, s, mustParse(t, e, raw)...)
	if got.Events.Hash() != next.Events().Hash() {
		t.Errorf("events %+v, executed %+v", got.Events, next.Events())
	}
	if len(got.Balances) != 2 {
		t.Fatalf("changes: %+v", got.Balances)
	}
	for _, c := range got.Balances {
		before, after := balance(t, s, c.Account, c.Asset), balance(t, next, c.Account, c.Asset)
		if c.Before.String() != before || c.After.String() != after {
			t.Errorf("%+v, executed %s to %s", c, before, after)
		}
	}
}

func TestDryRunRefusals(t *testing.T) {
	ws := newWallets(2)
	g := testGenesis(ws)
	app := newShop(chain.On("loop", func(ctx *chain.Context, _ struct{}) error {
		for {
			_, _, _ = ctx.Get([]byte("k"))
		}
	}), chain.On("panic", func(*chain.Context, struct{}) error { panic("as asked") }))
	g.ChainVersion = app.Version
	e, s := newChain(t, g, app)
	const put = `{"type":"put","key":"k"}`
	forged := ws[0].messages(0, 0, put)
	forged.Signature[0]++
	for name, c := range map[string]struct {
		tx   *block.Tx
		kind ErrorKind
	}{
		"wrong signature": {forged, BadSignature},
		"wrong nonce":     {unsigned(ws[0].messages(1, 0, put)), BadNonce},
		"unknown message": {unsigned(ws[0].messages(0, 0, `{"type":"x"}`)), Malformed},
		"rejected":        {unsigned(ws[0].messages(0, 0, `{"type":"fail","key":"k"}`)), Rejected},
		"endless":         {unsigned(ws[0].messages(0, 0, `{"type":"loop"}`)), Rejected},
		"panic":           {unsigned(ws[0].messages(0, 0, `{"type":"panic"}`)), Rejected},
	} {
		_, err := e.DryRun(t.Context(), s, c.tx, 0)
		wantFault(t, name, err, c.kind)
	}
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := e.DryRun(ended, s, ws[0].messages(0, 0, put), 0); !errors.Is(err, context.Canceled) {
		t.Errorf("after the end of the context: %v", err)
	}

	// If an account requires two signatures, a dry run accepts an unsigned transaction but rejects a partially signed
	// one.
	add := fmt.Sprintf(`{"type":"add_key","public_key":"%s","threshold":2}`, ws[1].pub)
	_, s, _ = mustBuild(t, e, s, mustParse(t, e, ws[0].messages(0, 0, add))...)
	if _, err := e.DryRun(t.Context(), s, unsigned(ws[0].messages(1, 0, put)), 0); err != nil {
		t.Error(err)
	}
	_, err := e.DryRun(t.Context(), s, ws[0].messages(1, 0, put), 0)
	wantFault(t, "one of two signatures", err, Rejected)
}
