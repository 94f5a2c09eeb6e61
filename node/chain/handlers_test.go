package chain

import (
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/codec"
)

type side string

func (s *side) UnmarshalText(text []byte) error {
	if *s = side(text); *s != "buy" && *s != "sell" {
		return fmt.Errorf("%q is neither buy nor sell", text)
	}
	return nil
}

type leg struct {
	Asset string `json:"asset"`
	Count uint8  `json:"count"`
}

type everything struct {
	To     PublicKey  `json:"to"`
	Amount Amount     `json:"amount"`
	Fee    Amount     `json:"fee,omitzero"`
	Order  block.Hash `json:"order"`
	Side   side       `json:"side"`
	Urgent bool       `json:"urgent,omitempty"`
	Legs   []leg      `json:"legs"`
	Best   leg        `json:"best"`
	Tags   []string
}

func decodeEverything(t *testing.T, text string) (everything, error) {
	t.Helper()
	v, err := scanJSON([]byte(text), appLimits())
	if err != nil {
		t.Fatal(err)
	}
	f, err := newFields(v, "it")
	if err != nil {
		t.Fatal(err)
	}
	return ReadFields[everything](f)
}

// A struct that encoding/json has encoded decodes to the same value.
func TestReadFieldsRoundTrip(t *testing.T) {
	want := everything{
		To: newWallet(1).pub, Amount: NewAmount(5), Order: block.Hash{7}, Side: "buy", Urgent: true,
		Legs: []leg{{"gold", 3}, {"a\"<", 255}},
		Best: leg{"x", 0}, Tags: []string{"1", ""},
	}
	text, err := codec.CompactJSON(want)
	if err != nil {
		t.Fatal(err)
	}
	got, err := decodeEverything(t, string(text))
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("%+v %v", got, err)
	}
	for from, to := range map[string]string{
		`"count":3`:                       `"count":256`,
		`"count":255`:                     `"count":1.0`,
		`"side":"buy"`:                    `"side":"hold"`,
		`"urgent":true`:                   `"urgent":1`,
		`"amount":"5"`:                    `"amount":"0"`,
		`"best":{"asset":"x"`:             `"best":{"asset":"x","more":1`,
		`"Tags":["1"`:                     `"Tags":[1`,
		`"Tags"`:                          `"tags"`,
		want.To.String():                  strings.Repeat("0", 64),
		`"order":"` + want.Order.String(): `"order":"`,
		`"asset":"gold",`:                 ``,
		`{"to"`:                           `{"other":1,"to"`,
	} {
		changed := strings.Replace(string(text), from, to, 1)
		if changed == string(text) {
			t.Errorf("%s is not in %s", from, text)
		}
		if _, err := decodeEverything(t, changed); !errors.Is(err, ErrBadField) {
			t.Errorf("%s: %v", to, err)
		}
	}
}

func TestMessagesAreDescribed(t *testing.T) {
	got := newShop().Handlers.Messages()[3]
	if got.Name != "mint" || len(got.Fields) != 3 {
		t.Fatalf("%+v", got)
	}
	of, amount := got.Fields[0], got.Fields[2]
	if of.Name != "of" || of.GoName != "Of" || of.Type != reflect.TypeFor[PublicKey]() || of.Optional ||
		of.Help != "the account" ||
		!amount.Optional {
		t.Errorf("%+v", got.Fields)
	}
}

func TestHandlersRefuseTypes(t *testing.T) {
	type recursive struct{ Children []recursive }
	g := shopGenesis(newWallets(1))
	for problem, h := range map[string]Handler{
		"float64 is not supported": On("x", func(*Context, struct{ Price float64 }) error { return nil }),
		"is not supported":         On("x", func(*Context, struct{ Data []byte }) error { return nil }),
		"not a struct":             On("x", func(*Context, string) error { return nil }),
		"contains itself":          On("x", func(*Context, recursive) error { return nil }),
		`the field name "type"`: On("x", func(*Context, struct {
			T string `json:"type"`
		},
		) error {
			return nil
		}),
		"two fields": On("x", func(*Context, struct {
			A string `json:"B"`
			B string
		},
		) error {
			return nil
		}),
		"create handlers with chain.On": {},
		"appears twice":                 On("put", func(*Context, putMessage) error { return nil }),
	} {
		if _, err := New(g, newShop(h)); !errors.Is(err, ErrBadApp) || !strings.Contains(err.Error(), problem) {
			t.Errorf("%s: %v", problem, err)
		}
	}
	if _, err := New(g, App{Name: "shop", Version: "s1"}); !errors.Is(err, ErrBadApp) {
		t.Errorf("no handlers: %v", err)
	}
}

func TestEncodeMessage(t *testing.T) {
	app := newShop()
	for want, m := range map[string]any{
		`{"type":"put","key":"a<"}`: putMessage{Key: "a<"},
		`{"type":"x"}`:              map[string]string{"type": "x"},
	} {
		if got, err := EncodeMessage(app, m); string(got) != want || err != nil {
			t.Errorf("%s %v, want %s", got, err, want)
		}
	}
	if _, err := EncodeMessage(app, moneyMessage{}); err == nil ||
		!strings.Contains(err.Error(), `["mint" "burn" "pay"]`) {
		t.Errorf("a struct of three types: %v", err)
	}
	if _, err := EncodeMessage(Ledger(), 3); err == nil {
		t.Error("a number is a message")
	}
}
