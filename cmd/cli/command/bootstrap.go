package command

import (
	"strings"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/cmd/cli/internal/output"
)

func newBootstrapCmd(p *Program) *cobra.Command {
	var admin adminFlags
	cmd := &cobra.Command{
		Use: "bootstrap", Short: "Let a new chain begin", Args: cobra.NoArgs,
		Long: "bootstrap permits the first start of a chain. Start the nodes, and run it once, on one machine.\n" +
			"On the node with the smallest id it also works before the start. The permission is used up when the\n" +
			"cluster is formed. Without --systemd, `baton init` has given it already.\n\n" +
			"If the cluster already exists, bootstrap changes nothing and succeeds; with --json, changed is false.\n" +
			"It fails if the data is gone, but a node's other files or a backup in backup.to show that the chain\n" +
			"has run before. After the loss of all disks there may be no such evidence: the chain would restart\n" +
			"at block 0, and spent money could be spent again. So never run bootstrap from a script that runs at\n" +
			"each start, and use `baton restore` after such a loss.",
		Example: "  baton bootstrap --config /etc/baton/config.json",
		RunE: func(cmd *cobra.Command, _ []string) error {
			result, err := admin.Bootstrap(cmd.Context(), p.refuseBackedUp(cmd.Context(), admin.ConfigFile))
			if err != nil {
				return err
			}
			if !result.Changed {
				return output.Result(cmd, admin.asJSON, result, "chain %s already exists; nothing changed\n",
					result.ChainID)
			}
			return output.Result(cmd, admin.asJSON, result, "chain %s begins as soon as all of %s run\n",
				result.ChainID, strings.Join(result.Nodes, ", "))
		},
	}
	admin.add(cmd, p)
	return cmd
}
