package clientcmd

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/cli/cmdutil"
	"github.com/baton-ha/baton/node/cli/terminal/output"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/internal/health"
)

func newAccountCmd(p *cmdutil.Program) *cobra.Command {
	return cmdutil.Group("account", "Show an account's balances and transaction history", newAccountShowCmd(p),
		newAccountHistoryCmd(p))
}

// accountReader holds the state of one invocation of an `account` subcommand.
type accountReader struct {
	cmd     *cobra.Command
	client  *client.Client
	timeout time.Duration // applies to each request, because a long history takes many requests
	account []byte
	asJSON  bool
}

// accountCmd builds an `account` subcommand. The command parses its ACCOUNT argument, connects to the selected nodes,
// and calls run.
func accountCmd(p *cmdutil.Program, use, short, long string, run func(r *accountReader) error) *cobra.Command {
	var nodes cmdutil.APIFlags
	var asJSON bool
	cmd := &cobra.Command{
		Use: use + " ACCOUNT [--config FILE | --api URL]", Short: short, Long: long,
		Args:    cmdutil.WithUsage(cobra.ExactArgs(1)),
		Example: "  baton account " + use + " $(baton key show --key me.json) --api http://127.0.0.1:7002",
		RunE: func(cmd *cobra.Command, args []string) error {
			account, err := chain.ParseAccount(p.ResolveAccount(args[0]))
			if err != nil && strings.HasPrefix(args[0], "0x") {
				return fmt.Errorf("account %.80q: %w", args[0], err)
			}
			if err != nil {
				return fmt.Errorf("account %.80q: want the 64 hex digits that `%s key show` prints, or a 0x address",
					args[0], p.Program)
			}
			_, c, done, err := nodes.Open(cmd.Context())
			if err != nil {
				return err
			}
			defer done()
			return run(&accountReader{cmd: cmd, client: c, timeout: nodes.Timeout, account: account[:], asJSON: asJSON})
		},
	}
	nodes.Add(cmd, p, true, 15*time.Second)
	cmdutil.AddJSONFlag(cmd, &asJSON)
	return cmd
}

func newAccountShowCmd(p *cmdutil.Program) *cobra.Command {
	var height int64
	var at string
	cmd := accountCmd(p, "show", "Show the balances of an account",
		"show prints an account's current balances. --height and --time require an indexer.",
		func(r *accountReader) error {
			ctx, cancel := context.WithTimeout(r.cmd.Context(), r.timeout)
			defer cancel()
			if height == -1 && at == "" {
				a, err := r.client.Account(ctx, r.account)
				if err != nil {
					return err
				}
				return output.Result(r.cmd, r.asJSON, a, "%s", formatBalances(a.Height, a.Balances))
			}
			moment := api.PointInTime{Height: block.Height(height)}
			if t, err := time.Parse(time.RFC3339, at); err == nil {
				moment.Time = new(t.UnixMilli())
			} else if at != "" || height < 0 {
				return errors.New("want --height 0 or more, or --time like 2026-12-31T23:59:59Z")
			}
			b, err := r.client.BalancesAt(ctx, r.account, moment)
			if err != nil {
				return err
			}
			return output.Result(r.cmd, r.asJSON, b, "%s", formatBalances(b.Height, b.Balances))
		})
	cmd.Flags().Int64Var(&height, "height", -1, "show the balances as of this block; -1 means the latest")
	cmd.Flags().StringVar(&at, "time", "", "show the balances at this time, such as 2026-12-31T23:59:59Z")
	cmd.MarkFlagsMutuallyExclusive("height", "time")
	return cmd
}

func formatBalances(h block.Height, balances map[string]string) string {
	if len(balances) == 0 {
		return fmt.Sprintf("no balances as of block %d\n", h)
	}
	var text strings.Builder
	fmt.Fprintf(&text, "balances as of block %d:\n", h)
	for _, asset := range slices.Sorted(maps.Keys(balances)) {
		fmt.Fprintln(&text, balances[asset], asset)
	}
	return text.String()
}

func newAccountHistoryCmd(p *cmdutil.Program) *cobra.Command {
	var before, after string
	var limit int
	cmd := accountCmd(p, "history", "List an account's transactions (requires an indexer)",
		"history lists the transactions that an account has signed, or whose events mention it, and their\n"+
			"effect on its balances. The latest transaction comes first; with --after, the oldest comes first.\n"+
			"The node must be an indexer, or be configured to use one.",
		func(r *accountReader) error {
			var q api.HistoryQuery
			var errs [3]error
			q.Before, errs[0] = parsePosition("--before", before)
			q.After, errs[1] = parsePosition("--after", after)
			if !r.cmd.Flags().Changed("limit") {
				limit = math.MaxInt
			} else if limit < 1 {
				errs[2] = fmt.Errorf("--limit is %d: want 1 or more", limit)
			}
			if err := errors.Join(errs[:]...); err != nil {
				return err
			}
			return r.printTransactions(q, limit)
		})
	cmd.Flags().StringVar(&before, "before", "", "list only transactions before this position, such as 17.0")
	cmd.Flags().StringVar(&after, "after", "", "list only transactions after this position; 0.0 is the beginning")
	cmd.Flags().IntVar(&limit, "limit", 0, "maximum number of transactions to list (default: all)")
	return cmd
}

