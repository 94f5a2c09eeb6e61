package command

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/cmd/cli/internal/flagset"
	"github.com/baton-ha/baton/cmd/cli/internal/output"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/admin/operator"
	"github.com/baton-ha/baton/node/api"
)

func newMemberListCmd(p *Program) *cobra.Command {
	var admin adminFlags
	cmd := &cobra.Command{
		Use: "list", Short: "List the members of the cluster, with their node keys", Args: cobra.NoArgs,
		Example: "  baton member list",
		RunE: func(cmd *cobra.Command, _ []string) error {
			var status api.Status
			if err := admin.Call(cmd.Context(), http.MethodGet, "/status", nil, &status); err != nil {
				return err
			}
			return output.Result(cmd, admin.asJSON, api.MembersOf(status), "%s", membersText(&status))
		},
	}
	admin.add(cmd, p)
	return cmd
}

// membersText returns a table of the members, sorted by id, and a line for each invited or removed node.
func membersText(s *api.Status) string {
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
	b.WriteString(table(rows))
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

// memberChange is a command that changes the membership.
type memberChange struct {
	admin adminFlags
	req   api.MemberRequest
	wait  time.Duration // for the vote of the member
}

func (c *memberChange) command(p *Program, use, short, long string) *cobra.Command {
	cmd := &cobra.Command{
		Use: use, Short: short, Long: long, Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return c.run(cmd) },
	}
	c.admin.add(cmd, p)
	return cmd
}

func (c *memberChange) run(cmd *cobra.Command) error {
	if f := cmd.Flags().Lookup("id"); f != nil && c.req.ID == "" {
		return errors.New("--id is empty: name the member")
	}
	done, err := c.admin.ChangeMembers(cmd.Context(), c.req, c.wait)
	if err != nil {
		return err
	}
	if done.RemovedSelf {
		return output.Result(cmd, c.admin.asJSON, map[string][]string{"removed": {c.req.ID}},
			"%s is removed: stop this node, and disable its unit\n", c.req.ID)
	}
	return output.Result(cmd, c.admin.asJSON, done.Members, "%s\n", c.outcome(done.Members))
}

// outcome describes the members after the change.
func (c *memberChange) outcome(m api.Members) string {
	id := c.req.ID
	switch {
	case c.req.Op == api.MemberLeave:
		return fmt.Sprintf("this node is no longer a voter: %s; %s member promote makes it a voter again", tolerance(m),
			c.admin.program.Program)
	case c.req.Op == api.MemberRemove:
		return id + " is removed: " + tolerance(m)
	case c.req.Op == api.MemberAdd && operator.Silent(m, id) && c.req.Key == "":
		return id + " is a member, but does not answer. Its key has not changed"
	case c.req.Op == api.MemberAdd && operator.Silent(m, id):
		return id + " is a member with this key, but does not answer: start it, or look at its log"
	case c.req.Op == api.MemberPromote, operator.Votes(m, id):
		return id + " is a voter: " + tolerance(m)
	case slices.Contains(m.Invited, id):
		return id + " may join: start it now; it becomes a learner, and a voter when it has caught up"
	}
	return id + " is a learner, and becomes a voter when it has caught up"
}

// tolerance describes how many voters may fail.
func tolerance(m api.Members) string {
	voters := 0
	for _, x := range m.Members {
		if x.Voter {
			voters++
		}
	}
	if voters == m.Quorum {
		return fmt.Sprintf("%d voters, none may fail", voters)
	}
	return fmt.Sprintf("%d voters, %d may fail", voters, voters-m.Quorum)
}

