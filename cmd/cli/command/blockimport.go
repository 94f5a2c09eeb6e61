package command

import (
	"bufio"
	"errors"
	"fmt"
	"os"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/cmd/cli/internal/flagset"
	"github.com/baton-ha/baton/node/admin/archive"
	"github.com/baton-ha/baton/node/admin/operator"
	"github.com/baton-ha/baton/node/settings"
)

func newBlockImportCmd(p *Program) *cobra.Command {
	var (
		directory       dirFlags
		bucket          bucketFlags
		in, genesisHash string
		keys            operator.KeysFile
		state, asJSON   bool
	)
	cmd := &cobra.Command{
		Use: "import --in FILE|s3://BUCKET/PREFIX [--data-dir DIR --genesis FILE]", Args: cobra.NoArgs,
		Short: "Create a data directory from an export",
		Long: "import fills an empty data directory. It verifies chain, signatures, links and state roots. The\n" +
			"node then starts with that chain, joins its cluster as a new node and becomes a voter when it\n" +
			"has caught up. An interrupted import continues when it is run again. A program that lacks the\n" +
			"chain's first version starts with a stored state, and needs --genesis-hash. If no cluster is\n" +
			"left to join, use `baton recover start --from` instead.\n\n" +
			"With s3:// it imports this chain from a bucket: from block 1 on, or from the newest stored state\n" +
			"on if that leads further or --state is given. It skips a damaged object if another one has the\n" +
			"same blocks. " +
			bucketHelp,
		Example: "  baton block import --config /etc/baton/config.json --in chain.export",
		RunE: func(cmd *cobra.Command, _ []string) error {
			dir, err := directory.open()
			if err != nil {
				return err
			}
			genesis, err := p.GivenGenesis(dir.Genesis, genesisHash)
			if err != nil {
				return err
			}
			known, err := keys.Rotations()
			if err != nil {
				return err
			}
			var objects archive.Objects
			var file *os.File
			switch {
			case settings.IsBucketURL(in):
				if objects, err = bucket.open(cmd, in, directory.config); err != nil {
					return err
				}
			case state:
				return errors.New("--state is only for s3:// URLs")
			default:
				if file, err = os.Open(in); err != nil {
					return fmt.Errorf("--in: %w", err)
				}
				defer file.Close() //nolint:errcheck // only read from
			}
			var damaged []string
			s, err := dir.Import(cmd.Context(), genesis, func(im *archive.Importer) (err error) {
				im.TrustRotations(known)
				if file != nil {
					return im.Read(cmd.Context(), bufio.NewReaderSize(file, 1<<20))
				}
				damaged, err = archive.NewSet(objects, im.Genesis(), bucket.log(cmd)).Import(cmd.Context(), im, state)
				return err
			})
			if err != nil {
				return fmt.Errorf("%s: %w", in, err)
			}
			return printTransfer(cmd, "imported", in, &s, damaged, asJSON)
		},
	}
	directory.add(cmd, p)
	bucket.add(cmd, p)
	addKeys(cmd, &keys)
	cmd.Flags().BoolVar(&state, "state", false, "start with the newest stored state of an object store")
	flagset.RequireString(cmd, &in, "in", "file, or s3://BUCKET/PREFIX, to read")
	cmd.Flags().StringVar(&genesisHash, "genesis-hash", "",
		"hash of block 0, for a program without the chain's first version")
	flagset.AddJSON(cmd, &asJSON)
	return cmd
}
