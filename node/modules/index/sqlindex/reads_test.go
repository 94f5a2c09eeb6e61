package sqlindex

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/codec"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/internal/processor"
)

const largest = "115792089237316195423570985008687907853269984665640564039457584007913129639935"

func key(name string) []byte {
	account := AccountNamed(name)
	return account[:]
}

// get sends a GET request, and returns the response's status code and body.
func (w *testEnv) get(url string) string {
	w.t.Helper()
	req, err := http.NewRequestWithContext(w.t.Context(), http.MethodGet, url, nil)
	w.must(err)
	resp, err := w.HTTP().Do(req)
	w.must(err)
	defer resp.Body.Close() //nolint:errcheck // only read from
	body, err := io.ReadAll(resp.Body)
	w.must(err)
	return fmt.Sprint(resp.StatusCode, " ", string(body))
}

// history reads every page of an account's history, and returns the balance changes of each transaction.
func (w *testEnv) history(c *client.Client, name string, q api.HistoryQuery) (all []string) {
	w.t.Helper()
	for {
		page, err := c.AccountHistory(w.t.Context(), key(name), q)
		w.must(err)
		for _, tx := range page.Transactions {
			all = append(all, fmt.Sprintf("%d.%d %v", tx.Position.Height, tx.Position.Index, tx.Changes))
		}
		switch {
		case page.Next == nil:
			return all
		case q.After != nil:
			q.After = page.Next
		default:
			q.Before = page.Next
		}
	}
}

// A history position from before a disaster recovery is rejected. Otherwise a client that follows an account would skip
// the new transactions.
func TestHistoryRejectsAPositionOfAnotherChain(t *testing.T) {
	onBoth(t, func(w *testEnv) {
		t, ctx, x := w.t, w.t.Context(), w.start("indexer")
		paid := w.pay("ann", "bob", 1)
		page, err := x.api.AccountHistory(ctx, key("bob"), api.HistoryQuery{})
		w.must(err)
		if got, want := page.Transactions[0].Position.String(), "1.0-"+paid.BlockHash.String(); got != want {
			t.Errorf("position %s, want %s", got, want)
		}
		replaced := api.Position{Height: paid.Height, BlockHash: paid.Hash}
		aboveTheTip := api.Position{Height: paid.Height + 5, BlockHash: paid.BlockHash}
		for _, q := range []api.HistoryQuery{{After: &replaced}, {Before: &replaced}, {After: &aboveTheTip}} {
			if _, err := x.api.AccountHistory(ctx, key("bob"), q); !client.IsCode(err, api.CodeChainReplaced) {
				t.Errorf("after %v, before %v: %v", q.After, q.Before, err)
			}
		}
	})
}

// A page reads its details with several queries, which must neither skip nor repeat a transaction.
func TestLongHistory(t *testing.T) {
	onBoth(t, func(w *testEnv) {
		const opening, payments = 50, 2*detailsPerQuery + 2
		x := w.start("indexer")
		var want []string
		for i := 1; i <= payments; i++ {
			w.pay("ann", "carol", 1) // not part of the history
			paid := w.pay("ann", "bob", 2)
			want = append(want, fmt.Sprintf("%d.0 [{native 2 %d}]", paid.Height, opening+2*i))
		}
		for _, limit := range []int{detailsPerQuery, detailsPerQuery + 1, payments + 1} {
			up := w.history(x.api, "bob", api.HistoryQuery{After: &api.Position{}, Limit: limit})
			down := w.history(x.api, "bob", api.HistoryQuery{Limit: limit})
			if slices.Reverse(down); !slices.Equal(up, want) || !slices.Equal(down, want) {
				w.t.Errorf("pages of %d: forwards %v, backwards %v", limit, up, down)
			}
		}
	})
}

