package command

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/internal/cli/flagset"
	"github.com/baton-ha/baton/node/internal/cli/output"
	"github.com/baton-ha/baton/node/internal/health"
)

func newAccountCmd(p *Program) *cobra.Command {
	return flagset.Group("account", "Show an account's balances and transaction history", newAccountShowCmd(p),
		newAccountHistoryCmd(p))
}

// accountCmd builds an `account` subcommand. The command parses its ACCOUNT argument, connects to the nodes given by
// --api, and prints what read returns.
func accountCmd(p *Program, use, short, long string,
	read func(ctx context.Context, c *client.Client, account []byte) (response any, text string, err error),
) *cobra.Command {
	var nodes APIFlags
	var asJSON bool
	cmd := &cobra.Command{
		Use: use + " ACCOUNT --api URL", Short: short, Long: long,
		Args:    flagset.WithUsage(cobra.ExactArgs(1)),
		Example: "  baton account " + use + " $(baton key show --key me.json) --api http://127.0.0.1:7002",
		RunE: func(cmd *cobra.Command, args []string) error {
			account, err := chain.ParseAccount(p.resolveAccount(args[0]))
			if err != nil {
				return fmt.Errorf("account %.80q: want the 64 hex digits that `%s key show` prints, or a 0x address",
					args[0], p.Program)
			}
			ctx, c, done, err := nodes.Open(cmd.Context())
			if err != nil {
				return err
			}
			defer done()
			response, text, err := read(ctx, c, account[:])
			if err != nil {
				return err
			}
			return output.Result(cmd, asJSON, response, "%s", text)
		},
	}
	nodes.Add(cmd, p, false, 15*time.Second)
	flagset.AddJSON(cmd, &asJSON)
	return cmd
}

func newAccountShowCmd(p *Program) *cobra.Command {
	var height int64
	var at string
	cmd := accountCmd(p, "show", "Show the balances of an account",
		"show prints an account's current balances. --height and --time require an indexer.",
		func(ctx context.Context, c *client.Client, account []byte) (any, string, error) {
			if height == -1 && at == "" {
				a, err := c.Account(ctx, account)
				return a, formatBalances(a.Height, a.Balances), err
			}
			moment := api.PointInTime{Height: block.Height(height)}
			if t, err := time.Parse(time.RFC3339, at); err == nil {
				moment.Time = new(t.UnixMilli())
			} else if at != "" || height < 0 {
				return nil, "", errors.New("want --height 0 or more, or --time like 2026-12-31T23:59:59Z")
			}
			b, err := c.BalancesAt(ctx, account, moment)
			return b, formatBalances(b.Height, b.Balances), err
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

func newAccountHistoryCmd(p *Program) *cobra.Command {
	var before, after string
	var limit int
	cmd := accountCmd(p, "history", "List an account's transactions (requires an indexer)",
		"history lists the transactions that an account has signed, or whose events mention it, and their\n"+
			"effect on its balances. The latest transaction comes first; with --after, the oldest comes first.\n"+
			"--api must point to an indexer, or to a node that is configured to use one.",
		func(ctx context.Context, c *client.Client, account []byte) (any, string, error) {
			q := api.HistoryQuery{Limit: limit}
			var errs [3]error
			q.Before, errs[0] = parsePosition("--before", before)
			q.After, errs[1] = parsePosition("--after", after)
			if limit < 1 {
				errs[2] = fmt.Errorf("--limit is %d: want 1 or more", limit)
			}
			if err := errors.Join(errs[:]...); err != nil {
				return nil, "", err
			}
			page, err := c.AccountHistory(ctx, account, q)
			shown := page
			// At the start of an index that omits older history, the next page is an error. Do not suggest it.
			if err == nil && q.After == nil && page.First > 0 && page.Next != nil {
				_, err := c.AccountHistory(ctx, account, api.HistoryQuery{Before: page.Next, Limit: 1})
				if client.IsCode(err, api.CodeGone) {
					shown.Next = nil
				}
			}
			return page, formatTransactions(&shown, q.After != nil), err
		})
	cmd.Flags().StringVar(&before, "before", "", "list only transactions before this position, such as 17.0")
	cmd.Flags().StringVar(&after, "after", "", "list only transactions after this position; 0.0 is the beginning")
	cmd.Flags().IntVar(&limit, "limit", 20, "maximum number of transactions to list, up to 500")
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

func formatTransactions(page *api.AccountHistory, forwards bool) string {
	rows := [][]string{{"POSITION", "TIME", "TRANSACTION", "SENDER", "MESSAGES", "CHANGES"}}
	for i := range page.Transactions {
		tx := &page.Transactions[i]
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
	text := formatTable(rows)
	switch {
	case page.Next != nil && forwards:
		text += "for newer transactions, use --after " + page.Next.String() + "\n"
	case page.Next != nil:
		text += "for older transactions, use --before " + page.Next.String() + "\n"
	}
	if page.First > 0 {
		text += fmt.Sprintf("transactions up to block %d are not indexed\n", page.First)
	}
	return text
}
