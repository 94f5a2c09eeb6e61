package main

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/client"
)

// history returns a chain with one payment per block, and its journal. The i-th receipt is issued at second i.
func history(t *testing.T, payments int) (blocks []*client.Block, j journal) {
	t.Helper()
	for i := range payments {
		p := payment{historyPayer, uint64(i)}
		tx, err := p.sign()
		if err != nil {
			t.Fatal(err)
		}
		b := &client.Block{HeaderFields: api.HeaderFields{Height: block.Height(i + 1)}, Hash: block.Hash{1, byte(i)}}
		b.Transactions = []api.Tx{{Hash: tx.Hash(), Payload: string(tx.Payload)}}
		blocks = append(blocks, b)
		j = append(j, entry{Time: time.Unix(int64(i), 0), Payment: p, Receipt: receipt{tx.Hash(), b.Hash, b.Height, 0}})
	}
	return blocks, j
}

func reconcile(blocks []*client.Block, j journal) error {
	a := newAudit(j)
	for _, b := range blocks {
		if err := a.add(b); err != nil {
			return err
		}
	}
	return a.finish()
}

func TestAudit(t *testing.T) {
	blocks, j := history(t, 3)
	forged := slices.Clone(j)
	forged[1].Receipt.BlockHash[0]++
	for name, c := range map[string]struct {
		blocks  []*client.Block
		journal journal
		want    string
	}{
		"intact":                    {blocks, j, ""},
		"reported loss":             {blocks[:1], slices.Concat(j, journal{{LostFrom: 2}}), ""},
		"unreported loss":           {blocks[:2], j, "lacks 1 receipts"},
		"loss below the report":     {blocks[:1], slices.Concat(j, journal{{LostFrom: 3}}), "lacks 1 receipts"},
		"loss after the report":     {blocks[:1], slices.Concat(journal{{LostFrom: 2}}, j), "lacks 2 receipts"},
		"receipt for another block": {blocks, forged, "lacks 1 receipts"},
		"duplicate payment":         {slices.Concat(blocks, blocks[:1]), j, "a second time"},
		"unknown payment":           {blocks, j[:2], "unknown invoice"},
		"loss outside the sample":   {blocks[1:], j[1:], "no block pays"},
	} {
		err := reconcile(c.blocks, c.journal)
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %v, want %q", name, err, c.want)
		}
	}
}

// nodeWith returns the client of a node that has the receipts in j.
func nodeWith(t *testing.T, j journal) *client.Client {
	t.Helper()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		r := j.last(func(e entry) bool { return e.Receipt.Hash.String() == path.Base(req.URL.Path) }).Receipt
		if r.Height == 0 {
			w.WriteHeader(http.StatusNotFound)
			_ = json.NewEncoder(w).Encode(api.ErrorBody{Error: api.ErrorDetail{Code: api.CodeNotFound}})
			return
		}
		_ = json.NewEncoder(w).Encode(client.Receipt{Hash: r.Hash, Height: r.Height, BlockHash: r.BlockHash})
	}))
	t.Cleanup(server.Close)
	c, err := client.New([]string{server.URL}, client.Options{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

func TestCheckReceipts(t *testing.T) {
	_, j := history(t, 200)
	changed := slices.Clone(j)
	changed[199].Receipt.BlockHash[0]++
	for want, second := range map[string]journal{
		"":                              j,
		"node2, payment {0 0} ":         j[1:],
		"node2, payment {0 199} ":       j[:199],
		"the receipt has changed from ": changed,
	} {
		err := checkReceipts(t.Context(), []*client.Client{nodeWith(t, j), nodeWith(t, second)}, j, j[190].Time)
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
