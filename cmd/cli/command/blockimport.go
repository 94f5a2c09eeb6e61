package command

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"

	"github.com/rs/zerolog"
	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/cmd/cli/internal/flagset"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/admin"
	"github.com/baton-ha/baton/node/admin/archive"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/settings"
)

func newBlockImportCmd(p *Program) *cobra.Command {
	var (
		directory       dirFlags
		bucket          bucketFlags
		in, genesisHash string
		keys            keysFlag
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
			dir, g, err := directory.open()
			if err != nil {
				return err
			}
			genesis, err := p.givenGenesis(g, genesisHash)
			if err != nil {
				return err
			}
			known, err := keys.read()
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
			s, err := p.importFrom(cmd.Context(), dir, g, genesis, func(im *archive.Importer) (err error) {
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
	keys.add(cmd)
	cmd.Flags().BoolVar(&state, "state", false, "start with the newest stored state of an object store")
	flagset.RequireString(cmd, &in, "in", "file, or s3://BUCKET/PREFIX, to read")
	cmd.Flags().StringVar(&genesisHash, "genesis-hash", "",
		"hash of block 0, for a program without the chain's first version")
	flagset.AddJSON(cmd, &asJSON)
	return cmd
}

// importFrom fills a data directory. genesis is the result of givenGenesis. read passes the data to the importer.
func (p *Program) importFrom(
	ctx context.Context, dataDir string, g *chain.Genesis, genesis block.Hash,
	read func(*archive.Importer) error,
) (s archive.Summary, err error) {
	executor, err := chain.New(g, p.Apps...)
	if err != nil {
		return s, err
	}
	store, err := blockstore.Open(blockstore.Options{Dir: dataDir, Logger: zerolog.Nop()})
	if err != nil {
		return s, err
	}
	defer func() { err = errors.Join(err, store.Close(), restoreOwner(dataDir)) }()
	c := config.DefaultConfig()
	im, err := archive.NewImporter(ctx, store, executor, c.Sections())
	if err != nil {
		return s, err
	}
	im.TrustGenesis(genesis)
	if err := read(im); errors.Is(err, chain.ErrNondeterministic) {
		return s, fmt.Errorf("%w: make one with `block export --state` on a running node", err)
	} else if err != nil {
		if im.Height() > 0 {
			return s, fmt.Errorf("%w; %s has blocks up to %d: import a complete file of the same chain, "+
				"or choose another directory",
				err, dataDir, im.Height())
		}
		return s, err
	}
	return im.Finish()
}

// dirFlags select a data directory and the genesis of its chain.
type dirFlags struct {
	program                  *Program
	dataDir, genesis, config string
}

func (f *dirFlags) add(cmd *cobra.Command, p *Program) {
	f.program = p
	cmd.Flags().StringVar(&f.dataDir, "data-dir", "", "data directory (default: the config's)")
	cmd.Flags().StringVar(&f.genesis, "genesis", "", "genesis.json of the chain (default: the config's)")
	addConfig(cmd, &f.config)
	cmd.MarkFlagsOneRequired("genesis", "config")
}

// open loads the genesis and returns the data directory.
func (f *dirFlags) open() (dir string, g *chain.Genesis, err error) {
	if g, err = f.program.openGenesis(f.genesis, f.config); err != nil {
		return "", nil, err
	}
	if f.dataDir != "" {
		return f.dataDir, g, nil
	}
	if f.config == "" {
		return "", nil, errors.New("no data directory: use --data-dir DIR or --config FILE")
	}
	cfg, err := f.program.Load(f.config)
	if err != nil {
		return "", nil, err
	}
	return cfg.Paths().DataDir, g, nil
}

// warnUnsigned names the durable blocks above the final ones on stderr. A client may have got a receipt for them.
func (p *Program) warnUnsigned(cmd *cobra.Command, final, durable block.Height) {
	if durable > final {
		cmd.PrintErrf("%s: warning: this node also has blocks %d to %d, which it does not know to be final; they may "+
			"be acknowledged, and no export has them: keep the data directory until its cluster has a leader "+
			"again, or give the directory to `%[1]s recover start`\n", p.Program, final+1, durable)
	}
}

// warnUnsignedOf is warnUnsigned for a running node. With a leader such blocks are final a moment later.
func (p *Program) warnUnsignedOf(cmd *cobra.Command, s *api.Status) {
	if s.Leader == "" {
		p.warnUnsigned(cmd, s.Height, s.DurableHeight)
	}
}

// warnUnsignedIn is warnUnsigned for a data directory, which may be in use.
func (p *Program) warnUnsignedIn(cmd *cobra.Command, dir string) error {
	r, err := openStopped(cmd.Context(), dir)
	if errors.Is(err, blockstore.ErrInUse) {
		s, err := runningStatus(cmd.Context(), dir)
		if errors.Is(err, admin.ErrNoNode) {
			return fmt.Errorf("%s is in use by a node that starts or stands by: stop it first", dir)
		}
		p.warnUnsignedOf(cmd, &s)
		return err
	}
	if err != nil {
		return err
	}
	if err := r.Unusable(); err != nil {
		cmd.PrintErrf("%s: warning: the newest blocks may be missing: %s\n", p.Program, oneLine(err))
	}
	_, durable, _ := r.Position()
	p.warnUnsigned(cmd, r.Signed(), durable)
	return r.Close()
}

// runningStatus asks the node that uses a data directory for its status.
func runningStatus(ctx context.Context, dir string) (s api.Status, err error) {
	const name = "the running node"
	err = askAdmin(ctx, name, dir, http.MethodGet, "/status", http.NoBody, into(name, &s))
	return s, err
}
