package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api/wire"
	"github.com/baton-ha/baton/node/client"
)

func newStatusCmd(p *program) *cobra.Command {
	var (
		api    apiFlags
		asJSON bool
	)
	cmd := &cobra.Command{
		Use: "status --config FILE | --api URL", Short: "Show the state of the cluster", Args: cobra.NoArgs,
		Long: "status prints one line for each node, as one node sees the cluster. A star marks the leader. lag\n" +
			"is the number of blocks that a node is behind the highest known one.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			ctx, c, done, err := api.open(cmd.Context())
			if err != nil {
				return err
			}
			defer done()
			status, err := firstStatus(ctx, c)
			if err != nil {
				return err
			}
			if asJSON {
				return printJSON(cmd, status)
			}
			return printMembers(cmd, status.Members, status.Leader, status.Term)
		},
	}
	api.add(cmd, p, true, 10*time.Second)
	addJSON(cmd, &asJSON)
	return cmd
}

// firstStatus returns the status of the first node that answers. It asks each node once, because `baton status` should
// not wait for a cluster that is down.
func firstStatus(ctx context.Context, c *client.Client) (client.Status, error) {
	var errs []error
	for _, url := range c.URLs() {
		status, err := c.StatusOf(ctx, url)
		if err == nil {
			return status, nil
		}
		errs = append(errs, err)
	}
	return client.Status{}, fmt.Errorf("no node answers, is it running? %w", errors.Join(errs...))
}

// printMembers prints a table of the members, sorted by id.
func printMembers(cmd *cobra.Command, members []wire.Member, leader string, term uint64) error {
	members = slices.Clone(members)
	slices.SortFunc(members, func(a, b wire.Member) int { return cmp.Compare(a.ID, b.ID) })
	var top block.Height
	for _, m := range members {
		top = max(top, m.Height)
	}
	var text strings.Builder
	w := tabwriter.NewWriter(&text, 0, 0, 2, ' ', 0)
	for _, m := range members {
		mark := " "
		role := "follower"
		alive := "alive"
		switch {
		case m.ID == leader:
			mark, role = "*", "leader"
		case m.Held:
			role = "left"
		case !m.Voter:
			role = "learner"
		}
		if !m.Alive {
			alive = "dead"
		}
		//nolint:errcheck // into memory
		fmt.Fprintf(w, "%s %s\t%s\t%s\theight %d\tlag %d\tterm %d\n", mark, m.ID, role, alive, m.Height, top-m.Height,
			term)
	}
	if err := w.Flush(); err != nil {
		return err
	}
	return printf(cmd, "%s", text.String())
}
