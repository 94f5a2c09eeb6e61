package clustercmd

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/config/provision"
	"github.com/baton-ha/baton/node/cli/cmdutil"
	"github.com/baton-ha/baton/node/cli/internal/operator"
	"github.com/baton-ha/baton/node/cli/terminal/output"
	"github.com/baton-ha/baton/node/cli/terminal/typedflags"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
	"github.com/baton-ha/baton/raftify/pkg/duration"
)

// memberAdd implements `member add`. With --host it also writes the new node's files; otherwise it only changes the
// membership.
type memberAdd struct {
	memberChange
	hosts, outs []string
	filesOnly   bool
}

func newMemberAddCmd(p *cmdutil.Program) *cobra.Command {
	c := &memberAdd{memberChange: memberChange{req: adminapi.MemberRequest{Op: adminapi.MemberAdd}}}
	cmd := c.command(p, "add --id ID (--host HOST --out DIR | --key HEX --addr HOST:PORT)",
		"Add a node to the cluster",
		"add writes the config directory DIR for a new machine, and invites that machine to the cluster.\n"+
			"DIR contains a new node key and copies of this node's config, the genesis file and the\n"+
			"processor key. Copy DIR to /etc/baton on HOST, start the node there, and delete DIR here. The\n"+
			"node joins as a learner, and becomes a voter once it has caught up. It may reuse the id and\n"+
			"address of a removed node. To add several machines, pass lists to --id, --host and --out.\n\n"+
			"It is safe to repeat the command. If the node is already a member at HOST, or DIR still contains\n"+
			"the files that it was invited with, add changes nothing and succeeds; with --json, changed is\n"+
			"false.\n\n"+
			"If the machine already has its files, use --key and --addr instead. Read the key from that\n"+
			"machine, because a config file may list a revoked key. For an existing member or an invited node,\n"+
			"--id is enough.")
	cmd.Example = "  baton member add --id node4 --host 10.0.0.4 --out node4\n" +
		"  baton member add --id node4,node5 --host 127.0.0.1:7030,127.0.0.1:7040 --out node4,node5\n" +
		"  baton member add --id node4 --addr 10.0.0.4:7000 --key $(baton key show --key node4/keys/node.json)"
	cmdutil.AddRequiredFlag(cmd, &c.req.ID, "id", "id of the node")
	flags := cmd.Flags()
	flags.StringSliceVar(&c.hosts, "host", nil,
		"address or host name of the new machine; HOST:PORT also sets its base port"+cmdutil.NATHelp)
	flags.StringSliceVar(&c.outs, "out", nil, "directory to write, which must be empty or new")
	flags.BoolVar(&c.filesOnly, "files-only", false,
		"write the files without inviting the node, for example for a second site")
	flags.StringVar(&c.req.Key, "key", "",
		"public key of a node that already has its files, 64 hex digits (see baton key show)")
	flags.StringVar(&c.req.Addr, "addr", "", "with --key: host:port of its peer address")
	flags.BoolVar(&c.req.Force, "force", false,
		"with --key: replace the key of a live member, which disconnects it immediately")
	flags.Var(duration.Flag(&c.wait, 0), "wait", "without --out: how long to wait until the node is a voter")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if len(c.hosts) > 0 || len(c.outs) > 0 || c.filesOnly {
			return c.addWithFiles(cmd)
		}
		if err := c.checkKey(); err != nil {
			return err
		}
		err := c.run(cmd)
		if err == nil && c.req.Key != "" {
			printChecklist(p, cmd, newMachineChecklist)
		}
		return err
	}
	return cmdutil.WithProgress(cmd)
}

// checkKey validates --key and --addr, which describe a node whose files already exist.
func (c *memberAdd) checkKey() error {
	c.req.Key = strings.ToLower(c.req.Key)
	switch {
	case c.req.Key == "" && c.req.Addr != "":
		return errors.New("--addr requires --key, which authenticates the node")
	case c.req.Key == "":
		return nil
	case c.req.Addr == "":
		return errors.New("--key requires --addr, the node's peer address")
	}
	if _, err := config.ParsePublicKey(c.req.Key); err != nil {
		return fmt.Errorf("--key is %.80q: want a public key of 64 hex digits, see %s key show", c.req.Key,
			c.admin.Program.Program)
	}
	return nil
}

