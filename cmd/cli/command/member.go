package command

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

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/cmd/cli/internal/flagset"
	"github.com/baton-ha/baton/cmd/cli/internal/output"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/admin/health"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/raftify/wait"
)

func newMemberListCmd(p *Program) *cobra.Command {
	var admin adminFlags
	cmd := &cobra.Command{
		Use: "list", Short: "List the members of the cluster, with their node keys", Args: cobra.NoArgs,
		Example: "  baton member list",
		RunE: func(cmd *cobra.Command, _ []string) error {
			var status api.Status
			if err := admin.call(cmd.Context(), http.MethodGet, "/status", nil, &status); err != nil {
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
	var own api.Status
	if err := c.admin.call(cmd.Context(), http.MethodGet, "/status", nil, &own); err != nil {
		return err
	}
	if err := c.checkLoss(cmd.Context(), cmp.Or(c.req.ID, own.ID)); err != nil {
		return err
	}
	var members api.Members
	err := c.admin.call(cmd.Context(), http.MethodPost, "/members", c.req, &members)
	if c.req.Op == api.MemberRemove && c.req.ID == own.ID && own.Leader != "" &&
		(err == nil || !rejected(err) && c.lockedOut(cmd.Context())) {
		// A removed node receives no further configuration, so it has no list of the members.
		return output.Result(cmd, c.admin.asJSON, map[string][]string{"removed": {own.ID}},
			"%s is removed: stop this node, and disable its unit\n", own.ID)
	}
	if err != nil {
		return err
	}
	if c.wait > 0 {
		if members, err = c.await(cmd.Context()); err != nil {
			return err
		}
	}
	return output.Result(cmd, c.admin.asJSON, members, "%s\n", c.outcome(members))
}

// lockoutTime is how long a removed node may take to notice its removal.
const lockoutTime = 15 * time.Second

// lockedOut waits until the node reports that it is removed. The leader closes the connection to a removed node, so
// that node may get no answer to its own request.
func (c *memberChange) lockedOut(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, lockoutTime)
	defer cancel()
	for range wait.Ticks(ctx, waitEvery, nil) {
		var own api.Status
		_ = c.admin.call(ctx, http.MethodGet, "/status", nil, &own) // the next tick retries
		if _, removed := health.Find(own.Problems, api.ReasonRemoved); removed {
			return true
		}
	}
	return false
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
	case c.req.Op == api.MemberAdd && silent(m, id) && c.req.Key == "":
		return id + " is a member, but does not answer. Its key has not changed"
	case c.req.Op == api.MemberAdd && silent(m, id):
		return id + " is a member with this key, but does not answer: start it, or look at its log"
	case c.req.Op == api.MemberPromote, votes(m, id):
		return id + " is a voter: " + tolerance(m)
	case slices.Contains(m.Invited, id):
		return id + " may join: start it now; it becomes a learner, and a voter when it has caught up"
	}
	return id + " is a learner, and becomes a voter when it has caught up"
}

func silent(m api.Members, id string) bool {
	return slices.ContainsFunc(m.Members, func(x api.Member) bool { return x.ID == id && !x.Alive })
}

// checkLoss refuses to take a vote away if the other voters could not go on. The leader also checks that they answer.
func (c *memberChange) checkLoss(ctx context.Context, id string) error {
	if c.req.Force || c.req.Op != api.MemberRemove && c.req.Op != api.MemberLeave {
		return nil
	}
	_, err := c.admin.awaitSafe(ctx, settleTime, func(view *api.Cluster) error {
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

// await polls the members until the member of the request is a voter, and answers.
func (c *memberChange) await(ctx context.Context) (api.Members, error) {
	for end := time.Now().Add(c.wait); ; {
		var members api.Members
		switch err := c.admin.call(ctx, http.MethodGet, "/members", nil, &members); {
		case err != nil, votes(members, c.req.ID) && !silent(members, c.req.ID):
			return members, err
		case !time.Now().Before(end):
			return members, fmt.Errorf(
				"%s does not vote after %v; the cluster continues to try. Check that the node runs, and its log",
				c.req.ID, c.wait)
		case !wait.Sleep(ctx, waitEvery):
			return members, ctx.Err()
		}
	}
}

func votes(m api.Members, id string) bool {
	return slices.ContainsFunc(m.Members, func(x api.Member) bool { return x.ID == id && x.Voter })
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
		"also if only one voter remains, if others have not caught up, or if the leader still fetches\nold blocks")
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
			res, err := p.writeNewNode(opts)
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
