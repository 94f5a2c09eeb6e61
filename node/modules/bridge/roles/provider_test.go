package roles

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/baton-ha/baton/node/modules/bridge/ethkey"
	"github.com/baton-ha/baton/node/modules/bridge/evm"
)

// withProvider runs f with an RPC provider that overrides the results of one method, unless result returns nil.
func (w *testEnv) withProvider(method string, result func(params string) any, f func()) {
	server := httptest.NewServer(http.HandlerFunc(func(out http.ResponseWriter, r *http.Request) {
		var body bytes.Buffer
		var q struct {
			ID, Params json.RawMessage
			Method     string
		}
		if json.NewDecoder(io.TeeReader(r.Body, &body)).Decode(&q) == nil && q.Method == method {
			if v := result(string(q.Params)); v != nil {
				_ = json.NewEncoder(out).Encode(map[string]any{"id": q.ID, "result": v}) // the client reports errors
				return
			}
		}
		r.Body = io.NopCloser(&body)
		w.external.ServeHTTP(out, r)
	}))
	defer server.Close()
	defer func(honest string) { w.url = honest }(w.url)
	w.url = server.URL
	f()
}

// stepOnce starts a role as a new process and runs one step of each of its loops, ignoring errors.
func (w *testEnv) stepOnce(role string, key *ethkey.PrivateKey) {
	for _, l := range w.roles(role, key).loops {
		_ = w.step(l)
	}
}

// workWithEmptyResponses runs the listeners and approvers against a provider that returns empty results for method.
func (w *testEnv) workWithEmptyResponses(method string) {
	empty := map[string]any{"eth_getLogs": []any{}, "eth_call": "0x"}[method]
	w.withProvider(method, func(string) any { return empty }, func() {
		for i := range listeners {
			w.stepOnce("listener", w.listeners[i])
			w.stepOnce("approver", w.approvers[i])
		}
	})
}

func TestEmptyResponsesDecideNothing(t *testing.T) {
	w := newLimitedEnv(t)
	w.depositFor(0, w.user, 5)
	before := w.submitted
	w.workWithEmptyResponses("eth_getLogs")
	w.must(w.user, ethWithdrawal(w.user, 500))
	w.workWithEmptyResponses("eth_call")
	if n := w.submitted - before - 1; n != 0 {
		t.Errorf("the roles have sent %d messages", n)
	}
	w.submit()
	w.withProvider("eth_getLogs", func(string) any { return []any{} }, func() {
		if waiting, err := w.client(nil).PendingCalls(t.Context()); !errors.Is(err, evm.ErrNoLog) {
			t.Errorf("a held payment: %+v, %v", waiting, err)
		}
	})
}

// approveInATrickle runs an approver that requires more confirmations than the listeners. Deposits keep arriving, so
// the chain's latest event is never final for that approver. It returns the number of approvals for a user's
// withdrawal, and for a later withdrawal of a fabricated deposit.
func (w *testEnv) approveInATrickle() (honest, invented int) {
	w.Helper()
	w.depositFor(0, w.user, 100)
	w.settle()
	w.must(w.user, ethWithdrawal(w.user, 10))
	w.finality = "20"
	strict := w.role("approver", w.approvers[0])
	w.finality = ""
	for range 8 {
		w.depositFor(1, w.user, 1)
		for _, k := range w.listeners {
			w.try(w.role("listener", k))
		}
		w.try(strict)
	}
	attacker := testKey(w.T, 70)
	w.inventFor(attacker, 50)
	w.must(attacker, ethWithdrawal(attacker, 50))
	w.try(strict)
	open, err := w.st.Withdrawals(testBridge, 0, 2)
	w.check(err)
	return len(open[0].Approvals), len(open[1].Approvals)
}

func TestStricterFinality(t *testing.T) {
	if honest, invented := newEnv(t).approveInATrickle(); honest != 1 || invented != 0 {
		t.Errorf("the user has %d approvals, and the thief %d", honest, invented)
	}
}
