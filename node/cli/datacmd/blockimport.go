package datacmd

import (
	"bufio"
	"fmt"
	"io"
	"os"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/node/cli/cmdutil"
	"github.com/baton-ha/baton/node/cli/internal/operator"
	"github.com/baton-ha/baton/node/cli/terminal/output"
	"github.com/baton-ha/baton/node/internal/archive"
	"github.com/baton-ha/baton/node/internal/pkg/progress"
	"github.com/baton-ha/baton/node/internal/transport/admin"
)

func newBlockImportCmd(p *cmdutil.Program) *cobra.Command {
	var (
		directory dirFlags
		in        string
		keys      operator.KeysFile
		asJSON    bool
	)
	cmd := &cobra.Command{
		Use: "import --in FILE [--data-dir DIR --genesis FILE]", Args: cobra.NoArgs,
		Short: "Import an exported chain, or the old blocks from a backup",
		Long: "Given a file from `baton block export`, import fills an empty data directory, verifying the\n" +
			"chain's identity, signatures, hash links and state roots. When the node starts, it joins its\n" +
			"cluster as a learner and becomes a voter once it has caught up. If this binary no longer contains\n" +
			"the chain's first application version, the file must start from a stored state. If there is no\n" +
			"cluster left to join, use `baton recover start --from` instead.\n\n" +
			"Given the output of `baton backup blocks` or `baton block export --history`, import adds older\n" +
			"blocks to a running node, as far back as their hashes link to its oldest block.\n" +
			"If that node is a processor, the other nodes then fetch them from it.\n\n" +
			"If an import is interrupted, run it again to resume.",
		Example: "  baton block import --config /etc/baton/config.json --in chain.export",
		RunE: func(cmd *cobra.Command, _ []string) error {
			dir, err := directory.open()
			if err != nil {
				return err
			}
			source := cmd.InOrStdin()
			if in != "-" {
				file, err := os.Open(in)
				if err != nil {
					return fmt.Errorf("--in: %w", err)
				}
				defer file.Close() //nolint:errcheck // only read from
				source = file
			}
			input := bufio.NewReaderSize(source, 1<<20)
			// empty input usually means that the command feeding the pipe failed
			if _, err := input.Peek(1); err != nil {
				return fmt.Errorf("--in %s contains no data: %w", in, err)
			}
			if archive.IsHistory(input) {
				return importHistory(cmd, dir.Path, input, asJSON)
			}
			known, err := keys.Rotations()
			if err != nil {
				return err
			}
			s, err := dir.Import(cmd.Context(), func(im *archive.Importer) error {
				im.TrustRotations(known)
				return im.Read(cmd.Context(), input)
			})
			if err != nil {
				return fmt.Errorf("%s: %w", in, err)
			}
			return printTransfer(cmd, "imported", in, &s, asJSON)
		},
	}
	directory.add(cmd, p)
	cmdutil.AddKeysFlag(cmd, &keys)
	cmdutil.AddRequiredFlag(cmd, &in, "in", "file to read, or - for stdin")
	cmdutil.AddJSONFlag(cmd, &asJSON)
	return cmdutil.WithProgress(cmd)
}

// importHistory streams the output of `backup blocks` to the node running in dataDir, and prints the result.
func importHistory(cmd *cobra.Command, dataDir string, history io.Reader, asJSON bool) error {
	ctx := cmd.Context()
	history = progress.NewReader(ctx, history, "importing old blocks")
	res, err := admin.Client{Node: "the node", DataDir: dataDir}.ImportHistory(ctx, history)
	switch {
	case err != nil:
		return err
	case res.From == 1:
		return output.Result(cmd, asJSON, res, "imported %s: this node has all blocks and receipts\n",
			output.Count(res.Blocks, "block", "blocks"))
	case res.From <= res.RetainsFrom:
		return output.Result(cmd, asJSON, res, "imported %s: this node has all blocks and receipts within "+
			"retention.period\n", output.Count(res.Blocks, "block", "blocks"))
	case res.Blocks == 0:
		return fmt.Errorf("nothing in the input links to block %d, this node's oldest block: look for the older "+
			"blocks under another prefix of the backup store", res.From)
	}
	return output.Result(cmd, asJSON, res, "imported %s: this node still lacks the blocks below %d, which may be "+
		"under an older prefix\n", output.Count(res.Blocks, "block", "blocks"), res.From)
}
