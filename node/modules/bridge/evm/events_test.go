package evm_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/modules/bridge/evm"
	"github.com/baton-ha/baton/node/modules/bridge/evm/contract"
	"github.com/baton-ha/baton/node/modules/bridge/evm/ethwire"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
	"github.com/baton-ha/baton/node/test/bridge/devchain"
)

// collect reads all events the way a listener does, at most limit at a time.
func collect(w *testEnv, c *evm.Client, limit int) []ledger.Event {
	w.Helper()
	var all []ledger.Event
	last, at := uint64(0), w.start
	for {
		events, err := c.Events(w.Context(), last, at, limit)
		if err != nil {
			w.Fatal(err)
		}
		if len(events) == 0 {
			return all
		}
		if len(events) > limit {
			w.Fatalf("%d events, the limit is %d", len(events), limit)
		}
		all = append(all, events...)
		last, at = events[len(events)-1].ID, events[len(events)-1].At
	}
}

func (w *testEnv) checkEvents(events []ledger.Event, want int) {
	w.Helper()
	if len(events) != want {
		w.Fatalf("%d events, want %d", len(events), want)
	}
	var history [32]byte
	for i, e := range events {
		if e.ID != uint64(i+1) {
			w.Fatalf("event %d has id %d", i+1, e.ID)
		}
		history = e.ExtendHash(history)
	}
	got, err := w.client(evm.Config{}).History(w.Context(), uint64(want), events[want-1].At)
	if err != nil || got.Hash != history {
		w.Errorf("history %x, %v, want %x", got, err, history)
	}
}

// limited returns an interceptor that rejects log requests that span too many blocks.
func limited(most uint64) func(http.ResponseWriter, string, []byte) bool {
	return func(w http.ResponseWriter, method string, body []byte) bool {
		var q struct {
			Params []struct{ FromBlock, ToBlock ethwire.Quantity }
		}
		if method != "eth_getLogs" || json.Unmarshal(body, &q) != nil ||
			uint64(q.Params[0].ToBlock-q.Params[0].FromBlock) < most {
			return false
		}
		w.WriteHeader(http.StatusBadRequest)
		reply(w, `{"jsonrpc":"2.0","id":null,"error":{"code":-32600,"message":"block range is too wide"}}`)
		return true
	}
}

func TestEvents(t *testing.T) {
	w := newEnv(t)
	w.deposit(3)
	w.mine(5000) // longer than the initial block range
	w.deposit(4)
	w.mine(2)
	for _, most := range []uint64{1 << 40, 700} {
		p := w.provider(limited(most))
		for _, limit := range []int{1, 3, 100} {
			c := w.client(evm.Config{URLs: []string{p.url}})
			events := collect(w, c, limit)
			w.checkEvents(events, 8)
			if e := events[1]; e.Kind != ledger.KindDeposit || e.Account != (chain.PublicKey{7}) ||
				e.Amount != chain.NewAmount(1) {
				t.Errorf("event 2 is %+v", e)
			}
		}
	}

	events := collect(w, w.client(evm.Config{}), 100)
	at := events[len(events)-1].At
	// Without new events, a poll does not read old blocks again.
	p := w.provider(nil)
	c := w.client(evm.Config{URLs: []string{p.url}})
	w.mine(10_000)
	for range 10 {
		if events, err := c.Events(t.Context(), 8, at, 10); err != nil || len(events) > 0 {
			t.Fatal(events, err)
		}
	}
	w.deposit(1)
	w.mine(2)
	if events, err := c.Events(t.Context(), 8, at, 10); err != nil || len(events) != 1 {
		t.Fatal(events, err)
	}
	if n := p.count("eth_getLogs"); n != 1 {
		t.Errorf("%d requests for logs", n)
	}
}

