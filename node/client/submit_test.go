package client_test

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/client"
)

// batchNodes is an HTTP transport that simulates nodes that accept batches, in virtual time.
type batchNodes struct {
	delay    time.Duration         // latency of each response
	longest  int                   // longer batches get status 413; 0 means no limit
	refusals map[string]*api.Error // by host and payload, such as "a/7"

	mu    sync.Mutex
	sizes []int    // number of transactions in each request
	got   []string // host and payload of each transaction
}

func (n *batchNodes) RoundTrip(r *http.Request) (*http.Response, error) {
	list, isBatch, err := readSubmission(r.Body)
	if err != nil {
		return nil, err
	}
	w := httptest.NewRecorder()
	if n.longest > 0 && len(list) > n.longest {
		refuse(413, api.CodeTooLarge)(w, r)
		return w.Result(), nil
	}
	status := 200
	var responses []any
	n.mu.Lock()
	n.sizes = append(n.sizes, len(list))
	for _, req := range list {
		name := r.URL.Host + "/" + req.Payload
		n.got = append(n.got, name)
		if e := n.refusals[name]; e != nil {
			status = e.Status
			responses = append(responses, e.BatchBody())
		} else {
			responses = append(responses, api.Receipt{Hash: (&block.Tx{Payload: []byte(req.Payload)}).Hash(), Height: 7})
		}
	}
	n.mu.Unlock()
	select {
	case <-time.After(n.delay):
	case <-r.Context().Done():
		return nil, r.Context().Err()
	}
	if isBatch {
		respond(w, 200, responses)
	} else {
		respond(w, status, responses[0])
	}
	return w.Result(), nil
}

func (n *batchNodes) client(t *testing.T) *client.Client {
	t.Helper()
	return newClient(t, func(o *client.Options) { o.HTTP = &http.Client{Transport: n} }, "http://a", "http://b")
}

func numbered(n int) []*block.Tx {
	txs := make([]*block.Tx, n)
	for i := range txs {
		txs[i] = &block.Tx{Payload: fmt.Append(nil, i)}
	}
	return txs
}

func TestConcurrentCallsShareRequests(t *testing.T) {
	alone := slices.Repeat([]int{1}, 8)
	for _, c := range []struct {
		calls int
		sizes []int
		took  time.Duration
	}{
		{8, alone, time.Second},
		{100, slices.Concat(alone, []int{92}), time.Second + time.Millisecond},
		{600, slices.Concat(alone, []int{80, api.MaxBatchSize}), time.Second + time.Millisecond},
	} {
		synctest.Test(t, func(t *testing.T) {
			rejected := &api.Error{Status: 422, Code: api.CodeRejected}
			nodes := &batchNodes{delay: time.Second, refusals: map[string]*api.Error{"a/5": rejected, "a/50": rejected}}
			cl := nodes.client(t)
			begun := time.Now()
			var wg sync.WaitGroup
			for i, tx := range numbered(c.calls) {
				wg.Go(func() {
					r, err := cl.Submit(t.Context(), tx)
					if i == 5 || i == 50 {
						if !client.IsCode(err, api.CodeRejected) || errors.Is(err, client.ErrEarlierAttempt) {
							t.Errorf("call %d: %v", i, err)
						}
					} else if err != nil || r.Hash != tx.Hash() {
						t.Errorf("call %d: %+v, %v", i, r, err)
					}
				})
			}
			wg.Wait()
			if slices.Sort(nodes.sizes); !slices.Equal(nodes.sizes, c.sizes) || time.Since(begun) != c.took {
				t.Errorf("%d calls: requests of %v in %v", c.calls, nodes.sizes, time.Since(begun))
			}
		})
	}
}

// When a call ends, its transaction is removed from a batch that has not been sent yet. The other calls are unaffected.
func TestCallLeavesBatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := &batchNodes{delay: time.Second}
		cl := nodes.client(t)
		var wg sync.WaitGroup
		for i, tx := range numbered(11) {
			timeout, want := time.Hour, error(nil)
			switch i {
			case 8:
				timeout, want = time.Microsecond, client.ErrUnavailable
			case 9:
				timeout, want = time.Second/2, client.ErrUnknownOutcome
			}
			wg.Go(func() {
				if _, err := cl.Submit(within(t, timeout), tx); !errors.Is(err, want) {
					t.Errorf("call %d: %v, want %v", i, err, want)
				}
			})
			synctest.Wait()
		}
		wg.Wait()
		if slices.Contains(nodes.got, "a/8") || len(nodes.got) != 10 {
			t.Errorf("the nodes got %v", nodes.got)
		}
	})
}

func TestSubmitAllRetriesOnlyUndecided(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rejected := &api.Error{Status: 422, Code: api.CodeRejected}
		busy := &api.Error{Status: 429, Code: api.CodeOverloaded, RetryAfter: time.Hour}
		unknown := &api.Error{Status: 504, Code: api.CodeUnknownOutcome}
		nodes := &batchNodes{refusals: map[string]*api.Error{
			"a/1": rejected, "a/2": busy, "a/3": unknown, "b/3": rejected, "a/4": unknown, "b/4": busy,
			"a/5": busy, "b/5": busy,
		}}
		txs := append(numbered(6), &block.Tx{Payload: []byte{0xff}})
		got := nodes.client(t).SubmitAll(within(t, time.Minute), txs, api.WaitFinal)
		for i, want := range []error{
			nil, rejected, nil, client.ErrEarlierAttempt, client.ErrUnknownOutcome, client.ErrUnavailable,
			client.ErrBadMessage,
		} {
			err := got[i].Err
			if i == 1 && client.IsCode(err, api.CodeRejected) && !errors.Is(err, client.ErrEarlierAttempt) {
				continue
			}
			if !errors.Is(err, want) || err == nil && got[i].Receipt.Hash != txs[i].Hash() {
				t.Errorf("transaction %d: %+v, want %v", i, got[i], want)
			}
		}
		if !slices.Equal(nodes.sizes, []int{6, 4}) {
			t.Errorf("the nodes got %v", nodes.got)
		}
	})
}

// Batches that are too long, or too large for a node, are split without changing the order of the transactions.
func TestSubmitAllKeepsTheOrder(t *testing.T) {
	nodes := &batchNodes{longest: 100}
	txs := numbered(api.MaxBatchSize + 30)
	for i, got := range nodes.client(t).SubmitAll(t.Context(), txs, api.WaitFinal) {
		if got.Err != nil || got.Receipt.Hash != txs[i].Hash() || nodes.got[i] != fmt.Sprint("a/", i) {
			t.Fatalf("transaction %d: %+v, the node got %s", i, got, nodes.got[i])
		}
	}
}

// The second half of a split batch must wait for the first half. Otherwise a node would reject it because of the nonce
// gap.
func TestSplitBatchHasNoGap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		busy := &api.Error{Status: 429, Code: api.CodeOverloaded}
		gap := &api.Error{Status: 409, Code: api.CodeBadNonce}
		nodes := &batchNodes{longest: 2, refusals: map[string]*api.Error{"a/1": busy, "a/2": gap, "a/3": gap}}
		for i, got := range nodes.client(t).SubmitAll(t.Context(), numbered(4), api.WaitFinal) {
			if got.Err != nil {
				t.Errorf("transaction %d: %v", i, got.Err)
			}
		}
	})
}
