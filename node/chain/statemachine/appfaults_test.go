package statemachine

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/merkle"
	"github.com/baton-ha/baton/node/chain"
)

func TestCleanJSON(t *testing.T) {
	for text, want := range map[string]string{
		`"a\u0000b"`:            `"a\ufffdb"`,
		`"\\u0000 \\\u0000"`:    `"\\u0000 \\\ufffd"`,
		`"\ud83d\ude00 \u00e4"`: `"\ud83d\ude00 \u00e4"`,
		`"\ud83d \ude00\ud83d"`: `"\ufffd \ufffd\ufffd"`,
		"\"a\xffb\"":            "\"a\ufffdb\"",
	} {
		in := []byte(text)
		if got := sanitizeJSON(in); string(got) != want || string(in) != text {
			t.Errorf("%s: %s, want %s; the argument is now %s", text, got, want, in)
		}
	}
}

// Sanitizing JSON preserves its meaning, except that NUL characters are replaced.
func FuzzCleanJSON(f *testing.F) {
	f.Add([]byte(`"\u0000\\u0000\ud800\ud83d\ude00"`))
	f.Fuzz(func(t *testing.T, text []byte) {
		var before, after string
		if !utf8.Valid(text) || json.Unmarshal(text, &before) != nil {
			return
		}
		clean := sanitizeJSON(text)
		if err := json.Unmarshal(clean, &after); err != nil || after != strings.ReplaceAll(before, "\x00", "\ufffd") {
			t.Fatalf("%q becomes %q: %v", text, clean, err)
		}
	})
}

// ignore is a handler that does nothing.
func ignore[M any](*chain.Context, M) error { return nil }

// handlerApp returns an App made of arbitrary Handlers.
func handlerApp(h chain.Handlers) chain.App {
	return chain.App{Name: "handled", Version: chain.LedgerVersion, Handlers: h}
}

func TestFingerprints(t *testing.T) {
	type (
		bet struct {
			Stake uint64 `json:"stake"`
			Note  string `json:"note"`
		}
		inGo struct {
			Text   string `json:"note" help:"new"`
			Amount uint64 `json:"stake"`
		}
		signed struct {
			Stake int64  `json:"stake"`
			Note  string `json:"note"`
		}
	)
	of := func(h ...chain.Handler) string {
		e, err := New(testGenesis(nil), handlerApp(append(h, chain.Transfers())))
		must(t, err)
		return e.Fingerprints()[chain.LedgerVersion]
	}
	first := of(chain.On("bet", ignore[bet]))
	if of(chain.On("bet", ignore[inGo])) != first {
		t.Error("Go's names or the order of the fields change the fingerprint")
	}
	all := []string{
		first, of(), of(chain.On("wager", ignore[bet])),
		of(chain.On("bet", ignore[signed])), of(chain.OnTime("bet", ignore[bet])),
	}
	if len(slices.Compact(slices.Sorted(slices.Values(all)))) != len(all) {
		t.Errorf("different messages have the same fingerprint: %v", all)
	}
}

// do builds a block with one transaction that runs handler.
func do(t *testing.T, handler func(ctx *chain.Context) error) (*Executor, *State, *block.Block, *State, TxResult) {
	t.Helper()
	ws := newWallets(1)
	e, s := newChain(t, testGenesis(ws), handlerApp(chain.Handlers{
		chain.On("do", func(ctx *chain.Context, _ struct{}) error { return handler(ctx) }),
	}))
	tx, err := e.Parse(ws[0].messages(0, 0, `{"type":"do"}`))
	must(t, err)
	b, next, results, err := e.Build(s, BuildSpec{}, []*Tx{tx})
	must(t, err)
	return e, s, b, next, results[0]
}

func TestRejectionsAndSigners(t *testing.T) {
	for want, handler := range map[string]func(*chain.Context) error{
		"odds_fell false bet: odds 2": func(*chain.Context) error {
			return fmt.Errorf("bet: %w", chain.Reject("odds_fell", "odds %d", 2))
		},
		"too_poor false": func(*chain.Context) error {
			return errors.Join(chain.ErrInsufficientFunds, chain.Reject("too_poor", ""))
		},
		"closed true": func(*chain.Context) error {
			return chain.RejectRetryable("closed", "")
		},
		"map_moving true the map's entries":         func(*chain.Context) error { return chain.ErrMoving },
		"map_changed true":                          func(*chain.Context) error { return chain.ErrMapChanged },
		"oracle_failed true":                        func(*chain.Context) error { return chain.ErrLoad },
		"app_failed true the application panicked:": func(*chain.Context) error { return chain.Reject("no code", "") },
		" false signed: true": func(ctx *chain.Context) error {
			return fmt.Errorf("signed: %v", slices.Equal(ctx.Signers(), []chain.PublicKey{ctx.Sender()}))
		},
		"bad_schedule true invalid scheduled message: no handler is registered for type chain.Transfer": func(ctx *chain.Context) error {
			_, err := ctx.Schedule(time.Time{}, chain.Transfer{})
			return err
		},
	} {
		_, _, _, _, r := do(t, handler)
		if got := fmt.Sprintf("%s %v %s", r.Err.AppCode, r.Err.Retryable, r.Err.Message); !strings.HasPrefix(got,
			want) {
			t.Errorf("%q, want %q", got, want)
		}
	}
}

// Diagnose describes a nondeterministic result by comparing it with the stored result or, if there is none, with
// another execution.
func TestDiagnose(t *testing.T) {
	for _, tt := range []struct {
		stored  bool
		handler func(ctx *chain.Context, call int) error
		want    string
	}{
		{true, func(ctx *chain.Context, call int) error {
			return ctx.Set([]byte("day"), fmt.Append(nil, min(call, 2)))
		}, `the key "day" is "2", but the chain recorded "1"`},
		{true, func(ctx *chain.Context, call int) error {
			return ctx.Emit(fmt.Sprint("day", min(call, 2)), nil)
		}, `event 0 is "day2 {}", but the chain recorded "day1 {}"`},
		{false, func(ctx *chain.Context, call int) error {
			return ctx.Set([]byte("calls"), fmt.Append(nil, call))
		}, `(index 0) was executed twice, and the key "calls" was first "2" and then "3"`},
		{false, func(_ *chain.Context, call int) error {
			return []error{nil, errors.New("too late")}[min(call, 2)-1]
		}, "(index 0) is now refused (rejected: too late)"},
	} {
		calls := 0
		e, parent, b, next, _ := do(t, func(ctx *chain.Context) error { calls++; return tt.handler(ctx, calls) })
		var stored block.Result
		if tt.stored {
			stored = next.Result()
		}
		if err := e.Diagnose(parent, b, stored); !errors.Is(err, ErrNondeterministic) ||
			!strings.Contains(err.Error(), tt.want) || !strings.Contains(err.Error(), b.Txs[0].Hash().String()) {
			t.Errorf("%v, want %s", err, tt.want)
		}
	}
}

func FuzzWriteSet(f *testing.F) {
	f.Add(encodeWriteSet([]merkle.Change{
		{Key: []byte("a"), Delete: true}, {Key: []byte("b")}, {Key: []byte("c"), Value: []byte("value")},
	}, true))
	f.Fuzz(func(t *testing.T, data []byte) {
		changes, freeze, err := decodeWriteSet(data)
		if err != nil {
			return
		}
		encoded := encodeWriteSet(changes, freeze)
		again, frozen, err := decodeWriteSet(encoded)
		if err != nil || len(again) != len(changes) || !bytes.Equal(encodeWriteSet(again, frozen), encoded) {
			t.Errorf("%x: %v", data, err)
		}
	})
}
