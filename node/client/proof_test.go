package client_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/client"
)

// The heights of an eventChain's blocks.
const (
	busyHeight  = 1 // transaction 0 emits two events, transaction 1 emits one, and transaction 2 emits none
	quietHeight = 2 // no events
	lastHeight  = 3 // like busyHeight
)

// eventChain is a fake node that serves three signed blocks and their events. A test modifies them to make it lie.
type eventChain struct {
	blocks        map[block.Height]*api.Block
	events        map[block.Height]*api.BlockEvents
	blockRequests atomic.Int64
}

func newEventChain() *eventChain {
	c := &eventChain{blocks: map[block.Height]*api.Block{}, events: map[block.Height]*api.BlockEvents{}}
	header := block.Header{ChainID: keysChain.ID, Genesis: keysChain.Genesis}
	for h := block.Height(1); h <= lastHeight; h++ {
		header.Height, header.TimeMs = h, int64(1000*h)
		var txs []*block.Tx
		for i := range 3 {
			txs = append(txs, block.SignTx(key(3), fmt.Appendf(nil, "%d %d", h, i)))
		}
		e := &api.BlockEvents{Height: h, Time: header.TimeMs, PreviousHash: header.EventsHash}
		if h != quietHeight {
			for n, index := range []uint32{0, 0, 1} {
				sold := api.AppEvent{Type: "sold", Fields: fmt.Appendf(nil, `{"item":%d}`, n)}
				e.Events = append(e.Events, api.TxEvent{Tx: txs[index].Hash(), Index: index, AppEvent: sold})
			}
			header.EventsHeight, header.EventsHash = h, e.Hash()
		}
		b := block.New(header, txs)
		e.BlockHash = b.Hash()
		c.blocks[h] = api.NewBlock(block.Final{Block: b, Signature: block.Sign(key(1), b.Hash())}, firstSigners)
		c.events[h] = e
	}
	return c
}

func (c *eventChain) serve(w http.ResponseWriter, r *http.Request) {
	switch r.URL.Path {
	case "/v1/keys":
		respond(w, http.StatusOK, api.NewKeys(keysChain.Genesis, firstSigners))
	case "/v1/events":
		for h := block.Height(must(strconv.Atoi(r.URL.Query().Get("from")))); h <= lastHeight; h++ {
			if e := c.events[h]; len(e.Events) > 0 {
				_, _ = fmt.Fprintf(w, "id: %s\nevent: app\ndata: %s\n\n", e.Position(), must(json.Marshal(e)))
			}
		}
	default:
		c.blockRequests.Add(1)
		height := must(strconv.Atoi(strings.TrimPrefix(r.URL.Path, "/v1/blocks/")))
		respond(w, http.StatusOK, c.blocks[block.Height(height)])
	}
}

// receipt returns the receipt that matches what the node serves.
func (c *eventChain) receipt(h block.Height, index uint32) client.Receipt {
	return client.Receipt{
		Hash: c.blocks[h].Transactions[index].Hash, Height: h, Index: index, BlockHash: c.blocks[h].Hash,
		Events: api.NewTxEvents(c.events[h].Stored(), index),
	}
}

// forgeries lists ways to falsify the events of the block at busyHeight, other than omitting some.
var forgeries = map[string]func(e *api.BlockEvents){
	"changed fields": func(e *api.BlockEvents) { e.Events[0].Fields = []byte(`{"item":9}`) },
	"changed type":   func(e *api.BlockEvents) { e.Events[0].Type = "bought" },
	"added event":    func(e *api.BlockEvents) { e.Events = append(e.Events, e.Events[2]) },
	"swapped events": func(e *api.BlockEvents) { e.Events[0], e.Events[1] = e.Events[1], e.Events[0] },
	"event moved to another transaction": func(e *api.BlockEvents) {
		e.Events[1].Index, e.Events[1].Tx = e.Events[2].Index, e.Events[2].Tx
	},
	"events moved from another block": func(e *api.BlockEvents) {
		e.Events = newEventChain().events[lastHeight].Events
	},
	"index outside the block": func(e *api.BlockEvents) { e.Events[2].Index = 3 },
	"wrong transaction hash":  func(e *api.BlockEvents) { e.Events[0].Tx = e.Events[2].Tx },
	"wrong block hash":        func(e *api.BlockEvents) { e.BlockHash[0]++ },
	"wrong time":              func(e *api.BlockEvents) { e.Time++ },
}

