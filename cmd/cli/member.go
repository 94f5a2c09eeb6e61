package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/api/wire"
	"github.com/baton-ha/baton/node/health"
)

func newMemberListCmd(p *program) *cobra.Command {
	var admin adminFlags
	cmd := &cobra.Command{
		Use: "list --config FILE", Short: "List the members of the cluster that this node knows", Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			var status wire.Status
			if err := admin.call(cmd.Context(), http.MethodGet, "/status", nil, &status); err != nil {
				return err
			}
			if admin.asJSON {
				return printJSON(cmd, wire.MembersOf(status))
			}
			if err := printMembers(cmd, status.Members, status.Leader, status.Term); err != nil {
				return err
			}
			for _, id := range status.Invited {
				if err := printf(cmd, "  %s  invited, not joined yet\n", id); err != nil {
					return err
				}
			}
			for _, id := range status.Removed {
				if err := printf(cmd, "  %s  removed, may not join\n", id); err != nil {
					return err
				}
			}
			return nil
		},
	}
	admin.add(cmd, p)
	return cmd
}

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
	if err := c.checkLoss(cmd.Context()); err != nil {
		return err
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

// checkLoss refuses to take a vote away if the other voters could not go on. The leader also checks that they answer.
func (c *memberChange) checkLoss(ctx context.Context) error {
	if c.req.Force || c.req.Op != wire.MemberRemove && c.req.Op != wire.MemberLeave {
		return nil
	}
	var own wire.Status
	if err := c.admin.call(ctx, http.MethodGet, "/status", nil, &own); err != nil {
		return err
	}
	id := cmp.Or(c.req.ID, own.ID)
	_, err := c.admin.awaitSafe(ctx, settleTime, func(view *wire.Cluster) error {
		if _, member := memberOf(view, id); !member || health.CountVoters(view).All <= 2 {
			return nil // the leader explains these cases
		}
		if err := health.MayRemove(view, id); err != nil {
			return fmt.Errorf("without %s there would be no majority: %w", id, err)
		}
		return nil
	})
	return err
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

func newMemberAddCmd(p *program) *cobra.Command {
	c := &memberChange{req: wire.MemberRequest{Op: wire.MemberAdd}}
	c.until = func(m wire.Members) bool { return votes(m, c.req.ID) }
	c.done = func(m wire.Members) string {
		switch {
		case slices.ContainsFunc(m.Members, func(x wire.Member) bool { return x.ID == c.req.ID && !x.Alive }) &&
			c.req.Key == "":
			return c.req.ID + " is a member, but does not answer. Its key has not changed"
		case votes(m, c.req.ID):
			return c.req.ID + " is a voter: " + tolerance(m)
		case slices.Contains(m.Invited, c.req.ID):
			return c.req.ID + " may join: start it now; it becomes a learner, and a voter when it has caught up"
		}
		return c.req.ID + " is a learner, and becomes a voter when it has caught up"
	}
	cmd := c.command(p, "add --config FILE --id ID [--key HEX --addr HOST:PORT [--peer-addr HOST:PORT]]",
		"Add a node to the cluster",
		"add lets a new or a removed node join. Its key and addresses become part of the cluster's configuration, so "+
			"that all\n"+
			"nodes accept it, including those that are down now. The new node's config file must contain the node "+
			"itself and the\n"+
			"others (peer.peers, raftify.peer_list), and it needs the cluster's gossip key, genesis and processor "+
			"key. The node\n"+
			"joins as a learner, and becomes a voter when it has caught up.\n\n"+
			"For a node in the leader's config file, or one that was added before, --id is enough.")
	c.needID(cmd, "id of the node")
	cmd.Flags().StringVar(&c.req.Key, "key", "", "public key of the node, 64 hex digits (baton key show)")
	cmd.Flags().StringVar(&c.req.Addr, "addr", "", "host:port of its gossip address")
	cmd.Flags().StringVar(&c.req.PeerAddr, "peer-addr", "",
		"host:port of its peer address (default: the gossip address with the next port)")
	c.canForce(cmd, "replace the key of a member that is alive, which disconnects it immediately")
	c.canWait(cmd, "how long to wait until the node is a voter")
	cmd.PreRunE = func(*cobra.Command, []string) error {
		c.req.Key = strings.ToLower(c.req.Key)
		switch {
		case c.req.Key == "" && (c.req.Addr != "" || c.req.PeerAddr != ""):
			return errors.New("--addr and --peer-addr need --key, which authenticates the node")
		case c.req.Key == "":
			return nil
		case c.req.Addr == "":
			return errors.New("--key needs --addr, the node's gossip address")
		}
		if _, err := config.ParsePublicKey(c.req.Key); err != nil {
			return fmt.Errorf("--key is %.80q: want a public key of 64 hex digits, see %s key show", c.req.Key,
				p.Program)
		}
		return nil
	}
	return cmd
}

func newMemberPromoteCmd(p *program) *cobra.Command {
	c := &memberChange{req: wire.MemberRequest{Op: wire.MemberPromote}}
	c.done = func(m wire.Members) string { return c.req.ID + " is a voter: " + tolerance(m) }
	cmd := c.command(p, "promote --config FILE --id ID", "Make a learner a voter",
		"promote makes a learner that has caught up a voter. The cluster promotes learners automatically, except "+
			"those that\n"+
			"left (baton member leave) and, unless they were added, those beyond max_nodes voters.")
	c.needID(cmd, "id of the learner")
	return cmd
}

func newMemberLeaveCmd(p *program) *cobra.Command {
	c := &memberChange{req: wire.MemberRequest{Op: wire.MemberLeave}}
	c.done = func(m wire.Members) string {
		return "this node is no longer a voter: " + tolerance(m) + "; " + string(p.Program) +
			" member promote makes it a voter again"
	}
	cmd := c.command(p, "leave --config FILE", "Make this node a learner",
		"leave makes the node of the config file a learner immediately. A leader transfers leadership first. The "+
			"node continues\n"+
			"to follow, and may be stopped for any time without affecting the quorum. baton member promote makes it "+
			"a voter again.")
	c.canForce(cmd, "also if only one voter remains, or if others have not caught up")
	return cmd
}

func newMemberRemoveCmd(p *program) *cobra.Command {
	c := &memberChange{req: wire.MemberRequest{Op: wire.MemberRemove}}
	c.done = func(m wire.Members) string { return c.req.ID + " is removed: " + tolerance(m) }
	cmd := c.command(p, "remove --config FILE --id ID", "Remove a member from the cluster",
		"remove removes a voter or learner immediately, or withdraws an invitation. A leader transfers leadership "+
			"first. The\n"+
			"node cannot join again until it is added again, not even with an empty data folder. The command fails "+
			"if the\n"+
			"remaining voters that are alive would be no majority.")
	c.needID(cmd, "id of the member")
	c.canForce(cmd, "also if only one voter remains, if others have not caught up, or if the leader still fetches\n"+
		"old blocks")
	return cmd
}

func newMemberLayoutCmd(p *program) *cobra.Command {
	var (
		opts   config.JoinOptions
		asJSON bool
	)
	cmd := &cobra.Command{
		Use: "layout --config FILE --id ID --host HOST --out DIR", Short: "Write the files of a new node",
		Args: cobra.NoArgs,
		Long: "layout writes the folder DIR for a new node from the files of an existing one: a config, a new\n" +
			"node key, and copies of genesis, processor key and gossip key. It does not change the cluster;\n" +
			"it prints the command for that. Copy DIR to /etc/baton on the new host, and delete it here.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := p.addNewKeys(&opts); err != nil {
				return fmt.Errorf("layout: %w", err)
			}
			res, err := p.Join(opts)
			if err != nil {
				return fmt.Errorf("layout: %w", err)
			}
			if asJSON {
				return printJSON(cmd, res)
			}
			return printf(cmd,
				"wrote %s; add the node to the cluster with\n  %s member add --config %s --id %s --key %s --addr %s "+
					"--peer-addr %s\n",
				res.Config, p.Program, opts.Like, res.ID, res.PublicKey, res.Gossip, res.Peer)
		},
	}
	addConfig(cmd, &opts.Like)
	cmd.Flags().StringVar(&opts.ID, "id", "", "id of the new node (required)")
	cmd.Flags().StringVar(&opts.Host, "host", "", "address or host name of the new node (required)")
	cmd.Flags().StringVar(&opts.Out, "out", "", "folder to write, which must be empty or new (required)")
	for _, name := range []string{"config", "id", "host", "out"} {
		cobra.CheckErr(cmd.MarkFlagRequired(name))
	}
	addJSON(cmd, &asJSON)
	return cmd
}
