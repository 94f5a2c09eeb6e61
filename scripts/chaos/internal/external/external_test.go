package external

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/sim/load"
)

// serveReceipts returns the URL of a node that knows the given receipts.
func serveReceipts(t *testing.T, receipts ...api.Receipt) string {
	t.Helper()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var body any = api.ErrorBody{Error: api.ErrorDetail{Code: api.CodeNotFound}}
		status := http.StatusNotFound
		for _, receipt := range receipts {
			if strings.Contains(r.URL.Path, receipt.Hash.String()) {
				body, status = receipt, http.StatusOK
			}
		}
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(status)
		if err := json.NewEncoder(w).Encode(body); err != nil {
			t.Error(err)
		}
	}))
	t.Cleanup(server.Close)
	return server.URL
}

func TestOneWrongReceiptOnOneNodeIsFound(t *testing.T) {
	first := api.Receipt{Hash: block.Hash{1}, Height: 5, BlockHash: block.Hash{5}}
	last := api.Receipt{Hash: block.Hash{2}, Height: 6, BlockHash: block.Hash{6}}
	paid := []load.Op{{Hash: first.Hash, Receipt: first}, {Hash: last.Hash, Receipt: last}}
	good := serveReceipts(t, first, last)
	if problems := (Config{URLs: []string{good, good}}).checkReceipts(t.Context(), paid); problems != nil {
		t.Errorf("correct nodes have the problems %q", problems)
	}
	for want, change := range map[string]func(*api.Receipt){
		"is lost":                             func(r *api.Receipt) { r.Hash = block.Hash{3} },
		"but is transaction 1 of block 6":     func(r *api.Receipt) { r.Index++ },
		"but is transaction 0 of block 7":     func(r *api.Receipt) { r.Height++ },
		"but is transaction 0 of block 6 (ff": func(r *api.Receipt) { r.BlockHash = block.Hash{0xff} },
	} {
		changed := last
		change(&changed)
		bad := serveReceipts(t, first, changed)
		problems := Config{URLs: []string{good, bad}}.checkReceipts(t.Context(), paid)
		if len(problems) != 1 || !strings.HasPrefix(problems[0], bad) || !strings.Contains(problems[0], want) {
			t.Errorf("got %q, want %q for %s", problems, want, bad)
		}
	}
}

func TestWaitTable(t *testing.T) {
	const ms = time.Millisecond
	table, problems := waitTable([]fault{{"kill", 100 * ms}, {"isolate", 500 * ms}, {"split", 600 * ms}}, []load.Op{
		{Call: 10 * ms, Return: 15 * ms},
		{Call: 95 * ms, Return: 395 * ms}, // in flight when the fault starts
		{Call: 400 * ms, Return: 410 * ms},
		{Call: 20 * ms, Resent: 610 * ms, Return: 630 * ms},
	})
	const want = `longest wait  payments  fault
        5 ms         1  no fault
      300 ms         2  kill
        0 ms         0  isolate
       20 ms         1  split
`
	if table != want || len(problems) != 1 || !strings.Contains(problems[0], "isolate") {
		t.Errorf("got the problems %q and the table\n%s", problems, table)
	}
}
