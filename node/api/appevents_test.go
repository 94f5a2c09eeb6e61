package api

import (
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"reflect"
	"strings"
	"testing"

	"github.com/baton-ha/baton/blockstore/block"
)

func TestTxEvents(t *testing.T) {
	all := &block.Events{}
	for i, tx := range []uint32{0, 2, 2, 2, 5} {
		all.List = append(all.List, block.Event{Tx: tx, Type: fmt.Sprint(i), Fields: []byte(`{}`)})
	}
	for tx, want := range []string{"[0]", "[]", "[1 2 3]", "[]", "[]", "[4]", "[]"} {
		types := []string{}
		for _, e := range NewTxEvents(all, uint32(tx)).List() {
			types = append(types, e.Type)
		}
		if got := fmt.Sprint(types); got != want {
			t.Errorf("transaction %d has the events %s, want %s", tx, got, want)
		}
	}
	if got := NewTxEvents(nil, 0); got != "" {
		t.Errorf("a block without events: %s", got)
	}
}

func TestReceiptJSON(t *testing.T) {
	events := &block.Events{List: []block.Event{{Type: "a/b", Fields: []byte(`{"text":"<é> \"\u2028"}`)}}}
	full := Receipt{
		Hash: block.Hash{0xab}, Height: math.MaxUint64, Index: math.MaxUint32, BlockHash: block.Hash{31: 1},
		Events: NewTxEvents(events, 0),
	}
	for field, value := range reflect.ValueOf(full).Fields() {
		if value.IsZero() {
			t.Errorf("%s is not tested", field.Name)
		}
	}
	for _, r := range []Receipt{{}, full} {
		var want strings.Builder
		enc := json.NewEncoder(&want)
		enc.SetEscapeHTML(false)
		if err := enc.Encode(r); err != nil {
			t.Fatal(err)
		}
		if got := string(r.AppendJSON(nil)) + "\n"; got != want.String() {
			t.Errorf("got %s, want %s", got, want.String())
		}
	}
}

func TestDecodeEvent(t *testing.T) {
	const events TxEvents = `[{"type":"held","fields":{"id":"x"}},{"type":"sold","fields":{"id":1}},` +
		`{"type":"sold","fields":{"id":2}}]`
	var got struct{ ID uint64 }
	if err := events.Decode("sold", &got); err != nil || got.ID != 1 {
		t.Errorf("got %+v, %v, want the first sale", got, err)
	}
	if err := events.Decode("held", &got); !errors.As(err, new(*json.UnmarshalTypeError)) {
		t.Errorf("a field of the wrong type: got %v", err)
	}
	for _, e := range []TxEvents{events, ""} {
		if err := e.Decode("refunded", &got); !errors.Is(err, ErrNoEvent) {
			t.Errorf("%q: got %v, want ErrNoEvent", e, err)
		}
	}
}
