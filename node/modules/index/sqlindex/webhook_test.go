package sqlindex

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/test/indextest"
)

// receiver records the webhook requests that it accepts.
type receiver struct {
	url string

	mu       sync.Mutex
	requests []received
	attempts []time.Time
	// refuse returns true if it has refused the request that would be number n among the accepted ones.
	refuse func(resp http.ResponseWriter, n, bodyBytes int) bool
}

type received struct {
	api.Delivery
	id    string
	bytes int
}

func (w *testEnv) newReceiver() *receiver {
	r := &receiver{}
	s := httptest.NewServer(http.HandlerFunc(func(resp http.ResponseWriter, req *http.Request) {
		body, _ := io.ReadAll(req.Body)
		r.mu.Lock()
		defer r.mu.Unlock()
		r.attempts = append(r.attempts, time.Now())
		if r.refuse != nil && r.refuse(resp, len(r.requests), len(body)) {
			return
		}
		got := received{id: req.Header.Get("webhook-id"), bytes: len(body)}
		if err := json.Unmarshal(body, &got.Delivery); err != nil {
			w.t.Errorf("%v: %s", err, body)
		}
		r.requests = append(r.requests, got)
	}))
	w.t.Cleanup(s.Close)
	r.url = s.URL
	return r
}

func (r *receiver) setRefusal(refuse func(resp http.ResponseWriter, n, bodyBytes int) bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.refuse = refuse
}

// refuseFrom returns a refusal of every request after the first n.
func refuseFrom(n int) func(http.ResponseWriter, int, int) bool {
	return func(resp http.ResponseWriter, accepted, _ int) bool {
		if accepted >= n {
			resp.WriteHeader(http.StatusBadGateway)
		}
		return accepted >= n
	}
}

func (r *receiver) accepted() []received {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.requests)
}

// startWebhook starts an indexer with one webhook, and waits until that has its cursor.
func (w *testEnv) startWebhook(hook Webhook) *indexer {
	w.t.Helper()
	hook.Name = "shop"
	x := w.start("indexer", func(x *indexer) { x.index.Webhooks = []Webhook{hook} })
	w.until("the cursor", func() bool { return w.rows(`SELECT count(*) FROM cursors`) == "2" })
	return x
}

// payout makes one block with count transfers.
func (w *testEnv) payout(count int) {
	transfer := chain.Transfer{To: AccountNamed("bob"), Asset: "native", Amount: chain.NewAmount(1)}
	w.Send("ann", slices.Repeat([]any{transfer}, count)...)
}

// wantAllEvents checks that the requests contain exactly the events of the chain, in order.
func (w *testEnv) wantAllEvents(requests []received) {
	w.t.Helper()
	var got, want []string
	describe := func(e api.TxEvent) string { return fmt.Sprint(e.ID, e.Height, e.BlockHash, e.Time, e.Tx, e.Type) }
	for _, r := range requests {
		for _, e := range r.Events {
			got = append(got, describe(e))
		}
	}
	latest, err := w.Client().ReadIndex(w.t.Context())
	w.must(err)
	for b, err := range w.Client().AppEvents(w.t.Context(), 1, client.AppFilter{}) {
		w.must(err)
		for i, e := range b.Events {
			e.ID, e.Height, e.BlockHash, e.Time = fmt.Sprint(b.Position(), "-", i), b.Height, b.BlockHash, b.Time
			want = append(want, describe(e))
		}
		if b.Height == latest {
			break
		}
	}
	if !slices.Equal(got, want) {
		w.t.Errorf("the receiver got %d events, want the chain's %d in order:\n%.2000s", len(got), len(want),
			strings.Join(got, "\n"))
	}
}

// Batches combine small blocks, split a large one, and continue in the middle of a block after a restart.
func TestWebhookBatches(t *testing.T) {
	const limit = 4000
	onBoth(t, func(w *testEnv) {
		r := w.newReceiver()
		r.setRefusal(refuseFrom(0))
		x := w.startWebhook(Webhook{URL: r.url, BatchBytes: limit})
		w.payOften(3)
		w.payout(60)
		w.Send("ann", note{`{"text":"` + strings.Repeat("x", 2*limit) + `"}`})
		w.payOften(2)
		w.until("the index", func() bool { return w.rows(`SELECT max(height) FROM blocks`) == "7" })
		r.setRefusal(refuseFrom(3))
		w.until("part of the payout", func() bool {
			return len(r.accepted()) == 3 && w.rows(`SELECT height FROM webhook_progress WHERE next_event > 0`) == "3"
		})
		x.stop()
		r.setRefusal(nil)
		w.restart(x)
		w.caughtUp()

		requests := r.accepted()
		w.wantAllEvents(requests)
		if first := requests[0]; first.Events[len(first.Events)-1].Height != 4 || first.Height != 0 {
			w.t.Errorf("the first request is %+v, want blocks 1 to 4", first)
		}
		for _, got := range requests {
			if large := got.Events[0].Type == "noted"; (got.bytes > limit) != large || large && len(got.Events) > 1 {
				w.t.Errorf("a request has %d events in %d bytes", len(got.Events), got.bytes)
			}
		}
	})
}