// An event is returned when its block is final, and not before.
func TestFinality(t *testing.T) {
	w := newEnv(t)
	w.mine(2)
	for finality, confirmations := range map[string]int{"finalized": 2, "safe": 2, "latest": 0, "0": 0, "7": 7} {
		c := w.client(evm.Config{Finality: finality})
		w.mine(10)
		events := collect(w, c, 100)
		last := events[len(events)-1]
		at := depositAt(w)
		for n := range confirmations {
			if events, err := c.Events(t.Context(), last.ID, last.At, 10); err != nil || len(events) != 0 {
				t.Errorf("%s: %d events after %d confirmations, %v", finality, len(events), n, err)
			}
			if h, err := c.History(t.Context(), last.ID+1, w.start); err != nil || h.Events != last.ID {
				t.Errorf("%s: history after %d confirmations: %v", finality, n, err)
			}
			w.mine(1)
		}
		if events, err := c.Events(t.Context(), last.ID, last.At, 10); err != nil || len(events) != 1 ||
			events[0].At != at {
			t.Errorf("%s: %v after %d confirmations, %v", finality, events, confirmations, err)
		}
	}
}

// depositAt makes a deposit, mines one block that contains it, and returns that block's number.
func depositAt(w *testEnv) uint64 {
	w.Helper()
	done := make(chan error)
	p := w.provider(nil)
	c := w.client(evm.Config{URLs: []string{p.url}, Key: devchain.Key(0)})
	go func() {
		_, err := c.Deposit(w.Context(), chain.PublicKey{7}, ethsig.Address{}, chain.NewAmount(1))
		done <- err
	}()
	for p.count("eth_getTransactionReceipt") == 0 { // wait until the transaction is in the mempool
		time.Sleep(time.Millisecond)
	}
	w.mine(1)
	if err := <-done; err != nil {
		w.Fatal(err)
	}
	h, err := c.Holdings(w.Context(), nil)
	if err != nil {
		w.Fatal(err)
	}
	return h.Block
}

// A faulty provider causes an error, never a wrong result. A second, healthy provider does not override it.
func TestFaultyProviders(t *testing.T) {
	w := newEnv(t)
	w.deposit(6)
	w.mine(3)
	faults := map[string]func(http.ResponseWriter, string, []byte) bool{
		"garbage":      func(w http.ResponseWriter, _ string, _ []byte) bool { reply(w, "<html>502"); return true },
		"empty":        func(http.ResponseWriter, string, []byte) bool { return true },
		"null":         respond("null"),
		"another type": respond(`{"a":[1,2]}`),
		"huge": func(w http.ResponseWriter, _ string, _ []byte) bool {
			_, _ = io.CopyN(w, zeros{}, 20<<20)
			return true
		},
		"slow": func(http.ResponseWriter, string, []byte) bool {
			<-t.Context().Done()
			return true
		},
		"other chain": on("eth_chainId", respond(`"0x1"`)),
		"other answer": func(w http.ResponseWriter, _ string, _ []byte) bool {
			reply(w, `{"id":99999,"result":"0x539"}`)
			return true
		},
		"redirect": func(w http.ResponseWriter, _ string, _ []byte) bool {
			w.Header().Set("Location", "/x")
			w.WriteHeader(307)
			return true
		},
		"error": func(w http.ResponseWriter, _ string, _ []byte) bool {
			reply(w, `{"error":{"code":-32005,"message":"`+strings.Repeat("x", 1000)+`"}}`)
			return true
		},
		"zeros":   on("eth_call", respond(`"0x`+strings.Repeat("00", 96)+`"`)),
		"no logs": on("eth_getLogs", respond("[]")),
		"one event gone": w.changeLogs(func(logs []ethwire.Log) []ethwire.Log {
			return append(logs[:2:2], logs[3:]...)
		}),
		"first gone":      w.changeLogs(func(logs []ethwire.Log) []ethwire.Log { return logs[1:] }),
		"changed amount":  w.changeLogs(func(logs []ethwire.Log) []ethwire.Log { logs[3].Data[31]++; return logs }),
		"changed account": w.changeLogs(func(logs []ethwire.Log) []ethwire.Log { logs[3].Topics[2][0]++; return logs }),
		"other contract":  w.changeLogs(func(logs []ethwire.Log) []ethwire.Log { logs[3].Address[0]++; return logs }),
		"removed":         w.changeLogs(func(logs []ethwire.Log) []ethwire.Log { logs[3].Removed = true; return logs }),
		"no topics":       w.changeLogs(func(logs []ethwire.Log) []ethwire.Log { logs[3].Topics = nil; return logs }),
		"no data":         w.changeLogs(func(logs []ethwire.Log) []ethwire.Log { logs[3].Data = nil; return logs }),
	}
	for name, fault := range faults {
		t.Run(name, func(t *testing.T) {
			timeout := 3 * time.Second
			if name == "slow" {
				timeout = 100 * time.Millisecond
			}
			bad := w.provider(fault)
			alone := w.client(evm.Config{URLs: []string{bad.url + "/secret"}, Timeout: timeout})
			events, err := alone.Events(t.Context(), 0, w.start, 100)
			if err == nil {
				t.Errorf("events %v", events)
			} else if strings.Contains(err.Error(), "secret") || len(err.Error()) > 1000 {
				t.Errorf("the error has the URL, or is too long: %v", err)
			}
		})
	}
}

