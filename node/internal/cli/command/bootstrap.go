package command

import (
	"strings"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/node/internal/cli/output"
)

func newBootstrapCmd(p *Program) *cobra.Command {
	var admin adminFlags
	cmd := &cobra.Command{
		Use: "bootstrap", Short: "Bootstrap a new chain (run once)", Args: cobra.NoArgs,
		Long: "bootstrap authorizes the first start of a chain. Start the nodes, and then run it once, on one\n" +
			"machine. On the node with the lowest id, it also works before the node is started. The\n" +
			"authorization is consumed when the cluster forms. You need this command only after `baton init\n" +
			"--systemd`; otherwise init has already authorized the start.\n\n" +
			"If the cluster already exists, bootstrap changes nothing and succeeds; with --json, changed is\n" +
			"false. It fails if the data is gone but a node's other files, or a backup in backup.to, show that\n" +
			"the chain has run before. If all disks are lost there may be no such evidence: the chain would\n" +
			"restart at block 0, and spent money could be spent again. So never run bootstrap from a startup\n" +
			"script, and use `baton restore` after such a loss.",
		Example: "  baton bootstrap --config /etc/baton/config.json",
		RunE: func(cmd *cobra.Command, _ []string) error {
			result, err := admin.Bootstrap(cmd.Context(), p.checkNoBackup(cmd.Context(), admin.ConfigFile))
			if err != nil {
				return err
			}
			if !result.Changed {
				return output.Result(cmd, admin.asJSON, result, "chain %s already exists; nothing changed\n",
					result.ChainID)
			}
			return output.Result(cmd, admin.asJSON, result, "chain %s will start once these nodes are running: %s\n",
				result.ChainID, strings.Join(result.Nodes, ", "))
		},
	}
	admin.add(cmd, p)
	return cmd
}