func TestProvenEvents(t *testing.T) {
	node := newEventChain()
	c := verifying(t, node.serve)
	for h, want := range node.events {
		if got, err := c.ProvenEvents(t.Context(), h); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("block %d: got %+v, %v, want %+v", h, got, err, want)
		}
	}
}

// The node's receipt agrees with its forged events, so only the signed header can reveal the lie.
func TestNodeLiesAboutEvents(t *testing.T) {
	check := func(name string, want error, lie func(node *eventChain)) {
		t.Run(name, func(t *testing.T) {
			node := newEventChain()
			lie(node)
			c, ctx := verifying(t, node.serve), within(t, time.Minute)
			if e, err := c.ProvenEvents(ctx, busyHeight); e != nil || !errors.Is(err, want) {
				t.Errorf("ProvenEvents: got %+v, %v, want %v", e, err, want)
			}
			if err := c.VerifyReceipt(ctx, node.receipt(busyHeight, 0)); !errors.Is(err, want) {
				t.Errorf("VerifyReceipt: got %v, want %v", err, want)
			}
		})
	}
	for name, forge := range forgeries {
		check(name, api.ErrBadProof, func(node *eventChain) { forge(node.events[busyHeight]) })
	}
	check("omitted event", api.ErrBadProof, func(node *eventChain) {
		node.events[busyHeight].Events = node.events[busyHeight].Events[1:]
	})
	check("all events omitted", api.ErrBadProof, func(node *eventChain) { node.events[busyHeight].Events = nil })
	check("wrong previous hash", api.ErrBadProof, func(node *eventChain) { node.events[busyHeight].PreviousHash[0]++ })
	check("another block", api.ErrBadProof, func(node *eventChain) {
		node.blocks[busyHeight] = node.blocks[lastHeight]
	})
	check("header without events", api.ErrBlockHash, func(node *eventChain) {
		node.blocks[busyHeight].EventsHeight = 0
		node.events[busyHeight].Events = nil
	})
	check("forged header", api.ErrBlockSignature, func(node *eventChain) {
		b, e := node.blocks[busyHeight], node.events[busyHeight]
		e.Events = e.Events[1:]
		b.EventsHash = e.Hash()
		b.Hash = b.Raw().Hash()
		e.BlockHash = b.Hash
	})
}

func TestVerifyEvents(t *testing.T) {
	c := verifying(t, newEventChain().serve)
	filtered := newEventChain().events[busyHeight]
	filtered.Events = slices.Delete(filtered.Events, 1, 2)
	if err := c.VerifyEvents(t.Context(), filtered); err != nil {
		t.Errorf("filtered events: %v", err)
	}
	for name, forge := range forgeries {
		e := newEventChain().events[busyHeight]
		forge(e)
		if err := c.VerifyEvents(t.Context(), e); !errors.Is(err, api.ErrBadProof) {
			t.Errorf("%s: %v", name, err)
		}
	}
	invented := newEventChain().events[quietHeight]
	invented.Events = filtered.Events
	if err := c.VerifyEvents(t.Context(), invented); !errors.Is(err, api.ErrBadProof) {
		t.Errorf("events in a block that emitted none: %v", err)
	}
}