// A turn reads a limited number of events. That must not split a block, unless the webhook sends batches.
func TestWebhookWithMoreEventsThanATurn(t *testing.T) {
	long(t)
	for _, limit := range []int{0, 1 << 20} {
		t.Run(fmt.Sprint("batch_bytes ", limit), func(t *testing.T) {
			onBoth(t, func(w *testEnv) {
				r := w.newReceiver()
				r.setRefusal(refuseFrom(0))
				w.startWebhook(Webhook{URL: r.url, BatchBytes: limit, turnEvents: 4})
				w.payOften(1)
				w.payout(10)
				w.payOften(1)
				w.until("the index", func() bool { return w.rows(`SELECT max(height) FROM blocks`) == "3" })
				r.setRefusal(nil)
				w.caughtUp()
				requests := r.accepted()
				w.wantAllEvents(requests)
				for i, got := range requests {
					if want := fmt.Sprint(i+1, "-", got.BlockHash); limit == 0 && got.id != want {
						w.t.Errorf("request %d has the ID %s, want %s", i, got.id, want)
					}
				}
			})
		})
	}
}

func TestRefusedWebhookNamesTheSetting(t *testing.T) {
	t.Parallel()
	w := newEnv(t, nil)
	r := w.newReceiver()
	r.setRefusal(func(resp http.ResponseWriter, _, _ int) bool {
		resp.WriteHeader(http.StatusRequestEntityTooLarge)
		return true
	})
	x := w.startWebhook(Webhook{URL: r.url})
	w.payOften(1)
	w.awaitProblem(x, api.ReasonWebhook, "batch_bytes")
}

// The delay is stored in the database, so that it binds every indexer.
func TestWebhookHonoursRetryAfter(t *testing.T) {
	t.Parallel()
	const delay = 3 * time.Second
	w := newEnv(t, nil)
	r := w.newReceiver()
	r.setRefusal(func(resp http.ResponseWriter, _, _ int) bool {
		if len(r.attempts) > 1 {
			return false
		}
		resp.Header().Set("Retry-After", fmt.Sprint(delay.Seconds()))
		resp.WriteHeader(http.StatusTooManyRequests)
		return true
	})
	x := w.startWebhook(Webhook{URL: r.url})
	w.payOften(1)
	w.until("the stored delay", func() bool { return w.rows(`SELECT count(*) FROM webhook_progress`) == "1" })
	x.stop()
	w.restart(x)
	w.caughtUp()
	w.wantAllEvents(r.accepted())
	if waited := r.attempts[1].Sub(r.attempts[0]); waited < delay-time.Millisecond {
		t.Errorf("the retry came after %v, want %v", waited, delay)
	}
}

func TestParseRetryAfter(t *testing.T) {
	now := time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)
	for header, want := range map[string]time.Time{
		"": {}, "soon": {}, "-5": {}, "0": {}, "60": now.Add(time.Minute), "86400": now.Add(maxRetryAfter),
		"Fri, 01 Jan 2027 00:00:30 GMT": now.Add(30 * time.Second), "Thu, 31 Dec 2026 00:00:00 GMT": {},
	} {
		if got := parseRetryAfter(header, now); !got.Equal(want) {
			t.Errorf("%q: got %v, want %v", header, got, want)
		}
	}
}

// After a failover, the connection that reads the events may still lead to the former primary, which lacks the blocks
// that the position was read from.
func TestWebhookSkipsNothingOnAStaleConnection(t *testing.T) {
	t.Parallel()
	w := newEnv(t, nil)
	x := w.start("indexer")
	w.payOften(1)
	w.caughtUp()
	former := w.newDatabase()
	w.exec(fmt.Sprintf(`VACUUM INTO '%s'`, strings.TrimPrefix(former, "sqlite:")))
	w.payOften(2)
	w.caughtUp()
	x.stop()

	r := w.newReceiver()
	j := &webhookJob{index: &index{genesis: x.FinalChain().Genesis(), http: http.DefaultClient}, Webhook: &Webhook{URL: r.url}}
	current, err := openDatabase(nil, w.db, "", false)
	w.must(err)
	defer current.close() //nolint:errcheck // the test is over
	stale, err := openDatabase(nil, former, "", false)
	w.must(err)
	defer stale.close() //nolint:errcheck // the test is over
	p, err := j.readPosition(t.Context(), current.writer)
	w.must(err)
	for db, want := range map[*database]block.Height{stale: 0, current: 3} {
		j.db = db
		if done, err := j.deliver(t.Context(), p); done.height != want || (err != nil) != (db == stale) {
			t.Errorf("delivered up to block %d, want %d: %v", done.height, want, err)
		}
	}
}

// PostgreSQL refuses to update a published table that has no primary key. An existing index_info lacks it.
func TestIndexUnderAPublication(t *testing.T) {
	long(t)
	t.Parallel()
	w := newEnv(t, indextest.NeedPostgres(t))
	w.exec(`CREATE PUBLICATION warehouse FOR ALL TABLES`)
	x := w.start("indexer")
	w.payOften(2)
	w.audit()
	x.stop()
	w.exec(`ALTER TABLE index_info DROP CONSTRAINT index_info_pkey`)
	w.restart(x, with(newCounting())) // its tables raise app_schema_version
	w.until("the application's table", func() bool { return w.rows(`SELECT count(*) FROM counts`) == "2" })
	w.wantRows(`SELECT schema_version FROM index_info`, "1")
}