func newMemberAddCmd(p *Program) *cobra.Command {
	c := &memberChange{req: api.MemberRequest{Op: api.MemberAdd}}
	cmd := c.command(p, "add --config FILE --id ID [--key HEX --addr HOST:PORT [--peer-addr HOST:PORT]]",
		"Add a node to the cluster",
		"add lets a new or a removed node join. Its key and addresses become part of the cluster's configuration, so "+
			"that all\n"+
			"nodes accept it, including those that are down now. The new node's config file must contain the node "+
			"itself and the\n"+
			"others (peer.peers, raftify.peer_list), and it needs the cluster's gossip key, genesis and processor "+
			"key. The node\n"+
			"joins as a learner, and becomes a voter when it has caught up.\n\n"+
			"For a member or an invited node --id is enough. A node that was removed, or that a recovery has left\n"+
			"out, needs --key again. Take the key from that machine: a config file may have one that was revoked.")
	cmd.Example = "  baton member add --id node4 --addr 10.0.0.4:7000 " +
		"--key $(baton key show --key node4/keys/node.json)"
	flagset.RequireString(cmd, &c.req.ID, "id", "id of the node")
	cmd.Flags().StringVar(&c.req.Key, "key", "", "public key of the node, 64 hex digits (baton key show)")
	cmd.Flags().StringVar(&c.req.Addr, "addr", "", "host:port of its gossip address")
	cmd.Flags().StringVar(&c.req.PeerAddr, "peer-addr", "",
		"host:port of its peer address (default: the gossip address with the next port)")
	cmd.Flags().BoolVar(&c.req.Force, "force", false,
		"replace the key of a member that is alive, which disconnects it immediately")
	cmd.Flags().DurationVar(&c.wait, "wait", 0, "how long to wait until the node is a voter")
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

func newMemberPromoteCmd(p *Program) *cobra.Command {
	c := &memberChange{req: api.MemberRequest{Op: api.MemberPromote}}
	cmd := c.command(p, "promote --config FILE --id ID", "Make a learner a voter",
		"promote makes a learner that has caught up a voter. The cluster promotes learners automatically, except\n"+
			"those that left (baton member leave).")
	cmd.Example = "  baton member promote --id node4"
	flagset.RequireString(cmd, &c.req.ID, "id", "id of the learner")
	return cmd
}

func newMemberLeaveCmd(p *Program) *cobra.Command {
	c := &memberChange{req: api.MemberRequest{Op: api.MemberLeave}}
	cmd := c.command(p, "leave --config FILE", "Make this node a learner",
		"leave makes the node of the config file a learner immediately. A leader transfers leadership first. The "+
			"node continues\n"+
			"to follow, and may be stopped for any time without affecting the quorum. baton member promote makes it "+
			"a voter again.")
	cmd.Example = "  baton member leave"
	cmd.Flags().BoolVar(&c.req.Force, "force", false,
		"also if only one voter remains, or if others have not caught up")
	return cmd
}

func newMemberRemoveCmd(p *Program) *cobra.Command {
	c := &memberChange{req: api.MemberRequest{Op: api.MemberRemove}}
	cmd := c.command(p, "remove --config FILE --id ID", "Remove a member from the cluster",
		"remove removes a voter or learner immediately, or withdraws an invitation. A leader transfers leadership\n"+
			"first. The node cannot join again until `baton member add` names its key, not even with an empty data\n"+
			"directory. The command fails if the remaining voters that are alive would be no majority.")
	cmd.Example = "  baton member remove --id node4"
	flagset.RequireString(cmd, &c.req.ID, "id", "id of the member")
	cmd.Flags().BoolVar(&c.req.Force, "force", false,
		"also if only one voter remains, if others have not caught up, or if old blocks may be lost")
	return cmd
}

func newMemberLayoutCmd(p *Program) *cobra.Command {
	var (
		opts   config.JoinOptions
		asJSON bool
	)
	cmd := &cobra.Command{
		Use: "layout --id ID --host HOST --out DIR", Short: "Write the files of a new node",
		Args: cobra.NoArgs,
		Long: "layout writes the directory DIR for a new node from the files of an existing one: a config, a new\n" +
			"node key, and copies of genesis, processor key and gossip key. It does not change the cluster;\n" +
			"it prints the command for that. Copy DIR to /etc/baton on the new host, and delete it here.\n\n" +
			"The peers in the new config are those of the newest configuration that the existing node has\n" +
			"stored. That node may run or not.",
		Example: "  baton member layout --id node4 --host 10.0.0.4 --out node4",
		RunE: func(cmd *cobra.Command, _ []string) error {
			res, err := p.WriteNewNode(opts)
			if err != nil {
				return fmt.Errorf("layout: %w", err)
			}
			return output.Result(cmd, asJSON, res,
				"wrote %s; unless it is for a recovery, add the node to the cluster with\n"+
					"  %s member add --config %s --id %s --key %s --addr %s --peer-addr %s\n%s",
				res.Config, p.Program, opts.Like, res.ID, res.PublicKey, res.Gossip, res.Peer, needsText(res))
		},
	}
	addConfig(cmd, &opts.Like)
	flagset.RequireString(cmd, &opts.ID, "id", "id of the new node (required)")
	flagset.RequireString(cmd, &opts.Host, "host", "address or host name of the new node (required)")
	flagset.RequireString(cmd, &opts.Out, "out", "directory to write, which must be empty or new (required)")
	cmd.Flags().BoolVar(&opts.ReuseAddress, "reuse-address", false, "for a recovery: HOST may be that of a lost member")
	flagset.AddJSON(cmd, &asJSON)
	return cmd
}

func needsText(res *config.JoinResult) string {
	return output.Lines("the new machine also needs ", res.Needs)
}

func newMemberReplaceCmd(p *Program) *cobra.Command {
	var (
		admin adminFlags
		opts  config.JoinOptions
		force bool
	)
	cmd := &cobra.Command{
		Use: "replace --id ID --host HOST --out DIR", Short: "Replace the machine of a member",
		Args: cobra.NoArgs,
		Long: "replace checks that the cluster works without the member ID, writes the directory DIR for a new\n" +
			"machine with the same id and a new node key, and locks the old machine out. Run it on another member.\n" +
			"Copy DIR to /etc/baton on HOST, start the node there, and delete DIR here. The node fetches the\n" +
			"chain, and gets the vote of the old one when it has caught up.",
		Example: "  baton member replace --id node3 --host 10.0.0.5 --out node3",
		RunE: func(cmd *cobra.Command, _ []string) error {
			res, err := admin.Replace(cmd.Context(), opts, force)
			if err != nil {
				return err
			}
			return output.Result(cmd, admin.asJSON, res,
				"the old machine of %s is locked out. Copy %s to %s on %s, and start the node there\n%s",
				res.ID, opts.Out, p.ConfigDir(), opts.Host, needsText(res))
		},
	}
	admin.add(cmd, p)
	flagset.RequireString(cmd, &opts.ID, "id", "id of the member (required)")
	flagset.RequireString(cmd, &opts.Host, "host", "address or host name of the new machine (required)")
	flagset.RequireString(cmd, &opts.Out, "out", "directory to write, which must be empty or new (required)")
	cmd.Flags().BoolVar(&force, "force", false,
		"also if the member is healthy, during a pause, or if old blocks may be lost")
	return cmd
}

func newMemberMoveCmd(p *Program) *cobra.Command {
	var (
		admin adminFlags
		host  string
		force bool
	)
	cmd := &cobra.Command{
		Use: "move --host HOST", Short: "Give this node another address", Args: cobra.NoArgs,
		Long: "move is for a node that keeps its data directory and its keys, and gets another address. It checks\n" +
			"that the node may stop, gives the new address to all members, and writes it into the config file.\n" +
			"Then stop the node, and start it at the new address. The other nodes need no change.\n\n" +
			"If the node does not run, only its config file changes. At its start the node announces only\n" +
			"its gossip address. Run the same command again then, so that the members get its peer address.",
		Example: "  baton member move --host 10.0.1.2",
		RunE: func(cmd *cobra.Command, _ []string) error {
			move, running, err := admin.Move(cmd.Context(), host, force)
			if err != nil {
				return err
			}
			again := ""
			if !running {
				again = ", and run this command again: the members still have its old peer address"
			}
			return output.Result(cmd, admin.asJSON, move.JoinResult, "%s has the address %s now: restart it there%s\n",
				move.ID, move.Gossip, again)
		},
	}
	admin.add(cmd, p)
	flagset.RequireString(cmd, &host, "host", "new address or host name (required)")
	cmd.Flags().BoolVar(&force, "force", false,
		"also if the chain is stalled while the node is stopped, or if HOST cannot be resolved")
	return cmd
}
