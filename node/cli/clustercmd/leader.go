package clustercmd

import (
	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/node/cli/cmdutil"
	"github.com/baton-ha/baton/node/cli/terminal/output"
)

func newLeaderTransferCmd(p *cmdutil.Program) *cobra.Command {
	var (
		admin cmdutil.AdminFlags
		to    string
	)
	cmd := &cobra.Command{
		Use: "transfer [--to ID]", Short: "Transfer leadership to another node", Args: cobra.NoArgs,
		Long: "transfer hands leadership to another node that has all blocks, without waiting for an election\n" +
			"timeout. Without --to, the leader picks its successor. The command fails if no node is up to date.",
		Example: "  baton leader transfer --to node2",
		RunE: func(cmd *cobra.Command, _ []string) error {
			leader, err := admin.Client().TransferLeadership(cmd.Context(), to)
			if err != nil {
				return err
			}
			if leader.Leader == "" {
				return output.Result(cmd, admin.AsJSON, leader, "no known leader, term %d\n", leader.Term)
			}
			return output.Result(cmd, admin.AsJSON, leader, "%s leads, term %d\n", leader.Leader, leader.Term)
		},
	}
	admin.Add(cmd, p)
	cmd.Flags().StringVar(&to, "to", "", "id of the new leader")
	return cmd
}
