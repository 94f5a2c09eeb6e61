package server_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/pkg/apierror"
	"github.com/baton-ha/baton/node/internal/server"
)

// batchOf returns a request body that contains a batch of n transactions.
func batchOf(t *testing.T, n int) string {
	t.Helper()
	return "[" + strings.Join(slices.Repeat([]string{requestOf(t, block.SignTx(userKey, []byte("{}")))}, n), ",") + "]"
}

// statuses returns the status of each element of a batch response, using 200 for a receipt.
func statuses(t *testing.T, a response) []int {
	t.Helper()
	var list []struct{ Error *api.ErrorDetail }
	if err := json.Unmarshal([]byte(a.body), &list); err != nil || a.status != 200 {
		t.Fatalf("%d %s: %v", a.status, a.body, err)
	}
	out := slices.Repeat([]int{200}, len(list))
	for i, element := range list {
		if element.Error != nil {
			out[i] = element.Error.Status
		}
	}
	return out
}

func TestBatchReturnsResultPerTransaction(t *testing.T) {
	b := newBackend(0)
	refusals := map[string]error{"nonce": apierror.BadNonce(7), "leader": apierror.NoLeader(0), "disk": errors.New("secret")}
	b.submit = func(_ context.Context, tx *block.Tx) (api.Receipt, error) {
		return api.Receipt{Hash: tx.Hash(), Height: 4}, refusals[string(tx.Payload)]
	}
	base := serve(t, b, nil)
	request := func(payload string) string { return requestOf(t, block.SignTx(userKey, []byte(payload))) }
	body := " [" + strings.Join([]string{
		request("nonce"), `{"payload":1}`, request("good"), request("leader"), request("disk"),
	}, ",\n") + "]\n"
	good := block.SignTx(userKey, []byte("good")).Hash()

	a := do(t, "POST", base+"/v1/transactions", body)
	if got := statuses(t, a); !slices.Equal(got, []int{409, 400, 200, 503, 504}) || strings.Contains(a.body, "secret") {
		t.Errorf("got %v: %s", got, a.body)
	}
	for _, want := range []string{
		`"expected_nonce":7,"status":409}}`, `"status":503,"retry_after":1}}`,
		fmt.Sprintf(`{"hash":"%s","height":4,"index":0,`, good),
	} {
		if !strings.Contains(a.body, want) {
			t.Errorf("%s is not in %s", want, a.body)
		}
	}
	a = do(t, "POST", base+"/v1/transactions?wait=accepted", body)
	if got := statuses(t, a); !slices.Equal(got, []int{200, 400, 200, 200, 200}) ||
		!strings.Contains(a.body, fmt.Sprintf(`{"hash":"%s"}`, good)) {
		t.Errorf("accepted: %s", a.body)
	}
	for _, n := range []int{0, 1, api.MaxBatchSize} {
		if got := statuses(t, do(t, "POST", base+"/v1/transactions", batchOf(t, n))); len(got) != n {
			t.Errorf("%d answers for %d transactions", len(got), n)
		}
	}
}

func TestBatchIsRefusedAsAWhole(t *testing.T) {
	b := newBackend(0)
	b.submit = func(context.Context, *block.Tx) (api.Receipt, error) {
		t.Error("a transaction of a refused list was submitted")
		return api.Receipt{}, nil
	}
	url := serve(t, b, nil) + "/v1/transactions"
	wantError(t, "long", do(t, "POST", url, batchOf(t, api.MaxBatchSize+1)), 413, "too_large")
	wantError(t, "cut", do(t, "POST", url, strings.TrimSuffix(batchOf(t, 2), "}]")+"]"), 400, "malformed")
}

func TestBatchCountsAsManyRequests(t *testing.T) {
	want := []int{200, 200, 200, 429, 429}
	url := serve(t, newBackend(0), func(c *server.Config) { c.ConcurrentSubmits = 3 }) + "/v1/transactions"
	if got := statuses(t, do(t, "POST", url, batchOf(t, 5))); !slices.Equal(got, want) {
		t.Errorf("open requests: %v", got)
	}
	url = serve(t, newBackend(0), func(c *server.Config) {
		c.RateLimit = 1
		c.RateBurst = 3
	}) + "/v1/transactions"
	got := statuses(t, do(t, "POST", url, batchOf(t, api.MaxBatchSize)))
	// On a slow machine, the rate limit admits one more transaction for every second that the request takes.
	if first := slices.Index(got, 429); first < 3 || first > 100 || slices.Contains(got[first:], 200) {
		t.Errorf("rate limit: %v", got)
	}
}

// TestNoMemoryForReceipts verifies that the response is 504 if there is no memory for the receipts. It must not be 429,
// which promises that nothing was proposed.
func TestNoMemoryForReceipts(t *testing.T) {
	b := newBackend(0)
	b.submit = func(context.Context, *block.Tx) (api.Receipt, error) {
		return api.Receipt{Events: api.TxEvents(`["` + strings.Repeat("x", 64<<10) + `"]`)}, nil
	}
	url := serve(t, b, func(c *server.Config) {
		c.BodyBytes = 32 << 10
		c.HeldBytes = 32 << 10
	}) + "/v1/transactions"
	for _, body := range []string{batchOf(t, 2), requestOf(t, block.SignTx(userKey, []byte("{}")))} {
		wantError(t, body, do(t, "POST", url, body), 504, "unknown_outcome")
	}
}

func TestIdempotencyKeyHeaderMustMatchEveryPayload(t *testing.T) {
	b := newBackend(0)
	var submitted atomic.Int32
	b.submit = func(_ context.Context, tx *block.Tx) (api.Receipt, error) {
		submitted.Add(1)
		return api.Receipt{Hash: tx.Hash()}, nil
	}
	url := serve(t, b, nil) + "/v1/transactions"
	keyed := requestOf(t, block.SignTx(userKey, []byte(`{"idempotency_key":"a"}`)))
	plain := requestOf(t, block.SignTx(userKey, []byte(`{}`)))
	for i, c := range []struct {
		query, body string
		header      []string
		status      int
	}{
		{"", keyed, []string{"a"}, 200},
		{"", "[" + keyed + "]", []string{"a"}, 200},
		{"", keyed, []string{"b"}, 400},
		{"", keyed, []string{"a", "b"}, 400},
		{"", plain, []string{"a"}, 400},
		{"", plain, []string{""}, 400},
		{"", "[" + keyed + "," + plain + "]", []string{"a"}, 400},
		{"?dry_run=1", plain, []string{"a"}, 400},
	} {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, url+c.query, strings.NewReader(c.body))
		if err != nil {
			t.Fatal(err)
		}
		req.Header["Idempotency-Key"] = c.header
		a := send(t, req)
		if n := submitted.Swap(0); a.status != c.status || (n > 0) != (c.status == 200) {
			t.Errorf("case %d: status %d with %d submissions: %s", i, a.status, n, a.body)
		}
	}
}