func TestVerifyReceipt(t *testing.T) {
	node := newEventChain()
	c := verifying(t, node.serve)
	withEvents := func(r client.Receipt, events api.TxEvents) client.Receipt {
		r.Events = events
		return r
	}
	sale, silent, quiet := node.receipt(busyHeight, 0), node.receipt(busyHeight, 2), node.receipt(quietHeight, 0)
	otherTx, otherBlock, outside := sale, sale, sale
	otherTx.Hash, otherBlock.BlockHash, outside.Index = silent.Hash, quiet.BlockHash, 3
	reencoded := func(old, replacement string) client.Receipt {
		if !strings.Contains(string(sale.Events), old) {
			t.Fatalf("%s does not contain %s", sale.Events, old)
		}
		return withEvents(sale, api.TxEvents(strings.Replace(string(sale.Events), old, replacement, 1)))
	}
	bad := api.ErrBadProof
	for name, test := range map[string]struct {
		receipt           client.Receipt
		want, wantAllowed error // without and with AllowMissingEvents
	}{
		"two events":                 {sale, nil, nil},
		"transaction without events": {silent, nil, nil},
		"block without events":       {quiet, nil, nil},
		"all events omitted":         {withEvents(sale, ""), bad, nil},
		"one event omitted":          {withEvents(sale, `[{"type":"sold","fields":{"item":0}}]`), bad, bad},
		"encoded differently":        {reencoded(`{"type":"sold","fields":{"item":0}}`, `{"fields":{"\u0069tem":0},"type":"sold"}`), nil, nil},
		"changed field":              {reencoded(`{"item":0}`, `{"item":9}`), bad, bad},
		"duplicate key":              {reencoded(`{"item":0}`, `{"item":9,"item":0}`), bad, bad},
		"key in another case":        {reencoded(`{"item":0}`, `{"item":0,"Item":9}`), bad, bad},
		"moved events":               {withEvents(silent, sale.Events), bad, bad},
		"events in a quiet block":    {withEvents(quiet, sale.Events), bad, bad},
		"another transaction":        {withEvents(otherTx, ""), bad, bad},
		"another block":              {otherBlock, bad, bad},
		"index outside the block":    {outside, bad, bad},
	} {
		node.blockRequests.Store(0)
		if err := c.VerifyReceipt(t.Context(), test.receipt); !errors.Is(err, test.want) {
			t.Errorf("%s: got %v, want %v", name, err, test.want)
		}
		if n := node.blockRequests.Load(); n != 1 {
			t.Errorf("%s: the block was fetched %d times", name, n)
		}
		err := c.VerifyReceipt(t.Context(), test.receipt, client.AllowMissingEvents)
		if !errors.Is(err, test.wantAllowed) {
			t.Errorf("%s, with AllowMissingEvents: got %v, want %v", name, err, test.wantAllowed)
		}
	}
}

// countingConn counts the bytes that are read from a connection.
type countingConn struct {
	net.Conn
	received *atomic.Int64
}

func (c countingConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.received.Add(int64(n))
	return n, err
}

// Verifying an old receipt does not download the events of later blocks.
func TestReceiptCostIsIndependentOfChainLength(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	const (
		laterBlocks = 99 // as many as the account can pay for; their events take about 50 kB
		// The block and its events take 3 kB. The client also fills its read buffers from the rest of the stream.
		maxBytes = 24 << 10
	)
	url, stop := startNode(pub(1))
	defer stop()
	ctx := within(t, 5*time.Minute)
	payer := newClient(t, nil, url)
	sender := payer.NewSender(key(1))
	payment := pay(1)
	pay := func() client.Receipt {
		r, err := sender.Send(ctx, payment)
		if err != nil {
			t.Fatal(err)
		}
		return r
	}
	first := pay()
	for range laterBlocks {
		pay()
	}

	var processor block.Key
	if err := processor.UnmarshalText([]byte(must(payer.Block(ctx, first.Height)).Signer)); err != nil {
		t.Fatal(err)
	}
	var received atomic.Int64
	c := newClient(t, func(o *client.Options) {
		o.Chain = must(payer.Chain(ctx))
		o.Signers.First = processor
		o.StreamIdleTimeout = time.Hour
		o.HTTP = client.NewHTTP(func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := new(net.Dialer).DialContext(ctx, network, addr)
			return countingConn{conn, &received}, err
		})
	}, url)
	if err := c.VerifyReceipt(ctx, first); err != nil || first.Events == "" {
		t.Fatalf("receipt %+v: %v", first, err)
	}
	if n := received.Load(); n > maxBytes {
		t.Errorf("verifying the receipt downloaded %d bytes, want at most %d", n, maxBytes)
	}
}

// A later layout may encode keys, values and tree nodes differently, so its proofs must not be reported as forged.
func TestUnknownLayoutIsNotABadProof(t *testing.T) {
	var proof api.StateProof
	if err := json.Unmarshal([]byte(`{"header":{"height":5,"layout":3}}`), &proof); err != nil {
		t.Fatal(err)
	}
	_, mapErr := client.CheckMapEntry(client.MapEntry{Proof: &api.MapProof{Schema: proof}})
	for name, err := range map[string]error{
		"account":         client.CheckAccount(&client.Account{Proof: &proof}),
		"idempotency key": client.CheckKeyLookup(&api.KeyLookup{Proof: &proof}),
		"map entry":       mapErr,
		"state entry":     (&api.StateEntry{Proof: &proof}).Check(),
	} {
		if !errors.Is(err, api.ErrUnknownLayout) {
			t.Errorf("%s: got %v, want ErrUnknownLayout", name, err)
		}
	}
}
