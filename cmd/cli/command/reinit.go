package command

import (
	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/cmd/cli/internal/operator"
	"github.com/baton-ha/baton/cmd/cli/internal/output"
)

func newReinitCmd(p *Program) *cobra.Command {
	var (
		admin adminFlags
		opts  operator.ReinitOptions
	)
	cmd := &cobra.Command{
		Use: "reinit", Short: "Let a stopped node begin again with an empty data directory",
		Args: cobra.NoArgs,
		Long: "reinit is for a node whose data directory is damaged, or a stale copy. It asks the other members\n" +
			"whether they have a leader, a working majority and all blocks without this node. Then it moves\n" +
			"the data directory aside. At its next start the node fetches the chain, and gets its vote back.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			dir, kept, err := admin.Reinit(cmd.Context(), opts)
			switch {
			case err != nil:
				return err
			case admin.asJSON:
				return output.JSON(cmd, map[string]string{"data_dir": dir, "old_dir": kept})
			case kept == "":
				return output.Text(cmd, "%s is empty: start the node\n", dir)
			}
			return output.Text(cmd, "%s is empty: start the node. Delete %s when it has caught up, unless that has "+
				"blocks that a recovery has lost\n", dir, kept)
		},
	}
	admin.add(cmd, p)
	cmd.Flags().BoolVar(&opts.Force, "force", false, "do not ask the other members")
	cmd.Flags().BoolVar(&opts.Delete, "delete", false, "delete the content, for a mount point or a full disk")
	return cmd
}