func TestReads(t *testing.T) {
	onBoth(t, func(w *testEnv) {
		t, ctx, x := w.t, w.t.Context(), w.start("indexer")
		one := chain.NewAmount(1)
		most, _ := chain.ParseAmount(largest)
		w.pay("ann", "bob", 100)
		w.Send("bob", note{`{"about":"` + AccountNamed("carol").String() + `"}`}, issue{"a/b", most})
		paid := w.pay("bob", "carol", 9)
		w.Send("bob", destroy{"gold", chain.NewAmount(7)}, issue{"tin", one}, destroy{"tin", one})
		w.pay("ann", "dave", 80)

		// There is no need to wait, because a read reflects every block that was final when it started.
		want := []string{
			"1.0 [{native 100 150}]", "2.0 [{native -1 149} {a/b " + largest + " " + largest + "}]",
			"3.0 [{native -9 140}]", "4.0 [{gold -7 0} {tin 0 0}]",
		}
		for limit := range 5 {
			up := w.history(x.api, "bob", api.HistoryQuery{After: &api.Position{}, Limit: limit})
			down := w.history(x.api, "bob", api.HistoryQuery{Limit: limit})
			if slices.Reverse(down); !slices.Equal(up, want) || !slices.Equal(down, want) {
				t.Errorf("pages of %d: forwards %v, backwards %v", limit, up, down)
			}
		}
		if got := w.history(x.api, "carol", api.HistoryQuery{}); fmt.Sprint(got) != "[3.0 [{native 9 9}] 2.0 []]" {
			t.Errorf("carol, whom an event names: %v", got)
		}

		for h, want := range []string{"map[gold:7 native:50]", "map[gold:7 native:150]"} {
			got, err := x.api.BalancesAt(ctx, key("bob"), api.PointInTime{Height: client.Height(h)})
			if err != nil || fmt.Sprint(got.Balances) != want {
				t.Errorf("balances at %d: %+v, %v", h, got, err)
			}
		}
		blocks, err := x.api.Blocks(ctx, 0, 10)
		w.must(err)
		for _, b := range blocks {
			end := &client.Block{HeaderFields: api.HeaderFields{Time: b.Time + 1}}
			last := slices.IndexFunc(append(blocks, end), func(later *client.Block) bool {
				return later.Time > b.Time
			}) - 1
			if got, err := x.api.BalancesAt(ctx, key("bob"), api.PointInTime{Time: &b.Time}); err != nil ||
				int(got.Height) != last {
				t.Errorf("balances at the time of block %d: %+v, %v", b.Height, got, err)
			}
		}

		var owners, assets []string
		for page := (api.AssetOwners{}); len(owners) == 0 || page.Next != ""; {
			page, err = x.api.AssetOwners(ctx, "native", page.Next, 2)
			w.must(err)
			for _, o := range page.Owners {
				owners = append(owners, o.Balance)
			}
		}
		for page := (api.Assets{}); len(assets) == 0 || page.Next != ""; {
			page, err = x.api.Assets(ctx, page.Next, 3)
			w.must(err)
			for _, a := range page.Assets {
				assets = append(assets, fmt.Sprint(a))
			}
		}
		if got := fmt.Sprint(owners, assets); got !=
			"[9820 140 80 9 1] [{a/b "+largest+" 1} {gold 0 0} {native 10050 5} {tin 0 0}]" {
			t.Errorf("owners and assets: %s", got)
		}

		bob := AccountNamed("bob").String()
		for text, want := range map[string]string{
			"3": "block " + paid.BlockHash.String(), paid.BlockHash.String(): "block " + paid.BlockHash.String(),
			strings.ToUpper(paid.Hash.String()[:12]): "transaction " + paid.Hash.String(),
			bob[:12]:                                 "account " + bob, "nat": "asset native", "%": "", "\x00\xff": "",
		} {
			found, err := x.api.Search(ctx, text)
			var got string
			for _, r := range found.Results {
				got += r.Kind + " " + r.ID
			}
			if err != nil || got != want {
				t.Errorf("search for %q: %q, %v", text, got, err)
			}
		}

		account := "/v1/accounts/" + bob
		for path, want := range map[string]string{
			"/v1/assets/a/b": "200", "/v1/assets/lead": "404", "/v1/assets/%00": "404", "/v1/search": "400",
			"/v1/assets/native?after=x": "400", account + "?height=6": "400", account + "?height=": "400",
			account + "?height=18446744073709551615": "400", account + "?time=1": "410",
			account + "?time=2999-01-01T00:00:00Z": "400", account + "?height=1&proof=1": "400",
			account + "?height=1&time=1": "400", account + "/transactions?before=3": "400",
			account + "/transactions?limit=0": "400", account + "/transactions?page=2": "400",
			account + "?time=" + time.Now().Add(time.Second).Format(time.RFC3339): "200",
		} {
			if got := w.get(x.url + path); !strings.HasPrefix(got, want) {
				t.Errorf("%s: %s, want %s", path, got, want)
			}
		}

		w.audit()
		w.wantRows(`SELECT kind, amount FROM transfers WHERE asset <> 'a/b' AND amount < 90
			ORDER BY height, event_index`,
			"fee 1; transfer 9; burn 7; mint 1; burn 1; transfer 80")
		w.wantRows(`SELECT kind, amount, balance FROM statements WHERE account = '`+bob+`' AND asset = 'gold'
			ORDER BY height`, "opening 7 7; burn -7 0")
		w.wantRows(`SELECT sum(balance) FROM holdings WHERE asset = 'native'`, "10050")
		w.wantRows(`SELECT fields->>'amount' FROM message_log WHERE type = 'issue' AND height = 4
			AND time > '2001-01-01'`, "1")
		w.wantRows(`SELECT count(*) FROM deposits`, "0")
	})
}

