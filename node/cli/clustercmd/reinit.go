package clustercmd

import (
	"cmp"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/node/cli/cmdutil"
	"github.com/baton-ha/baton/node/cli/internal/operator"
	"github.com/baton-ha/baton/node/cli/terminal/output"
)

func newReinitCmd(p *cmdutil.Program) *cobra.Command {
	var (
		admin cmdutil.AdminFlags
		opts  operator.ReinitOptions
	)
	cmd := &cobra.Command{
		Use: "reinit", Short: "Reset a stopped node to an empty data directory",
		Args: cobra.NoArgs,
		Long: "Use reinit if a node's data directory is corrupt or a stale copy. It checks that the other members\n" +
			"have a leader and a working majority without this node, and that a quorum of them stores its\n" +
			"blocks. It then moves the data directory aside. On its next start, the node fetches the chain from\n" +
			"its peers and regains its vote. If the node still runs, wait for `baton check --wipe` before you\n" +
			"stop it.\n\n" +
			"On a replica, or a node that a recovery has invited, reinit proceeds even if the members lack some\n" +
			"of its blocks. It then tells you to keep the old directory, and refuses --delete.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			res, err := admin.Reinit(cmd.Context(), opts)
			if err != nil {
				return err
			}
			err = output.Result(cmd, admin.AsJSON, res, "%s is empty\n", res.DataDir)
			switch {
			case res.OldDir == "":
				output.Remark(cmd, "Start the node\n")
			case res.UniqueHistory != "" || opts.Force:
				output.Remark(cmd, "Start the node. Keep %s, which may contain the last copy of %s\n", res.OldDir,
					cmp.Or(res.UniqueHistory, "some blocks"))
			default:
				output.Remark(cmd, "Start the node. Once it has caught up and finished backfilling, delete %s, "+
					"unless it contains blocks that were lost in a recovery\n", res.OldDir)
			}
			return err
		},
	}
	admin.Add(cmd, p)
	cmd.Flags().BoolVar(&opts.Force, "force", false,
		"do not check that the other members can do without this node's data")
	addAllowFewerCopies(cmd, &opts.AllowFewerCopies)
	cmd.Flags().BoolVar(&opts.Delete, "delete", false,
		"delete the contents instead of moving the directory, for a mount point or a full disk")
	return cmd
}

// addAllowFewerCopies adds the flag --allow-fewer-copies to a command that discards a member's blocks.
func addAllowFewerCopies(cmd *cobra.Command, allow *bool) {
	cmd.Flags().BoolVar(allow, "allow-fewer-copies", false,
		"proceed even if some old blocks would have fewer copies than a quorum; all other checks still apply")
}
