package cli

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/rs/zerolog"
	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/archive"
	"github.com/baton-ha/baton/node/archive/objectstore"
	"github.com/baton-ha/baton/node/chain"
)

func newBlockImportCmd(p *program) *cobra.Command {
	var (
		folder          folderFlags
		bucket          bucketFlags
		in, genesisHash string
		state, asJSON   bool
	)
	cmd := &cobra.Command{
		Use: "import --in FILE|s3://BUCKET/PREFIX --config FILE | --data-dir DIR --genesis FILE", Args: cobra.NoArgs,
		Short: "Create a data folder from an export",
		Long: "import fills an empty data folder. It verifies chain, signatures, links and state roots. The\n" +
			"node then starts with that chain, joins its cluster as a new node and becomes a voter when it\n" +
			"has caught up. An interrupted import continues when it is run again. A program that lacks the\n" +
			"chain's first version starts with a stored state, and needs --genesis-hash. If no cluster is\n" +
			"left to join, use `baton recover start --from` instead.\n\n" +
			"With s3:// it imports this chain from a bucket: from block 1 on, or from the newest stored state\n" +
			"on if that leads further or --state is given. It skips a damaged object if another one has the\n" +
			"same blocks. " +
			bucketHelp,
		RunE: func(cmd *cobra.Command, _ []string) error {
			dir, g, err := folder.open()
			if err != nil {
				return err
			}
			genesis, err := p.givenGenesis(g, genesisHash)
			if err != nil {
				return err
			}
			if objectstore.IsURL(in) {
				objects, err := bucket.open(cmd, in, folder.config)
				if err != nil {
					return err
				}
				var damaged []string
				s, err := p.importFrom(cmd.Context(), dir, g, genesis, func(im *archive.Importer) error {
					damaged, err = archive.NewSet(objects, im.Genesis(), bucket.log(cmd)).Import(cmd.Context(), im,
						state)
					return err
				})
				if err != nil {
					return fmt.Errorf("%s: %w", in, err)
				}
				m := newTransferResult(in, &s)
				m.Damaged = damaged
				return printTransfer(cmd, "imported", m, asJSON)
			}
			if state {
				return errors.New("--state is only for s3:// URLs")
			}
			f, err := os.Open(in)
			if err != nil {
				return fmt.Errorf("--in: %w", err)
			}
			defer f.Close() //nolint:errcheck // only read from
			s, err := p.importFrom(cmd.Context(), dir, g, genesis, func(im *archive.Importer) error {
				return im.Read(cmd.Context(), bufio.NewReaderSize(f, 1<<20))
			})
			if err != nil {
				return fmt.Errorf("%s: %w", in, err)
			}
			return printTransfer(cmd, "imported", newTransferResult(in, &s), asJSON)
		},
	}
	folder.add(cmd, p)
	bucket.add(cmd, p)
	cmd.Flags().BoolVar(&state, "state", false, "start with the newest stored state of an object store")
	cmd.Flags().StringVar(&in, "in", "", "file, or s3://BUCKET/PREFIX, to read")
	cobra.CheckErr(cmd.MarkFlagRequired("in"))
	cmd.Flags().StringVar(&genesisHash, "genesis-hash", "",
		"hash of block 0, for a program without the chain's first version")
	addJSON(cmd, &asJSON)
	return cmd
}

// importLimits returns the limits that a node with this config has.
func importLimits(c *config.Config) archive.Limits {
	return archive.Limits{
		CheckpointEvery: c.State.CheckpointBlocks, CheckpointBytes: int64(c.State.CheckpointBytes),
		StateCacheBytes: int64(c.Limits.StateCacheBytes),
	}
}

// importFrom fills a data folder. genesis is the result of givenGenesis. read passes the data to the importer.
func (p *program) importFrom(
	ctx context.Context, dataDir string, g *chain.Genesis, genesis block.Hash,
	read func(*archive.Importer) error,
) (s archive.Summary, err error) {
	executor, err := chain.New(g, p.apps...)
	if err != nil {
		return s, err
	}
	store, err := blockstore.Open(blockstore.Options{Dir: dataDir, Logger: zerolog.Nop()})
	if err != nil {
		return s, err
	}
	defer func() { err = errors.Join(err, store.Close(), restoreOwner(dataDir)) }()
	c := config.DefaultConfig()
	im, err := archive.NewImporter(ctx, store, executor, importLimits(&c))
	if err != nil {
		return s, err
	}
	im.TrustGenesis(genesis)
	if err := read(im); err != nil {
		if im.Height() > 0 {
			return s, fmt.Errorf("%w; %s has blocks up to %d: import a complete file of the same chain, or empty it",
				err, dataDir, im.Height())
		}
		return s, err
	}
	return im.Finish()
}
