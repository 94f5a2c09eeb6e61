package clustercmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/cli/cmdutil"
	"github.com/baton-ha/baton/node/cli/internal/operator"
	"github.com/baton-ha/baton/node/cli/terminal/output"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
)

func newMemberListCmd(p *cmdutil.Program) *cobra.Command {
	var admin cmdutil.AdminFlags
	cmd := &cobra.Command{
		Use: "list", Short: "List the members of the cluster, with their node keys", Args: cobra.NoArgs,
		Example: "  baton member list",
		RunE: func(cmd *cobra.Command, _ []string) error {
			status, err := admin.Client().Status(cmd.Context())
			if err != nil {
				return err
			}
			return output.Result(cmd, admin.AsJSON, adminapi.MembersOf(status), "%s", formatMembers(&status))
		},
	}
	admin.Add(cmd, p)
	return cmd
}

// formatMembers returns a table of the members, sorted by id, and a line for each invited or removed node.
func formatMembers(s *api.Status) string {
	members := slices.Clone(s.Members)
	slices.SortFunc(members, func(a, b api.Member) int { return cmp.Compare(a.ID, b.ID) })
	var top block.Height
	for _, m := range members {
		top = max(top, m.Height)
	}
	var rows [][]string
	for _, m := range members {
		mark := "  "
		role := "follower"
		alive := "alive"
		switch {
		case m.ID == s.Leader:
			mark, role = "* ", "leader"
		case m.Held:
			role = "left"
		case !m.Voter:
			role = "learner"
		}
		if !m.Alive {
			alive = "dead"
		}
		rows = append(rows, []string{
			mark + m.ID, role, alive, fmt.Sprint("height ", m.Height), fmt.Sprint("lag ", top-m.Height),
			fmt.Sprint("term ", s.Term), "key " + cmp.Or(m.PublicKey, "-"),
		})
	}
	var b strings.Builder
	b.WriteString(cmdutil.FormatTable(rows))
	for i, id := range s.Invited {
		key := "-"
		if i < len(s.InvitedKeys) {
			key = s.InvitedKeys[i]
		}
		fmt.Fprintf(&b, "  %s  invited, not joined yet  key %s\n", id, key)
	}
	for _, id := range s.Removed {
		fmt.Fprintf(&b, "  %s  removed, may not join\n", id)
	}
	return b.String()
}

// memberChange implements the `member` subcommands that change the cluster's membership.
type memberChange struct {
	admin cmdutil.AdminFlags
	req   adminapi.MemberRequest
	wait  time.Duration // how long to wait for the member to become a voter
}

func (c *memberChange) command(p *cmdutil.Program, use, short, long string) *cobra.Command {
	cmd := &cobra.Command{
		Use: use, Short: short, Long: long, Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return c.run(cmd) },
	}
	c.admin.Add(cmd, p)
	return cmd
}

func (c *memberChange) run(cmd *cobra.Command) error {
	if f := cmd.Flags().Lookup("id"); f != nil && c.req.ID == "" {
		return errors.New("--id is empty: specify a member")
	}
	done, err := c.admin.ChangeMembers(cmd.Context(), c.req, c.wait)
	if err != nil {
		return err
	}
	if done.RemovedSelf {
		err = output.Result(cmd, c.admin.AsJSON, map[string][]string{"removed": {c.req.ID}}, "%s is removed\n",
			c.req.ID)
		output.Remark(cmd, "stop this node, and disable its unit; %s\n", eraseAdvice)
		return err
	}
	if c.admin.AsJSON {
		return output.JSON(cmd, done.Members)
	}
	outcome, hint := c.formatOutcome(cmd.Context(), done.Members)
	err = output.Text(cmd, "%s\n", outcome)
	if hint != "" {
		output.Remark(cmd, "%s\n", hint)
	}
	return err
}

// eraseAdvice follows the removal of a member. Removal revokes the node's own key, but not the shared processor key.
const eraseAdvice = "the machine still holds the key that signs blocks: erase its disk once the other nodes have all " +
	"its blocks, or treat the key as leaked (see operating/keys.md#a-key-has-leaked)"

// formatOutcome returns the line that reports the result of the change, given the new membership m. hint is the
// operator's next step, if there is one.
func (c *memberChange) formatOutcome(ctx context.Context, m adminapi.Members) (outcome, hint string) {
	id := c.req.ID
	switch {
	case c.req.Op == adminapi.MemberLeave:
		return "this node is no longer a voter: " + c.describeResilience(ctx),
			fmt.Sprintf("%s member promote makes it a voter again", c.admin.Program.Program)
	case c.req.Op == adminapi.MemberRemove:
		return id + " is removed: " + c.describeResilience(ctx), eraseAdvice
	case c.req.Op == adminapi.MemberAdd && operator.IsUnresponsive(m, id) && c.req.Key == "":
		return id + " is a member, but is not responding. Its key has not changed", ""
	case c.req.Op == adminapi.MemberAdd && operator.IsUnresponsive(m, id):
		return id + " is a member with this key, but is not responding", "check that the node is running"
	case c.req.Op == adminapi.MemberPromote, operator.IsVoter(m, id):
		return id + " is a voter: " + c.describeResilience(ctx), ""
	case slices.Contains(m.Invited, id):
		return id + " may join", "start it now; it joins as a learner, and becomes a voter once it has caught up"
	}
	return id + " is a learner, and becomes a voter when it has caught up", ""
}

