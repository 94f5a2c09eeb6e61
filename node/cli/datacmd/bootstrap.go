package datacmd

import (
	"strings"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/node/cli/cmdutil"
	"github.com/baton-ha/baton/node/cli/terminal/output"
)

func newBootstrapCmd(p *cmdutil.Program) *cobra.Command {
	var admin cmdutil.AdminFlags
	cmd := &cobra.Command{
		Use: "bootstrap", Short: "Bootstrap a new chain (run once)", Args: cobra.NoArgs,
		Long: "bootstrap authorizes the first start of a chain. Start the nodes, and then run it once, on one\n" +
			"machine. On the node with the lowest id, it also works before the node is started. The\n" +
			"authorization is consumed when the cluster forms. Only a cluster on loopback, created without\n" +
			"--systemd, starts without this command.\n\n" +
			"bootstrap waits up to 10 s for the cluster to form, and then records in this node's processor key\n" +
			"file that the chain has started. If the cluster forms later, `baton member sync` does that.\n\n" +
			"If the cluster already exists, bootstrap leaves it alone and succeeds; with --json, changed is\n" +
			"false. It fails if the data is gone but another node, this node's other files, or a backup in\n" +
			"backup.to show that the chain has run before. With old copies of the files there may be no such\n" +
			"evidence: the chain would restart at block 0, and spent money could be spent again. So never run\n" +
			"bootstrap from a startup script, and use `baton restore` after the loss of all disks.",
		Example: "  baton bootstrap --config /etc/baton/config.json",
		RunE: func(cmd *cobra.Command, _ []string) error {
			result, err := admin.Bootstrap(cmd.Context(), checkNoBackup(cmd.Context(), p, admin.ConfigFile))
			if err != nil {
				return err
			}
			outcome := "will start once these nodes are running: " + strings.Join(result.Nodes, ", ")
			if !result.Changed {
				outcome = "already exists; nothing changed"
			} else if result.Started {
				outcome = "has started"
			}
			err = output.Result(cmd, admin.AsJSON, result, "chain %s %s\n", result.ChainID, outcome)
			output.Remark(cmd, "%s", output.Lines("warning: ", result.Warnings))
			if !result.Started {
				output.Remark(cmd, "once the chain has a leader, `%s member sync` records that it has started; run it "+
					"yourself unless the node runs as baton.service\n", p.Name)
			}
			return err
		},
	}
	admin.Add(cmd, p)
	return cmd
}
