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
		local             = operator.Node{Binary: &p.Binary, Timeout: time.Minute}
		asJSON, scheduled bool
	)
	cmd := &cobra.Command{
		Use: "sync", Short: "Write the current members to this node's config", Args: cobra.NoArgs,
		Long: "sync updates the files that a node needs after it has lost data_dir and meta_dir. It writes the\n" +
			"current members to peers, and adjusts election.expect and election.max_voters. It also records in\n" +
			"the processor key file that the chain has started, so that the node never starts it again.\n\n" +
			"baton.service has sync run every minute, with --scheduled. If you start the nodes in another way,\n" +
			"schedule it yourself. It does not change the cluster, and needs no restart. It never lowers\n" +
			"election.max_voters, and leaves peers alone if this node is the only member. It drops a removed\n" +
			"machine only once the node has stored its address, which the members keep watching.\n\n" +
			"If a file is not writable, or BATON_PEERS is set, sync prints a warning with the values to set,\n" +
			"and still succeeds.",
		Example: "  baton member sync --config /etc/baton/config.json",
		RunE: func(cmd *cobra.Command, _ []string) error {
			sync := local.Sync
			if scheduled {
				sync = func() (*operator.SyncResult, error) { return local.SyncScheduled(cmd.Context()) }
			}
			res, err := sync()
			if err != nil {
				return err
			}
			var text string
			if len(res.Changed) > 0 {
				text = "updated " + strings.Join(res.Changed, ", ") + "\n"
			} else if !scheduled {
				text = "nothing changed\n"
			}
			err = output.Result(cmd, asJSON, res, "%s", text)
			output.Remark(cmd, "%s", output.Lines("warning: ", res.Warnings))
			return err
		},
	}
	cmdutil.AddConfigFlag(cmd, &local.ConfigFile)
	cmdutil.AddJSONFlag(cmd, &asJSON)
	cmd.Flags().BoolVar(&scheduled, "scheduled", false,
		"keep addresses that were edited by hand, and do nothing unless the node is a running member")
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