// describeResilience describes what the cluster can survive now, for example "3 of 3 voters, 1 more may fail".
func (c *memberChange) describeResilience(ctx context.Context) string {
	r, err := c.admin.AssessAfterChange(ctx)
	if err != nil { // the change itself has succeeded
		return "the cluster's health is unknown"
	}
	return r.String()
}

func newMemberPromoteCmd(p *cmdutil.Program) *cobra.Command {
	c := &memberChange{req: adminapi.MemberRequest{Op: adminapi.MemberPromote}}
	cmd := c.command(p, "promote --config FILE --id ID", "Promote a learner to voter",
		"promote turns a learner that has caught up into a voter. The cluster normally promotes learners\n"+
			"automatically, so you need this command for a node that gave up its vote with `baton member\n"+
			"leave`.")
	cmd.Example = "  baton member promote --id node4"
	cmdutil.AddRequiredFlag(cmd, &c.req.ID, "id", "id of the learner")
	return cmd
}

func newMemberLeaveCmd(p *cmdutil.Program) *cobra.Command {
	c := &memberChange{req: adminapi.MemberRequest{Op: adminapi.MemberLeave}}
	cmd := c.command(p, "leave --config FILE", "Give up this node's vote",
		"leave immediately turns this node into a learner. If it is the leader, it transfers leadership\n"+
			"first. The node keeps receiving blocks, and can be stopped for any length of time without\n"+
			"affecting the quorum. Use `baton member promote` to make it a voter again.")
	cmd.Example = "  baton member leave"
	cmd.Flags().BoolVar(&c.req.Force, "force", false,
		"proceed even if only one voter would remain, or if the others have not caught up")
	return cmd
}

func newMemberRemoveCmd(p *cmdutil.Program) *cobra.Command {
	c := &memberChange{req: adminapi.MemberRequest{Op: adminapi.MemberRemove}}
	cmd := c.command(p, "remove --config FILE --id ID", "Remove a member from the cluster",
		"remove immediately removes a voter or learner, or withdraws an invitation. If the node is the\n"+
			"leader, it transfers leadership first. A removed node cannot rejoin, even with an empty data\n"+
			"directory, until you add its key again with `baton member add`. The command fails if the remaining\n"+
			"live voters would not form a majority. Unless the node is down, it also fails until a quorum of the\n"+
			"remaining members stores the node's old blocks.")
	cmd.Example = "  baton member remove --id node4"
	cmdutil.AddRequiredFlag(cmd, &c.req.ID, "id", "id of the member")
	cmd.Flags().BoolVar(&c.req.Force, "force", false,
		"proceed even if only one voter would remain, the others have not caught up, or old blocks may be lost")
	addAllowFewerCopies(cmd, &c.req.AllowFewerCopies)
	return cmd
}

func newMemberMoveCmd(p *cmdutil.Program) *cobra.Command {
	var (
		admin cmdutil.AdminFlags
		host  string
		force bool
	)
	cmd := &cobra.Command{
		Use: "move --host HOST", Short: "Change this node's address", Args: cobra.NoArgs,
		Long: "move changes the address of a node that keeps its data directory and its keys. It checks that the\n" +
			"node is safe to stop, announces the new address to all members, and updates the config file. You\n" +
			"then stop the node and start it at the new address, following the checklist that move prints. If\n" +
			"the API uses TLS, the node needs a certificate for the new address.\n\n" +
			"If the node is not running, move only updates the config file. Run the same command again once the\n" +
			"node has started, so that the cluster stores the new address with the node's key.",
		Example: "  baton member move --host 10.0.1.2",
		RunE: func(cmd *cobra.Command, _ []string) error {
			move, running, err := admin.Move(cmd.Context(), host, force)
			if err != nil {
				return err
			}
			again := ""
			if !running {
				again = ", and run this command again: the cluster still stores its old address. If other members " +
					"have moved too, first correct their addresses in peers"
			}
			err = output.Result(cmd, admin.AsJSON, move.JoinResult, "%s now has the address %s\n", move.ID, move.Addr)
			output.Remark(cmd, "restart it there%s\n%s", again, output.Lines("Note: ", move.Notes))
			printChecklist(p, cmd, newAddressChecklist)
			return err
		},
	}
	admin.Add(cmd, p)
	cmdutil.AddRequiredFlag(cmd, &host, "host", "new address or host name (required)")
	cmd.Flags().BoolVar(&force, "force", false,
		"proceed even if the chain would stall while the node is stopped, or if HOST does not resolve")
	return cmd
}
