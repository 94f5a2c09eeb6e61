package statemachine

import (
	"bytes"
	"testing"

	"github.com/baton-ha/baton/node/chain"
)

// A leader executes a transaction a second time if the block that first contained it was not committed. Even if the App
// modified the decoded message the first time, the leader must get the same result as nodes that execute it only once.
func TestChangedMessageIsDecodedAgain(t *testing.T) {
	type sum struct {
		Parts []uint64 `json:"parts"`
	}
	app := newShop(chain.On("sum", func(ctx *chain.Context, m sum) error {
		for i := range m.Parts[1:] {
			m.Parts[i+1] += m.Parts[i]
		}
		return ctx.Set([]byte("sum"), []byte{byte(m.Parts[len(m.Parts)-1])})
	}))
	ws := newWallets(1)
	g := testGenesis(ws)
	g.ChainVersion = app.Version
	e, s := newChain(t, g, app)
	txs := mustParse(t, e, ws[0].messages(0, 0, `{"type":"sum","parts":[1,2,3]}`))
	for range 3 {
		b, next, _ := mustBuild(t, e, s, txs...)
		if v, _, err := next.View("shop").Get([]byte("sum")); err != nil || len(v) != 1 || v[0] != 6 {
			t.Errorf("the sum is %v %v, want 6", v, err)
		}
		if _, err := e.Apply(s, b); err != nil {
			t.Error(err)
		}
	}
}

// A query may read the whole state, so a Reader must not cache what it reads.
func TestReaderKeepsNothing(t *testing.T) {
	ws := newWallets(2)
	_, s := newChain(t, testGenesis(ws))
	r := s.view("ledger")
	for _, w := range ws {
		if a, err := r.Balance(w.pub, chain.NativeAsset); err != nil || a.IsZero() {
			t.Fatalf("%s %v", a, err)
		}
		if _, _, err := r.Get(w.pub[:]); err != nil {
			t.Fatal(err)
		}
	}
	if o := r.overlay; len(o.accounts)+len(o.entries) > 0 {
		t.Errorf("the reader keeps %d accounts and %d entries", len(o.accounts), len(o.entries))
	}
}

// keptText retains the slice passed to UnmarshalText, which violates that method's contract.
type keptText []byte

func (k *keptText) UnmarshalText(text []byte) error {
	*k = text
	return nil
}

func TestMessageDoesNotAliasPayload(t *testing.T) {
	app := newShop(chain.On("keep", func(_ *chain.Context, m struct{ Text keptText }) error {
		m.Text[0] = 'X'
		return nil
	}))
	ws := newWallets(1)
	g := testGenesis(ws)
	g.ChainVersion = app.Version
	e, s := newChain(t, g, app)
	raw := ws[0].messages(0, 0, `{"type":"keep","Text":"text"}`)
	before := bytes.Clone(raw.Payload)
	mustBuild(t, e, s, mustParse(t, e, raw)...)
	if !bytes.Equal(raw.Payload, before) {
		t.Errorf("the signed payload became %s", raw.Payload)
	}
}
