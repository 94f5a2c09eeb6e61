package command

import (
	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/cmd/cli/internal/flagset"
	"github.com/baton-ha/baton/node/admin/archive"
)

func newBlockExportCmd(p *Program) *cobra.Command {
	var (
		directory dirFlags
		out       string
		r         archive.Range
		asJSON    bool
	)
	cmd := &cobra.Command{
		Use: "export --out FILE [--data-dir DIR --genesis FILE]", Args: cobra.NoArgs,
		Short: "Export the chain to a file",
		Long: "export writes the final blocks with their signatures to a file for `baton block import`. The\n" +
			"node may run: the command then uses its admin socket. With --state the file starts at a stored\n" +
			"state, by default the newest one, and does not need the earlier blocks. export verifies all\n" +
			"data. It names on stderr the blocks that are on the disk and not known to be final.",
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
			p.warnOfTail(cmd, tail)
			s, err := dir.ExportFile(cmd.Context(), out, r)
			if err != nil {
				return err
			}
			return printTransfer(cmd, "exported", out, &s, asJSON)
		},
	}
	directory.add(cmd, p)
	flagset.RequireString(cmd, &out, "out", "file to create")
	cmd.Flags().Uint64Var((*uint64)(&r.From), "from", 0,
		"first height (default: the first stored block; with --state the newest stored state)")
	cmd.Flags().Uint64Var((*uint64)(&r.To), "to", 0, "last height (default: the newest final block)")
	cmd.Flags().BoolVar(&r.State, "state", false, "start with a stored state")
	flagset.AddJSON(cmd, &asJSON)
	return cmd
}