// parsePosition parses a transaction position such as "17.0" (height and index). It returns nil for an empty string.
func parsePosition(flag, text string) (*api.Position, error) {
	if text == "" {
		return nil, nil
	}
	position := new(api.Position)
	if err := position.UnmarshalText([]byte(text)); err != nil {
		return nil, fmt.Errorf("%s %.80q: %w", flag, text, err)
	}
	return position, nil
}

// transactionsPerPage is the largest page that an indexer serves.
const transactionsPerPage = 500

// printTransactions prints up to limit transactions, and says on stderr which transactions it has left out. It prints
// text page by page, but collects all pages for --json, whose output is a single value.
func (r *accountReader) printTransactions(q api.HistoryQuery, limit int) error {
	all := api.AccountHistory{Transactions: []api.HistoryTx{}}
	rows := [][]string{{"POSITION", "TIME", "TRANSACTION", "SENDER", "MESSAGES", "CHANGES"}}
	var gap string // describes the transactions that are not indexed
	for first := true; first || all.Next != nil; first = false {
		// Once the limit is reached, one more request checks that there is a next page to suggest.
		q.Limit = min(max(limit, 1), transactionsPerPage)
		page, err := r.fetchTransactions(q)
		if q.After == nil && all.First > 0 && client.IsCode(err, api.CodeGone) {
			// An index that omits older history ends with this error instead of a last page. After a failover, that
			// index may start later than all.First.
			all.Next, gap = nil, errorDetail(err).Message
			break
		}
		if err != nil {
			return err
		}
		if limit <= 0 {
			break
		}
		if first {
			all.Height = page.Height
		}
		// Stop at the height of the first page. Otherwise, the history of a busy account might never end.
		isNewer := func(tx api.HistoryTx) bool { return tx.Height > all.Height }
		if i := slices.IndexFunc(page.Transactions, isNewer); i >= 0 {
			page.Transactions, page.Next = page.Transactions[:i], nil
		}
		all.First, all.Next = page.First, page.Next
		if page.First > 0 {
			gap = fmt.Sprintf("transactions up to block %d are not indexed", page.First)
		}
		if r.asJSON {
			all.Transactions = append(all.Transactions, page.Transactions...)
		} else {
			table := cmdutil.FormatTable(appendTransactionRows(rows, page.Transactions))
			if err := output.Text(r.cmd, "%s", table); err != nil {
				return err
			}
		}
		rows = nil
		limit -= len(page.Transactions)
		if q.After != nil {
			q.After = page.Next
		} else {
			q.Before = page.Next
		}
	}
	switch {
	case all.Next != nil && q.After != nil:
		output.Remark(r.cmd, "for newer transactions, use --after %s\n", all.Next)
	case all.Next != nil:
		output.Remark(r.cmd, "for older transactions, use --before %s\n", all.Next)
	}
	if gap != "" {
		output.Remark(r.cmd, "%s\n", gap)
	}
	return output.Result(r.cmd, r.asJSON, all, "")
}

func (r *accountReader) fetchTransactions(q api.HistoryQuery) (api.AccountHistory, error) {
	ctx, cancel := context.WithTimeout(r.cmd.Context(), r.timeout)
	defer cancel()
	return r.client.AccountHistory(ctx, r.account, q)
}

func appendTransactionRows(rows [][]string, transactions []api.HistoryTx) [][]string {
	for i := range transactions {
		tx := &transactions[i]
		var types, changes []string
		for _, m := range tx.Messages {
			var fields map[string]any
			_ = json.Unmarshal(m, &fields) // a malformed message is listed with the type <nil>
			types = append(types, strings.Trim(strconv.Quote(fmt.Sprint(fields["type"])), `"`))
		}
		for _, c := range tx.Changes {
			changes = append(changes, strings.Replace("+"+c.Amount, "+-", "-", 1)+" "+c.Asset+" = "+c.Balance)
		}
		rows = append(rows, []string{
			fmt.Sprintf("%d.%d", tx.Height, tx.Index), health.FormatTime(tx.Time),
			fmt.Sprintf("%.12s", tx.Hash.String()),
			fmt.Sprintf("%.12s", tx.Sender.String()), strings.Join(slices.Compact(types), ", "),
			strings.Join(changes, ", "),
		})
	}
	return rows
}
