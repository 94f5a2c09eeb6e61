package cli

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/node/api/wire"
)

// memberChange is a command that changes the membership.
type memberChange struct {
	admin adminFlags
	req   wire.MemberRequest
	wait  time.Duration
	until func(m wire.Members) bool // condition for --wait
	done  func(m wire.Members) string
}

func (c *memberChange) command(p *program, use, short, long string) *cobra.Command {
	cmd := &cobra.Command{
		Use: use, Short: short, Long: long, Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return c.run(cmd) },
	}
	c.admin.add(cmd, p)
	return cmd
}

func (c *memberChange) needID(cmd *cobra.Command, what string) {
	cmd.Flags().StringVar(&c.req.ID, "id", "", what)
	cobra.CheckErr(cmd.MarkFlagRequired("id"))
}

func (c *memberChange) canForce(cmd *cobra.Command, what string) {
	cmd.Flags().BoolVar(&c.req.Force, "force", false, what)
}

func (c *memberChange) canWait(cmd *cobra.Command, what string) {
	cmd.Flags().DurationVar(&c.wait, "wait", 0, what)
}

func (c *memberChange) run(cmd *cobra.Command) error {
	if f := cmd.Flags().Lookup("id"); f != nil && c.req.ID == "" {
		return errors.New("--id is empty: name the member")
	}
	var members wire.Members
	if err := c.admin.call(cmd.Context(), http.MethodPost, "/members", c.req, &members); err != nil {
		return err
	}
	if c.wait > 0 {
		var err error
		if members, err = c.await(cmd.Context()); err != nil {
			return err
		}
	}
	if c.admin.asJSON {
		return printJSON(cmd, members)
	}
	return printf(cmd, "%s\n", c.done(members))
}

// await polls the members until c.until is true.
func (c *memberChange) await(ctx context.Context) (wire.Members, error) {
	limit := time.NewTimer(c.wait)
	defer limit.Stop()
	again := time.NewTicker(200 * time.Millisecond)
	defer again.Stop()
	for {
		var members wire.Members
		if err := c.admin.call(ctx, http.MethodGet, "/members", nil, &members); err != nil {
			return members, err
		}
		if c.until(members) {
			return members, nil
		}
		select {
		case <-again.C:
		case <-limit.C:
			return members, fmt.Errorf(
				"%s is no voter after %v; the cluster continues to try. Check that the node runs, and its log",
				c.req.ID, c.wait)
		case <-ctx.Done():
			return members, ctx.Err()
		}
	}
}

func votes(m wire.Members, id string) bool {
	return slices.ContainsFunc(m.Members, func(x wire.Member) bool { return x.ID == id && x.Voter })
}

// tolerance describes how many voters may fail.
func tolerance(m wire.Members) string {
	voters := 0
	for _, x := range m.Members {
		if x.Voter {
			voters++
		}
	}
	switch spare := voters - m.Quorum; spare {
	case 0:
		return fmt.Sprintf("%d voters, none may fail", voters)
	default:
		return fmt.Sprintf("%d voters, %d may fail", voters, spare)
	}
}
