package statemachine

import (
	"errors"
	"fmt"
	"runtime"
	"strings"
	"testing"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
)

// faultyApp returns an App whose messages fail in every way that Go allows. Each message writes to the state before it
// fails.
func faultyApp() chain.App {
	return chain.App{
		Name: "ledger", Version: chain.LedgerVersion, Handlers: chain.Handlers{chain.On("fault", executeFault)},
	}
}

type faultMessage struct {
	How faultKind `json:"how"`
}

// faultKind names a way to fail. Two of them fail while the message is decoded.
type faultKind string

type pointerError struct{ p *int }

func (k *faultKind) UnmarshalText(text []byte) error {
	*k = faultKind(text)
	switch *k {
	case "decode":
		panic("cannot read this")
	case "exit while decoding":
		runtime.Goexit()
	}
	return nil
}

func executeFault(ctx *chain.Context, m faultMessage) error {
	if err := ctx.Set([]byte("written"), []byte{1}); err != nil {
		return err
	}
	var none *pointerError
	var numbers []int
	switch how := m.How; how {
	case "index":
		numbers[len(how)]++
	case "nil":
		none.p = new(int)
	case "long":
		return errors.New(strings.Repeat("ä", 1<<20))
	case "error":
		panic(errors.New("own error\nand a second line"))
	case "pointer":
		panic(&numbers)
	case "method":
		panic(error(none))
	case "exit":
		runtime.Goexit()
	case "store": // make this package panic inside a Context method
		callOf(ctx).overlay.accounts = nil
		_, _ = ctx.Balance(chain.PublicKey{7}, chain.NativeAsset)
	case "swallowed":
		defer func() { _ = recover() }()
		callOf(ctx).overlay.accounts = nil
		_, _ = ctx.Balance(chain.PublicKey{7}, chain.NativeAsset)
	}
	return nil
}

func (p *pointerError) Error() string { return fmt.Sprint(*p.p) }

// A panic in the App rejects only the current transaction, with the same error message on every node. A block that
// contains such a transaction is invalid.
func TestAppPanicRejectsTransaction(t *testing.T) {
	ws := newWallets(8)
	e, s := newChain(t, testGenesis(ws), faultyApp())
	fault := func(w int, how string) *block.Tx {
		return ws[w].messages(0, 0, fmt.Sprintf(`{"type":"fault","how":"%s"}`, how))
	}
	cases := []struct{ how, want string }{
		{"index", "the application panicked: runtime error: index out of range [5] with length 0"},
		{"nil", "the application panicked: runtime error: invalid memory address or nil pointer dereference"},
		{"error", "the application panicked: own error"},
		{"pointer", "the application panicked: *[]int"},
		{"method", "the application panicked: <nil>"},
		{"exit", "the application called runtime.Goexit"},
		{"long", strings.Repeat("ä", maxErrorBytes/2)},
	}
	var txs []*Tx
	for i, c := range cases {
		txs = append(txs, mustParse(t, e, fault(i, c.how))...)
	}
	txs = append(txs, mustParse(t, e, fault(7, "no fault"))...)
	b, next, results := mustBuild(t, e, s, txs...)
	for i, c := range cases {
		v := results[i]
		if v.Outcome != OutcomeRejected || v.Err.Kind != Rejected || v.Err.Message != c.want {
			t.Errorf("%s: %+v %v, want %q", c.how, v, v.Err, c.want)
		}
		if v.Err != nil && (v.Err.Stack == nil) != (c.how == "exit" || c.how == "long") {
			t.Errorf("%s: stack %q", c.how, v.Err.Stack)
		}
		if a, err := next.Account(ws[i].pub); err != nil || a.Nonce != 0 {
			t.Errorf("%s: nonce %d, %v", c.how, a.Nonce, err)
		}
	}
	if len(b.Txs) != 1 || results[len(cases)].Outcome != OutcomeIncluded {
		t.Errorf("%d transactions in the block, the last result is %+v", len(b.Txs), results[len(cases)])
	}
	for i, c := range cases {
		forged := block.New(b.Header, append(b.Txs[:1:1], fault(i, c.how)))
		if _, err := e.Apply(s, forged); !errors.Is(err, errInvalidBlock) || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: a block with it: %v", c.how, err)
		}
	}
	if _, err := e.Parse(fault(0, "decode")); kindOf(err) != Malformed ||
		!strings.Contains(err.Error(), "cannot read this") {
		t.Errorf("a panic in UnmarshalText: %v", err)
	}
	if _, err := e.Parse(fault(0, "exit while decoding")); kindOf(err) != Malformed ||
		!strings.Contains(err.Error(), "called runtime.Goexit") {
		t.Errorf("UnmarshalText called runtime.Goexit: %v", err)
	}
}

// A panic in this package is fatal, even if the App tries to recover from it.
func TestExecutorPanicIsFatal(t *testing.T) {
	ws := newWallets(1)
	e, s := newChain(t, testGenesis(ws), faultyApp())
	for _, how := range []faultKind{"store", "swallowed"} {
		r, err := e.newExecution(s, s.TimeMs())
		if err != nil {
			t.Fatal(err)
		}
		func() {
			defer func() {
				if recover() == nil {
					t.Errorf("%s: no panic", how)
				}
				if r.appExited {
					t.Errorf("%s: taken for the end of the goroutine", how)
				}
			}()
			m := txMessage{Type: "fault", Value: faultMessage{how}}
			_ = r.executeMessage(&callContext{overlay: r.overlay, app: "ledger"}, m)
		}()
	}
}
