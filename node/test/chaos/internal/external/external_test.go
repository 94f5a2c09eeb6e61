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
	"github.com/baton-ha/baton/node/localnet/checker"
	"github.com/baton-ha/baton/node/localnet/load"
	"github.com/baton-ha/baton/node/test/chaos/internal/nemesis"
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

func TestFaultTable(t *testing.T) {
	const ms = time.Millisecond
	table := faultTable([]fault{
		{name: "kill", start: 100 * ms, held: minHold, served: true},
		{name: "isolate", start: 500 * ms, held: minHold, expect: nemesis.ReplacesLeader},
		{name: "split", start: 600 * ms, expect: nemesis.KeepsLeader},
	}, []load.Op{
		{Call: 10 * ms, Return: 15 * ms},
		{Call: 95 * ms, Return: 395 * ms}, // in flight when the fault starts
		{Call: 400 * ms, Return: 410 * ms},
		{Call: 20 * ms, Resent: 610 * ms, Return: 630 * ms},
	})
	const want = `longest wait  payments  expected         result        fault
        5 ms         1                                 no fault
      300 ms         2  serves           passed        kill
        0 ms         0  replaces-leader  FAILED        isolate
       20 ms         1  keeps-leader     inconclusive  split
`
	if table != want {
		t.Errorf("got the table\n%s", table)
	}
}

func TestJudge(t *testing.T) {
	leader := func(term uint64) api.Status { return api.Status{State: api.StateLeader, Term: term} }
	follower := func(term uint64) api.Status { return api.Status{State: api.StateFollower, Term: term} }
	for name, c := range map[string]struct {
		change func(*fault)
		want   checker.Result
	}{
		"a clean failover":           {func(*fault) {}, checker.Pass},
		"a client is not served":     {func(f *fault) { f.served = false }, checker.Fail},
		"the fault was too short":    {func(f *fault) { f.held = time.Second }, checker.Inconclusive},
		"a mark is missing":          {func(f *fault) { f.held = 0 }, checker.Inconclusive},
		"the old leader still leads": {func(f *fault) { f.during[0] = leader(1) }, checker.Fail},
		"there is no successor":      {func(f *fault) { f.during[1] = follower(1) }, checker.Fail},
		"healing causes an election": {func(f *fault) { f.after[0] = leader(3) }, checker.Inconclusive},
		"no status is available":     {func(f *fault) { clear(f.after) }, checker.Inconclusive},
		"the leader had to stay":     {func(f *fault) { f.expect = nemesis.KeepsLeader }, checker.Inconclusive},
		"the leader stayed":          {func(f *fault) { f.expect, f.before = nemesis.KeepsLeader, f.after }, checker.Pass},
	} {
		f := fault{
			expect: nemesis.ReplacesLeader, held: minHold, served: true,
			before: statuses{leader(1), follower(1)},
			during: statuses{follower(1), leader(2)},
			after:  statuses{follower(2), leader(2)},
		}
		c.change(&f)
		if got, reason := f.judge(); got != c.want {
			t.Errorf("%s: got %s (%s), want %s", name, got, reason, c.want)
		}
	}
}
