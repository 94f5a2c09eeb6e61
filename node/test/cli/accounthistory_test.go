package cli

import (
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/cli/clitest"
)

// serveHistory starts an indexer for an account with one transaction in each block after first. The chain starts at
// height tip, and grows with every request.
func serveHistory(t *testing.T, first, tip block.Height) string {
	t.Helper()
	var requests atomic.Uint64
	return clitest.Serve(t, func(w http.ResponseWriter, r *http.Request) {
		args := r.URL.Query()
		page := api.AccountHistory{First: first, Height: tip + block.Height(requests.Add(1)-1)}
		after, before := api.Position{Height: first}, api.Position{Height: page.Height + 1}
		forwards := after.UnmarshalText([]byte(args.Get("after"))) == nil
		_ = before.UnmarshalText([]byte(args.Get("before"))) // the parameter is optional
		var found []api.HistoryTx
		for h := after.Height + 1; h < before.Height; h++ {
			found = append(found, api.HistoryTx{Height: h, Position: api.Position{Height: h}})
		}
		if !forwards {
			slices.Reverse(found)
		}
		limit, _ := strconv.Atoi(args.Get("limit"))
		if limit < 1 || limit > 500 {
			t.Errorf("limit is %d", limit)
		}
		n := min(limit, len(found))
		if n == 0 {
			message := fmt.Sprintf("transactions up to block %d are not indexed", first)
			clitest.Reply(t, w, http.StatusGone, (&api.Error{Code: api.CodeGone, Message: message}).Body())
			return
		}
		page.Transactions = found[:n]
		if n < len(found) || !forwards && first > 0 {
			page.Next = &found[n-1].Position
		}
		clitest.Reply(t, w, http.StatusOK, page)
	})
}

func TestAccountHistoryFollowsPages(t *testing.T) {
	const tip = 1200
	const gap = "transactions up to block 30 are not indexed\n"
	for _, tt := range []struct {
		flags       string
		first       block.Height
		count, last int
		remarks     string
	}{
		{"", 0, tip, 1, ""},
		{"--after 0.0", 0, tip, tip, ""},
		{"--limit 600", 0, 600, 601, "for older transactions, use --before 601.0\n"},
		{"--limit 600 --after 0.0", 0, 600, 600, "for newer transactions, use --after 600.0\n"},
		{"", 30, tip - 30, 31, gap},
		// The next page is suggested only if the index can serve it.
		{"--limit 1 --before 33.0", 30, 1, 32, "for older transactions, use --before 32.0\n" + gap},
		{"--limit 1 --before 32.0", 30, 1, 31, gap},
	} {
		args := append([]string{"account", "history", receiver}, strings.Fields(tt.flags)...)
		_, stdout, stderr := baton(t, append(args, "--api", serveHistory(t, tt.first, tip))...)
		rows := strings.Split(strings.TrimSpace(stdout), "\n")[1:]
		if len(rows) != tt.count || !strings.HasPrefix(rows[tt.count-1], fmt.Sprintf("%d.0 ", tt.last)) ||
			stderr != tt.remarks {
			t.Errorf("%+v: %d rows, stderr %q", tt, len(rows), stderr)
		}
		var all api.AccountHistory
		clitest.ReadJSON(t, mustSucceed(t, append(args, "--json", "--api", serveHistory(t, tt.first, tip))...), &all)
		if len(all.Transactions) != tt.count || (all.Next != nil) != strings.Contains(tt.remarks, "use --") {
			t.Errorf("%+v: --json lists %d transactions, next %v", tt, len(all.Transactions), all.Next)
		}
	}
}
