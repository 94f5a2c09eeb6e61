package clustercmd

import (
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/node/cli/cmdutil"
	"github.com/baton-ha/baton/node/cli/internal/operator"
	"github.com/baton-ha/baton/node/cli/terminal/output"
)

func newMemberSyncCmd(p *cmdutil.Program) *cobra.Command {
	var (
		local  = operator.Node{Binary: &p.Binary}
		asJSON bool
	)
	cmd := &cobra.Command{
		Use: "sync", Short: "Write the current members to this node's config", Args: cobra.NoArgs,
		Long: "sync updates the files that a node needs after it has lost data_dir and meta_dir. It writes the\n" +
			"current members to peers, and adjusts election.expect and election.max_voters. It also records in\n" +
			"the processor key file that the chain has started, so that the node never starts it again.\n\n" +
			"The commands that change the membership do this on their own node. Run sync on every other member\n" +
			"afterwards. It does not change the cluster, needs no restart, and is safe to repeat. It never\n" +
			"lowers election.max_voters, and leaves peers alone if this node is the only member.\n\n" +
			"If a file is not writable, or BATON_PEERS is set, sync prints a warning with the values to set,\n" +
			"and still succeeds.",
		Example: "  baton member sync --config /etc/baton/config.json",
		RunE: func(cmd *cobra.Command, _ []string) error {
			res, err := local.Sync()
			if err != nil {
				return err
			}
			text := "nothing changed"
			if len(res.Changed) > 0 {
				text = "updated " + strings.Join(res.Changed, ", ")
			}
			err = output.Result(cmd, asJSON, res, "%s\n", text)
			output.Remark(cmd, "%s", output.Lines("warning: ", res.Warnings))
			return err
		},
	}
	cmdutil.AddConfigFlag(cmd, &local.ConfigFile)
	cmdutil.AddJSONFlag(cmd, &asJSON)
	return cmd
}

// withSync makes a membership command update the local node's files after it has succeeded, as `member sync` does.
func withSync(p *cmdutil.Program, cmd *cobra.Command) *cobra.Command {
	run := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		ctx := cmd.Context() // run may replace it with a context that ends when run returns
		if err := run(cmd, args); err != nil {
			return err
		}
		if f := cmd.Flag("files-only"); f != nil && f.Value.String() == "true" {
			return nil // the membership has not changed
		}
		local := operator.Node{Binary: &p.Binary, ConfigFile: cmd.Flag("config").Value.String(), Timeout: time.Minute}
		res := local.SyncAfterChange(ctx)
		output.Remark(cmd, "%s%s", output.Lines("updated ", res.Changed), output.Lines("warning: ", res.Warnings))
		return nil
	}
	return cmd
}
