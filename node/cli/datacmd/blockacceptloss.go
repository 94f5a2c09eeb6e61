package datacmd

import (
	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/node/cli/cmdutil"
	"github.com/baton-ha/baton/node/cli/terminal/output"
)

func newBlockAcceptLossCmd(p *cmdutil.Program) *cobra.Command {
	var admin cmdutil.AdminFlags
	cmd := &cobra.Command{
		Use: "accept-loss", Short: "Accept that missing old blocks are permanently lost", Args: cobra.NoArgs,
		Long: "accept-loss clears the history_missing warning on all members. Use it if no backup or old data\n" +
			"directory contains the blocks that `baton status` reports as missing. All members must be\n" +
			"running.\n\n" +
			"The command deletes nothing, and you can still import the blocks later. The decision survives\n" +
			"restarts and machine replacements. If more history is lost, the warning returns.",
		Example: "  baton block accept-loss",
		RunE: func(cmd *cobra.Command, _ []string) error {
			below, err := admin.Client().AcceptLoss(cmd.Context())
			if err != nil {
				return err
			}
			return output.Result(cmd, admin.AsJSON, map[string]any{"blocks_lost_below": below},
				"accepted that the history below block %d is incomplete\n", below)
		},
	}
	admin.Add(cmd, p)
	return cmd
}