func reply(w http.ResponseWriter, text string) { _, _ = io.WriteString(w, text) } // the client may be gone

type zeros struct{}

func (zeros) Read(p []byte) (int, error) { clear(p); return len(p), nil }

// respond returns an interceptor that responds to every request with result.
func respond(result string) func(http.ResponseWriter, string, []byte) bool {
	return func(w http.ResponseWriter, _ string, body []byte) bool {
		var q struct{ ID json.RawMessage }
		_ = json.Unmarshal(body, &q) // the provider has already validated it
		reply(w, fmt.Sprintf(`{"jsonrpc":"2.0","id":%s,"result":%s}`, q.ID, result))
		return true
	}
}

func on(method string, f func(http.ResponseWriter, string, []byte) bool) func(http.ResponseWriter, string,
	[]byte) bool {
	return func(w http.ResponseWriter, got string, body []byte) bool { return got == method && f(w, got, body) }
}

// changeLogs returns an interceptor that applies change to the result of every log request.
func (w *testEnv) changeLogs(change func([]ethwire.Log) []ethwire.Log) func(http.ResponseWriter, string, []byte) bool {
	return on("eth_getLogs", func(out http.ResponseWriter, _ string, body []byte) bool {
		r := httptest.NewRequestWithContext(w.Context(), http.MethodPost, "/", bytes.NewReader(body))
		resp := httptest.NewRecorder()
		w.chain.ServeHTTP(resp, r)
		var a struct{ Result []ethwire.Log }
		if err := json.Unmarshal(resp.Body.Bytes(), &a); err != nil {
			w.Error(err)
			return true
		}
		if len(a.Result) > 4 {
			a.Result = change(a.Result)
		}
		text, err := json.Marshal(a.Result)
		if err != nil {
			w.Error(err)
		}
		return respond(string(text))(out, "", body)
	})
}

// After a reorg of final blocks, the event histories differ.
func TestFinalReorganisation(t *testing.T) {
	w := newEnv(t)
	w.deposit(2)
	w.mine(2)
	c := w.client(evm.Config{})
	events := collect(w, c, 10)
	last := events[len(events)-1]
	if _, err := c.History(t.Context(), last.ID, last.At); err != nil {
		t.Fatal(err)
	}
	h, err := c.Holdings(t.Context(), nil)
	if err != nil {
		t.Fatal(err)
	}
	w.chain.Reorg(h.Block-last.At+1, true)
	if h, err := c.History(t.Context(), last.ID, w.start); err != nil || h.Events != last.ID-1 {
		t.Errorf("history of a removed event: %v", err)
	}
	if events, err := c.Events(t.Context(), last.ID, last.At, 10); err != nil || len(events) != 0 {
		t.Errorf("events after a removed one: %v, %v", events, err)
	}
}

