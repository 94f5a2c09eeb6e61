package datacmd

import (
	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/node/cli/cmdutil"
	"github.com/baton-ha/baton/node/internal/archive"
)

func newBlockExportCmd(p *cmdutil.Program) *cobra.Command {
	var (
		directory dirFlags
		out       string
		r         archive.Range
		history   bool
		asJSON    bool
	)
	cmd := &cobra.Command{
		Use: "export --out FILE [--data-dir DIR --genesis FILE]", Args: cobra.NoArgs,
		Short: "Export the chain to a file",
		Long: "export verifies the final blocks and writes them, with their signatures, to a file that `baton\n" +
			"block import` can read. If the node is running, the export goes through its admin socket.\n\n" +
			"With --state, the file starts from a stored state, by default the latest, so the earlier blocks\n" +
			"are not needed. Blocks that are on disk but not known to be final are left out and reported on\n" +
			"stderr.\n\n" +
			"A node that has not finished its backfill stores old blocks below a gap. To export them, stop the\n" +
			"node and give their first height with --from. With --history, the file contains all final blocks\n" +
			"of a stopped node, so that you can import them into a running node that lacks them.",
		Example: "  baton block export --config /etc/baton/config.json --out chain.export",
		RunE: func(cmd *cobra.Command, _ []string) error {
			dir, err := directory.open()
			if err != nil {
				return err
			}
			tail, err := dir.Tail(cmd.Context())
			if err != nil {
				return err
			}
			warnNonFinalBlocks(p, cmd, tail)
			export := dir.ExportFile
			if history {
				export = dir.ExportHistoryFile
			}
			s, err := export(cmd.Context(), out, r)
			if err != nil {
				return err
			}
			return printTransfer(cmd, "exported", out, &s, asJSON)
		},
	}
	directory.add(cmd, p)
	cmdutil.AddRequiredFlag(cmd, &out, "out", "file to create")
	cmd.Flags().Uint64Var((*uint64)(&r.From), "from", 0,
		"first height (default: the oldest stored block, or with --state the latest stored state)")
	cmd.Flags().Uint64Var((*uint64)(&r.To), "to", 0, "last height (default: the latest final block)")
	cmd.Flags().BoolVar(&r.State, "state", false, "start the export from a stored state")
	cmd.Flags().BoolVar(&history, "history", false, "export blocks for import into a running node")
	cmd.MarkFlagsMutuallyExclusive("state", "history")
	cmdutil.AddJSONFlag(cmd, &asJSON)
	return cmdutil.WithProgress(cmd)
}