// addWithFiles writes the files for the new nodes and, unless --files-only is set, invites them to the cluster.
func (c *memberAdd) addWithFiles(cmd *cobra.Command) error {
	for _, name := range []string{"key", "addr", "force", "wait"} {
		if cmd.Flags().Changed(name) {
			return fmt.Errorf("--%s applies only to a node that already has its files, and cannot be combined with "+
				"--host and --out", name)
		}
	}
	ids := typedflags.Split(c.req.ID)
	if len(c.hosts) != len(ids) || len(c.outs) != len(ids) {
		return errors.New("specify one --host and one --out for each --id")
	}
	var nodes []provision.NodeSpec
	for i, id := range ids {
		nodes = append(nodes, provision.NodeSpec{ID: id, Host: c.hosts[i], Out: c.outs[i]})
	}
	if c.filesOnly {
		return c.writeFilesOnly(cmd, nodes)
	}
	added, err := c.admin.AddMembers(cmd.Context(), nodes)
	if err != nil {
		return err
	}
	var text, steps strings.Builder
	var notes string
	for _, x := range added {
		if !x.Changed {
			fmt.Fprintf(&text, "%s has already been added; nothing changed\n", x.ID)
			fmt.Fprintf(&steps, "If the files of %s are lost, use `%s member replace`\n", x.ID, c.admin.Program.Program)
			continue
		}
		fmt.Fprintf(&text, "%s may join\n", x.ID)
		fmt.Fprintf(&steps, "%s, and start the node there\n", formatCopyStep(&x.JoinResult))
		notes = cmp.Or(notes, formatRequirements(&x.JoinResult)+output.Lines("Note: ", x.Notes))
	}
	err = output.Result(cmd, c.admin.AsJSON, added, "%s", &text)
	output.Remark(cmd, "%s%s", &steps, notes)
	printChecklist(c.admin.Program, cmd, newMachineChecklist)
	return err
}

func (c *memberAdd) writeFilesOnly(cmd *cobra.Command, nodes []provision.NodeSpec) error {
	written, err := c.admin.WriteFiles(nodes)
	if err != nil {
		return err
	}
	var text strings.Builder
	for _, x := range written {
		fmt.Fprintf(&text, "wrote %s; %s has not been invited to the cluster\n", filepath.Dir(x.Config), x.ID)
	}
	err = output.Result(cmd, c.admin.AsJSON, written, "%s", &text)
	output.Remark(cmd, "%s%s", formatRequirements(&written[0]), output.Lines("Note: ", written[0].Notes))
	return err
}

// formatCopyStep tells the operator where to copy a new node's files.
func formatCopyStep(x *provision.JoinResult) string {
	host, _, _ := net.SplitHostPort(x.Addr)
	return fmt.Sprintf("Copy %s to %s on %s", filepath.Dir(x.Config), config.ServiceDir, host)
}

func formatRequirements(res *provision.JoinResult) string {
	return output.Lines("the new machine also needs ", res.Needs)
}

func newMemberReplaceCmd(p *cmdutil.Program) *cobra.Command {
	var (
		admin cmdutil.AdminFlags
		next  provision.NodeSpec
		opts  operator.ReplaceOptions
	)
	cmd := &cobra.Command{
		Use: "replace --id ID [--host HOST] --out DIR", Short: "Replace the machine or the node key of a member",
		Args: cobra.NoArgs,
		Long: "replace checks that the cluster can work without member ID, writes the config directory DIR with a\n" +
			"new node key for it, and revokes the old key. Run it on a different member, whose config is copied\n" +
			"into DIR. Then copy DIR to /etc/baton on the target machine, start the node there, and delete DIR\n" +
			"here.\n\n" +
			"With --host, the files are for a new machine, which fetches the chain and takes over the old\n" +
			"machine's vote once it has caught up. Without --host, only the key changes: the member keeps its\n" +
			"address, its data directory and its vote.",
		Example: "  baton member replace --id node3 --host 10.0.0.5 --out node3\n" +
			"  baton member replace --id node3 --out node3",
		RunE: func(cmd *cobra.Command, _ []string) error {
			res, err := admin.ReplaceMember(cmd.Context(), next, opts)
			if err != nil {
				return err
			}
			copyStep := formatCopyStep(&res.JoinResult)
			text := "the old machine of " + res.ID + " is locked out"
			steps := copyStep + ", and start the node there\n" + formatRequirements(&res.JoinResult)
			if next.Host == "" {
				text = "the old key of " + res.ID + " is locked out"
				steps = copyStep + ", and restart the node there\n"
			}
			if res.Stalls {
				text = "the old key of " + res.ID + " is locked out only once the node runs with its new key, " +
					"because the cluster needs its vote to commit this change"
				steps = "Stop that node now. " + copyStep + ", and start it with its old data directory.\n" +
					"The chain stalls until then\n"
			}
			err = output.Result(cmd, admin.AsJSON, res, "%s\n", text)
			output.Remark(cmd, "%s%s", steps, output.Lines("Note: ", res.Notes))
			if next.Host != "" {
				printChecklist(p, cmd, newMachineChecklist)
			}
			return err
		},
	}
	admin.Add(cmd, p)
	cmdutil.AddRequiredFlag(cmd, &next.ID, "id", "id of the member (required)")
	cmd.Flags().StringVar(&next.Host, "host", "",
		"address or host name of the new machine; HOST:PORT also sets its base port"+cmdutil.NATHelp)
	cmdutil.AddRequiredFlag(cmd, &next.Out, "out", "directory to write, which must be empty or new (required)")
	cmd.Flags().BoolVar(&opts.Force, "force", false,
		"proceed even if the member is healthy, membership changes are paused, or old blocks may be lost;\n"+
			"without --host, even if the chain would stall until the member restarts")
	addAllowFewerCopies(cmd, &opts.AllowFewerCopies)
	return cmd
}