// The client reconnects if the provider's load balancer has routed its first connection to a failing server.
func TestProviderReconnects(t *testing.T) {
	w := newEnv(t)
	var first atomic.Value
	server := httptest.NewServer(http.HandlerFunc(func(out http.ResponseWriter, r *http.Request) {
		if first.CompareAndSwap(nil, r.RemoteAddr); first.Load() == r.RemoteAddr {
			out.WriteHeader(http.StatusBadGateway)
			return
		}
		w.chain.ServeHTTP(out, r)
	}))
	defer server.Close()
	c := w.client(evm.Config{URLs: []string{server.URL}})
	_, before := c.Keys(t.Context())
	if _, err := c.Keys(t.Context()); before == nil || err != nil {
		t.Errorf("first %v, then %v", before, err)
	}
}

// TestDeploymentIsVerified changes one detail at a time in a provider's responses about a valid deployment.
func TestDeploymentIsVerified(t *testing.T) {
	w := newEnv(t)
	var d evm.Deployment
	var err error
	w.mining(func() { d, err = w.client(evm.Config{Key: devchain.Key(0)}).Deploy(t.Context(), sets()) })
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ old, replacement, want string }{
		{"", "", "<nil>"},
		{`"status":"0x1"`, `"status":"0x0"`, "did not create"},
		{d.Contract.String(), w.contract.String(), "did not create"},
		{`"input":"0x`, `"input":"0x00`, "different code"},
		{`"id":`, `"id":9`, "does not match the request"},
	} {
		p := w.provider(func(out http.ResponseWriter, _ string, body []byte) bool {
			honest := httptest.NewRecorder()
			w.chain.ServeHTTP(honest, httptest.NewRequestWithContext(t.Context(), "POST", "/", bytes.NewReader(body)))
			reply(out, strings.ReplaceAll(honest.Body.String(), c.old, c.replacement))
			return true
		})
		_, err := w.client(evm.Config{URLs: []string{p.url}}).CheckDeployment(t.Context(), d.Contract, d.Tx, sets())
		if !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("with %s: got %v, want %s", c.replacement, err, c.want)
		}
	}
}

func TestMismatchesAreNamed(t *testing.T) {
	w := newEnv(t)
	w.deposit(4)
	w.mine(3)
	p := w.provider(w.changeLogs(func(logs []ethwire.Log) []ethwire.Log { logs[0].Topics[1][30]++; return logs }))
	_, otherEvent := w.client(evm.Config{URLs: []string{p.url}}).Events(t.Context(), 0, w.start, 100)
	call := contract.EncodeWithdraw(w.order(1, devchain.Token))
	_, otherPayment := w.client(evm.Config{Key: devchain.Key(gasKey)}).Relay(t.Context(), payoutID(2), call)
	old := w.provider(func(out http.ResponseWriter, method string, body []byte) bool {
		var q struct{ ID json.RawMessage }
		if method != "eth_getCode" || json.Unmarshal(body, &q) != nil {
			return false
		}
		code := contract.Selector("withdraw(uint64,address,address,uint256,bytes)")
		reply(out, fmt.Sprintf(`{"jsonrpc":"2.0","id":%s,"result":"0x%x"}`, q.ID, code))
		return true
	})
	oldContract := w.client(evm.Config{URLs: []string{old.url}}).Check(t.Context(), &ledger.Bridge{}, sets())
	w.contract[0]++
	for want, err := range map[string]error{
		"without payout IDs":             oldContract,
		"wrong contract, block or topic": otherEvent,
		"not a payment with payout ID":   otherPayment,
		"there is no contract":           w.client(evm.Config{}).Check(t.Context(), &ledger.Bridge{}, sets()),
	} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
