package statemachine

import (
	"errors"
	"math/big"
	"reflect"
	"strings"
	"testing"

	"github.com/baton-ha/baton/node/chain"
)

func TestMessagesAreDescribed(t *testing.T) {
	got := newShop().Handlers.Messages()[3]
	if got.Name != "mint" || len(got.Fields) != 3 {
		t.Fatalf("%+v", got)
	}
	of, amount := got.Fields[0], got.Fields[2]
	if of.Name != "of" || of.GoName != "Of" || of.Type != reflect.TypeFor[chain.PublicKey]() || of.Optional ||
		of.Help != "the account" ||
		!amount.Optional {
		t.Errorf("%+v", got.Fields)
	}
}

func TestHandlersRefuseTypes(t *testing.T) {
	type recursive struct{ Children []recursive }
	g := shopGenesis(newWallets(1))
	for problem, h := range map[string]chain.Handler{
		"float64 is not supported": chain.On("x", func(*chain.Context, struct{ Price float64 }) error { return nil }),
		"use a named field":        chain.On("x", func(*chain.Context, struct{ Rate struct{ big.Rat } }) error { return nil }),
		`options "embed"`: chain.On("x", func(*chain.Context, struct {
			Inner struct{ N int } `json:",embed"`
		},
		) error {
			return nil
		}),
		"is not supported": chain.On("x", func(*chain.Context, struct{ Data []byte }) error { return nil }),
		"not a struct":     chain.On("x", func(*chain.Context, string) error { return nil }),
		"contains itself":  chain.On("x", func(*chain.Context, recursive) error { return nil }),
		`the field name "type"`: chain.On("x", func(*chain.Context, struct {
			T string `json:"type"`
		},
		) error {
			return nil
		}),
		"two fields": chain.On("x", func(*chain.Context, struct {
			A string `json:"B"`
			B string
		},
		) error {
			return nil
		}),
		"create handlers with chain.On": {},
		"appears twice":                 chain.On("put", func(*chain.Context, putMessage) error { return nil }),
	} {
		if _, err := New(g, newShop(h)); !errors.Is(err, ErrBadApp) || !strings.Contains(err.Error(), problem) {
			t.Errorf("%s: %v", problem, err)
		}
	}
	if _, err := New(g, chain.App{Name: "shop", Version: "s1"}); !errors.Is(err, ErrBadApp) {
		t.Errorf("no handlers: %v", err)
	}
}

func TestEncodeMessage(t *testing.T) {
	app := newShop()
	for want, m := range map[string]any{
		`{"type":"put","key":"a<"}`: putMessage{Key: "a<"},
		`{"type":"x"}`:              map[string]string{"type": "x"},
	} {
		if got, err := chain.EncodeMessage(app, m); string(got) != want || err != nil {
			t.Errorf("%s %v, want %s", got, err, want)
		}
	}
	if _, err := chain.EncodeMessage(app, moneyMessage{}); err == nil ||
		!strings.Contains(err.Error(), `["mint" "burn" "pay"]`) {
		t.Errorf("a struct of three types: %v", err)
	}
	if _, err := chain.EncodeMessage(chain.Ledger(), 3); err == nil {
		t.Error("a number is a message")
	}
}
