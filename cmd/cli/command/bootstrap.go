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
			"Never run it for a chain that has run before, and never from a script that runs at each start. It\n" +
			"refuses if a node shows that the chain has begun, or if backup.to has a backup of it. After the loss\n" +
			"of all disks nothing else can show that: the chain would begin again at block 0, and spent money\n" +
			"could be spent again. Use `baton restore` then.",
		Example: "  baton bootstrap --config /etc/baton/config.json",
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := p.refuseBackedUp(cmd.Context(), admin.ConfigFile); err != nil {
				return err
			}
			chainID, members, err := admin.Bootstrap(cmd.Context())
			if err != nil {
				return err
			}
			result := struct {
				ChainID string   `json:"chain_id"`
				Nodes   []string `json:"nodes"`
			}{chainID, members}
			return output.Result(cmd, admin.asJSON, result, "chain %s begins as soon as all of %s run\n",
				result.ChainID, strings.Join(result.Nodes, ", "))
		},
	}
	admin.add(cmd, p)
	return cmd
}