// A node that only reads the database, and a node that forwards requests, both return the same responses as the
// indexer.
func TestOtherNodesRespond(t *testing.T) {
	onBoth(t, func(w *testEnv) {
		passing := func(to ...string) func(*indexer) {
			return func(x *indexer) {
				x.index.Database = ""
				x.node.API.Indexers = to
			}
		}
		reader := w.start("reader", func(x *indexer) { x.index.Writer = "" })
		w.awaitProblem(reader, api.ReasonIndex, "the index database")
		writer := w.start("writer")
		w.awaitHealth(reader)
		other := newEnv(w.t, nil, func(cfg *processor.Config) { cfg.Genesis.TxAccesses = 12345 })
		plain := w.start("plain", passing())
		foreign := other.start("foreign")
		gateway := w.start("gateway", passing("http://"+w.freeAddr(w.first.API.Listen), plain.url, reader.url))
		loop := w.start("loop", func(x *indexer) { passing("http://" + x.node.API.Listen)(x) })
		stray := w.start("stray", passing(foreign.url))
		misled := w.start("misled", passing(plain.url))
		w.pay("ann", "bob", 1)
		account := "/v1/accounts/" + AccountNamed("bob").String()
		for path, refusal := range map[string]string{account + "/transactions": "404", account + "?height=0": "400"} {
			want := w.get(writer.url + path)
			for _, x := range []*indexer{reader, gateway} {
				if got := w.get(x.url + path); got != want || !strings.HasPrefix(got, "200") {
					w.t.Errorf("%s on %s: %s, want %s", path, x.node.ID, got, want)
				}
			}
			for x, want := range map[*indexer]string{plain: refusal, loop: "503", stray: "503", misled: "503"} {
				if got := w.get(x.url + path); !strings.HasPrefix(got, want) {
					w.t.Errorf("%s on %s: %s, want %s", path, x.node.ID, got, want)
				}
			}
		}
	})
}

