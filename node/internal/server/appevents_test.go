package server_test

import (
	"context"
	"crypto/ed25519"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/server"
)

// newShop returns a backend with events in blocks 2 and 4, and the account that the event in block 4 mentions.
func newShop() (b *backend, account string) {
	b = newBackend(5)
	account = strings.Repeat("ab", 32)
	b.events = map[block.Height]*block.Events{
		2: {Height: 2, List: []block.Event{
			{Type: "sold", Fields: json.RawMessage(`{"item":"<pen>"}`)},
			{Type: "empty", Fields: json.RawMessage(`{}`)},
		}},
		4: {
			Height: 4, Previous: block.Hash{7},
			List: []block.Event{{Type: "sold", Fields: json.RawMessage(`{"to":"` + account + `"}`)}},
		},
	}
	return b, account
}

func TestAppEvents(t *testing.T) {
	b, account := newShop()
	for query, want := range map[string]string{
		"app=1":                               "2: sold empty 4: sold ",
		"type=sold":                           "2: sold 4: sold ",
		"type=empty&type=x":                   "2: empty ",
		"account=" + account:                  "4: sold ",
		"account=" + account + "&type=x":      "",
		"type=sold&from=3":                    "4: sold ",
		"account=" + strings.ToUpper(account): "4: sold ",
	} {
		b, _ := newShop() // streams share a subscription, so each needs its own server for the wait below
		r := openEvents(t, serve(t, b, nil)+"/v1/events?"+query,
			map[bool]string{true: "", false: idOf(b.chain[0])}[strings.Contains(query, "from")])
		r.chunk()
		wait(t, b.subscribed)                                           // stored events are sent first
		b.publish(api.Event{Leader: &api.LeaderEvent{Leader: "node2"}}) // must be filtered out
		got := ""
		for want != got {
			text := r.chunk()
			id, data, ok := strings.Cut(text, "\nevent: app\ndata: ")
			var e api.BlockEvents
			if err := json.Unmarshal([]byte(data), &e); !ok || err != nil ||
				id != "id: "+idOf(b.chain[e.Height]) || id != "id: "+e.Position().String() {
				t.Fatalf("%s: %q %v", query, text, err)
			}
			got += fmt.Sprintf("%d: ", e.Height)
			for _, x := range e.Events {
				got += x.Type + " "
				if x.Tx != b.chain[e.Height].Block.Txs[0].Hash() {
					t.Errorf("%s: event of transaction %s", query, x.Tx)
				}
			}
			if !strings.HasPrefix(want, got) {
				t.Fatalf("%s: got %s, want %s", query, got, want)
			}
			if query == "app=1" && e.Hash() != b.events[e.Height].Hash() {
				t.Errorf("the reader of block %d gets another hash", e.Height)
			}
		}
		_ = r.body.Close()
	}
	a := do(t, "GET", serve(t, b, nil)+"/v1/events?account=abc", "")
	wantError(t, "account", a, 400, api.CodeMalformed)
}

// TestSearchForRareEventsShowsItsPosition verifies that a stream reports its position while it scans for rare events.
// Otherwise the subscriber would time out and restart the scan forever.
func TestSearchForRareEventsShowsItsPosition(t *testing.T) {
	b, _ := newShop()
	b.slowFrom = 4
	base := serve(t, b, func(c *server.Config) { c.Heartbeat = time.Nanosecond })
	r := openEvents(t, base+"/v1/events?type=rare&from=1", "")
	r.chunk()
	for h := 1; h < 4; h++ {
		if got, want := r.chunk(), fmt.Sprintf(": still here\nid: %s\n", idOf(b.chain[h])); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

// TestAppEventsOfTheSender verifies that the account filter also matches the events of transactions that the account
// signed.
func TestAppEventsOfTheSender(t *testing.T) {
	b, _ := newShop()
	pub := hex.EncodeToString(userKey.Public().(ed25519.PublicKey))
	tx := block.SignTx(userKey, []byte(`{"public_key":"`+strings.ToUpper(pub)+`"}`))
	b.final = func(_ context.Context, h block.Height) (block.Final, error) {
		return block.Final{Block: block.New(block.Header{Height: h, Parent: block.Hash{1}}, []*block.Tx{tx})}, nil
	}
	r := openEvents(t, serve(t, b, nil)+"/v1/events?from=2&type=empty&account="+pub, "")
	r.chunk()
	if got := r.chunk(); !strings.Contains(got, tx.Hash().String()) {
		t.Errorf("got %q", got)
	}
}

func TestReceiptHasEvents(t *testing.T) {
	b, _ := newShop()
	events := api.NewTxEvents(b.events[2], 0)
	b.submit = func(_ context.Context, tx *block.Tx) (api.Receipt, error) {
		return api.Receipt{Hash: tx.Hash(), Events: events}, nil
	}
	a := do(t, "POST", serve(t, b, nil)+"/v1/transactions", requestOf(t, block.SignTx(userKey, []byte("{}"))))
	if want := `"events":[{"type":"sold","fields":{"item":"<pen>"}},{"type":"empty","fields":{}}]}`; !strings.Contains(
		a.body, want) {
		t.Errorf("%s lacks %s", a.body, want)
	}
	var r api.Receipt
	if err := json.Unmarshal([]byte(a.body), &r); err != nil || r.Events != events || len(r.Events.List()) != 2 {
		t.Errorf("%+v %v", r, err)
	}
	b.submit = nil
	if a := do(t, "POST", serve(t, b, nil)+"/v1/transactions",
		requestOf(t, block.SignTx(userKey, []byte("{}")))); strings.Contains(a.body, "events") {
		t.Errorf("a receipt without events: %s", a.body)
	}
}

func TestAppQuery(t *testing.T) {
	b := newBackend(1)
	b.query = func(_ context.Context, path string, args url.Values, local bool) ([]byte, error) {
		switch path {
		case "late":
			return nil, fmt.Errorf("query: %w", context.DeadlineExceeded)
		case "broken":
			return nil, errors.New("secret")
		}
		return fmt.Appendf(nil, `["%s",%q,%v]`, path, args.Encode(), local), nil
	}
	base := serve(t, b, nil) + "/v1/app/"
	for path, want := range map[string]string{
		"book?proof=mine":           `["book","proof=mine",false]`,
		"book/gold?depth=3":         `["book/gold","depth=3",false]`,
		"book?consistency=local":    `["book","",true]`,
		"?consistency=linearizable": `["","",false]`,
	} {
		if a := do(t, "GET", base+path, ""); a.status != 200 || a.body != want+"\n" ||
			a.header.Get("Content-Type") != "application/json" {
			t.Errorf("%s: %d %s", path, a.status, a.body)
		}
	}
	wantError(t, "late", do(t, "GET", base+"late", ""), 503, api.CodeUnavailable)
	wantError(t, "broken", do(t, "GET", base+"broken", ""), 500, api.CodeInternal)
	wantError(t, "consistency", do(t, "GET", base+"book?consistency=x", ""), 400, api.CodeMalformed)
	wantError(t, "method", do(t, "POST", base+"book", ""), 405, api.CodeMethodNotAllowed)
}
