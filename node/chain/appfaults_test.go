package chain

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

func TestSignedIntegersAndNull(t *testing.T) {
	type message struct {
		N    int8       `json:"n"`
		List [][]string `json:"list"`
	}
	for text, want := range map[string]string{
		`{"n":-128,"list":null}`: "{-128 []}", `{"n":127,"list":[null,["a"]]}`: "{127 [[] [a]]}",
		`{"n":128,"list":[]}`: "", `{"n":-0,"list":[]}`: "", `{"n":1.0,"list":[]}`: "", `{"n":null,"list":[]}`: "",
	} {
		f, err := ParseFields([]byte(text), "it")
		must(t, err)
		if m, err := ReadFields[message](f); (err == nil) != (want != "") || err == nil && fmt.Sprint(m) != want {
			t.Errorf("%s: %v, %v", text, m, err)
		}
	}
}

// ignore is a handler that does nothing.
func ignore[M any](*Context, M) error { return nil }

// handlerApp returns an App made of arbitrary Handlers.
func handlerApp(h Handlers) App { return App{Name: "handled", Version: LedgerVersion, Handlers: h} }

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
	of := func(h ...Handler) string {
		e, err := New(testGenesis(nil), handlerApp(append(h, Transfers())))
		must(t, err)
		return e.Fingerprints()[LedgerVersion]
	}
	first := of(On("bet", ignore[bet]))
	if of(On("bet", ignore[inGo])) != first {
		t.Error("Go's names or the order of the fields change the fingerprint")
	}
	all := []string{
		first, of(), of(On("wager", ignore[bet])),
		of(On("bet", ignore[signed])), of(OnTime("bet", ignore[bet])),
	}
	if len(slices.Compact(slices.Sorted(slices.Values(all)))) != len(all) {
		t.Errorf("different messages have the same fingerprint: %v", all)
	}
}

// do builds a block with one transaction that runs handler.
func do(t *testing.T, handler func(ctx *Context) error) (*Executor, *State, *block.Block, *State, TxResult) {
	t.Helper()
	ws := newWallets(1)
	e, s := newChain(t, testGenesis(ws), handlerApp(Handlers{
		On("do", func(ctx *Context, _ struct{}) error { return handler(ctx) }),
	}))
	tx, err := e.Parse(ws[0].messages(0, 0, `{"type":"do"}`))
	must(t, err)
	b, next, results, err := e.Build(s, BuildSpec{}, []*Tx{tx})
	must(t, err)
	return e, s, b, next, results[0]
}

func TestRejectionsAndSigners(t *testing.T) {
	for want, handler := range map[string]func(*Context) error{
		"odds_fell false bet: odds 2": func(*Context) error {
			return fmt.Errorf("bet: %w", Reject("odds_fell", "odds %d", 2))
		},
		"too_poor false":                            func(*Context) error { return errors.Join(ErrInsufficientFunds, Reject("too_poor", "")) },
		"closed true":                               func(*Context) error { return RejectRetryable("closed", "") },
		"map_moving true the map's entries":         func(*Context) error { return ErrMoving },
		"map_changed true":                          func(*Context) error { return ErrMapChanged },
		"oracle_failed true":                        func(*Context) error { return ErrLoad },
		"app_failed true the application panicked:": func(*Context) error { return Reject("no code", "") },
		" false signed: true": func(ctx *Context) error {
			return fmt.Errorf("signed: %v", slices.Equal(ctx.Signers(), []PublicKey{ctx.Sender()}))
		},
		"bad_schedule true invalid scheduled message: no handler is registered for type chain.Transfer": func(ctx *Context) error {
			_, err := ctx.Schedule(time.Time{}, Transfer{})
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
		handler func(ctx *Context, call int) error
		want    string
	}{
		{true, func(ctx *Context, call int) error {
			return ctx.Set([]byte("day"), fmt.Append(nil, min(call, 2)))
		}, `the key "day" is "2", but the chain recorded "1"`},
		{true, func(ctx *Context, call int) error {
			return ctx.Emit(fmt.Sprint("day", min(call, 2)), nil)
		}, `event 0 is "day2 {}", but the chain recorded "day1 {}"`},
		{false, func(ctx *Context, call int) error {
			return ctx.Set([]byte("calls"), fmt.Append(nil, call))
		}, `(index 0) was executed twice, and the key "calls" was first "2" and then "3"`},
		{false, func(_ *Context, call int) error {
			return []error{nil, errors.New("too late")}[min(call, 2)-1]
		}, "(index 0) is now refused (rejected: too late)"},
	} {
		calls := 0
		e, parent, b, next, _ := do(t, func(ctx *Context) error { calls++; return tt.handler(ctx, calls) })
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