// No transaction can stop the index, break a query, or produce an oversized page.
func TestHostileContent(t *testing.T) {
	onBoth(t, func(w *testEnv) {
		x := w.start("indexer")
		for _, text := range []string{
			`{"a":"\u0000","\u0000":1}`, `{"a":"\ud83d\ude00"}`, `{"a":"\\u0000 \\\u0000"}`,
			"{\"a\":\"\\t\\n\\\\N\u2028\"}",
			`{"amount":"x","a":1e999999}`, `{"a":1` + strings.Repeat("0", 20_000) + `}`, `{"a":[1e-400,1E+400,-0]}`,
			`{"a":` + strings.Repeat("[", codec.MaxStoredDepth-1) + strings.Repeat("]", codec.MaxStoredDepth-1) + `}`,
		} {
			w.Send("ann", note{text})
		}
		large := slices.Repeat([]any{note{`{` + strings.Repeat(" ", 40_000) + `}`}}, 15)
		for range 3 {
			w.Send("bob", large...)
		}
		w.caughtUp()
		w.wantRows(`SELECT count(fields->>'a'), count(fields->>'unreadable') FROM events WHERE type = 'noted'`, "6 2")
		w.wantRows(`SELECT fields->>'a' FROM events WHERE type = 'noted' AND height = 3`, `\u0000 \`+"\ufffd")
		w.wantRows(`SELECT sum(amount) FROM transfers WHERE amount > 0`, "53")
		page, err := x.api.AccountHistory(w.t.Context(), key("bob"), api.HistoryQuery{})
		if err != nil || len(page.Transactions) != 2 || page.Next == nil {
			w.t.Errorf("a page of %d large transactions: %v", len(page.Transactions), err)
		}
		if got := w.history(x.api, "ann", api.HistoryQuery{}); len(got) != 8 {
			w.t.Errorf("history: %v", got)
		}
	})
}

func FuzzStorableJSON(f *testing.F) {
	for _, seed := range []string{`{"a":"1e5000 [\""}`, `{"a":[1e5,-1.5E-1000,{}]}`, `{"a":1e5000}`} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, object []byte) {
		if !json.Valid(object) {
			return
		}
		if stored := sanitizeJSON(object); !json.Valid([]byte(stored)) || !withinJSONLimits([]byte(stored)) {
			t.Fatalf("%q is stored as %q", object, stored)
		}
	})
}

// The index records the account as the sender, not public_key. In a transaction with a signature list, anybody can put
// any key in public_key.
func TestSenderIsTheAccount(t *testing.T) {
	t.Parallel()
	w := newEnv(t, nil)
	x, ann, bob := w.start("indexer"), AccountNamed("ann"), AccountNamed("bob")
	id, err := w.Client().Chain(t.Context())
	w.must(err)
	tx, err := client.Cosign(&block.Tx{Payload: fmt.Appendf(nil,
		`{"chain_id":%q,"genesis":"%s","public_key":"%s","account":"%s","nonce":0,`+
			`"messages":[{"type":"note","text":"{}"}]}`, id.ID, id.Genesis, ann, bob)}, KeyNamed("bob"))
	w.must(err)
	_, err = w.Client().Submit(t.Context(), tx)
	w.must(err)
	w.Send("ann", note{`{}`})
	w.Send("bob", note{`{}`})
	w.audit()
	w.wantRows(`SELECT sender FROM message_log WHERE height = 1`, bob.String())
	if got := w.history(x.api, "ann", api.HistoryQuery{}); len(got) != 1 {
		t.Errorf("ann's history: %v", got)
	}
	for name, want := range map[string]block.Height{"bob": 1, "ann": 2} {
		filter := client.AppFilter{Account: key(name), Types: []string{"noted"}}
		for e, err := range x.api.AppEvents(t.Context(), 1, filter) {
			if w.must(err); e.Height != want {
				t.Errorf("the stream of %s begins with block %d, want %d", name, e.Height, want)
			}
			break
		}
	}
}

// A service can find its transactions by their idempotency keys, whichever characters those contain.
func TestFindByIdempotencyKey(t *testing.T) {
	onBoth(t, func(w *testEnv) {
		w.start("indexer")
		send := func(from, key string) block.Hash {
			s, err := w.Client().NewSender(KeyNamed(from)).SendOnce(w.t.Context(), key, json.RawMessage(`{"type":"note","text":"{}"}`))
			w.must(err)
			return s.Hash
		}
		paid := send("ann", "order-17")
		send("bob", "order-17")
		for _, odd := range []string{"a\x00", "a\ufffd", `\N`, "é\t'\n"} {
			send("ann", odd)
		}
		w.Send("ann", note{`{}`})
		w.audit()
		where := fmt.Sprintf(`WHERE sender = '%s' AND idempotency_key = 'order-17'`, AccountNamed("ann"))
		w.wantRows(`SELECT hash FROM transactions `+where, paid.String())
		w.wantRows(`SELECT tx_hash, type FROM message_log `+where, paid.String()+" note")
		w.wantRows(`SELECT count(*) FROM transactions WHERE idempotency_key IS NULL`, "1")
	})
}
