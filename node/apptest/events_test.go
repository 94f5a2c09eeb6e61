package apptest

import (
	"testing"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
)

func emitter() chain.App {
	app := chain.Ledger()
	app.Events = []chain.EventType{chain.Emits[struct{ A, B int }]("sold")}
	return app
}

func TestEventsMustMatchDeclaredTypes(t *testing.T) {
	for _, c := range []struct {
		typ, fields string
		fits        bool
	}{
		{"sold", `{"B":2,"A":1}`, true},
		{"sold", `{"A":1}`, false},
		{"sold", `{"A":1,"B":2,"C":3}`, false},
		{"sold", `{"A":1,"B":"2"}`, false},
		{"other", `{}`, false},
	} {
		events := &block.Events{List: []block.Event{{Type: c.typ, Fields: []byte(c.fields)}}}
		if err := checkEventTypes(emitter(), events); (err == nil) != c.fits {
			t.Errorf("%s %s: %v", c.typ, c.fields, err)
		}
	}
}
