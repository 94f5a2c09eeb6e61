package command

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"time"

	"github.com/rs/zerolog"
	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/cmd/cli/internal/flagset"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/admin"
	"github.com/baton-ha/baton/node/admin/archive"
	"github.com/baton-ha/baton/node/admin/datadir"
	"github.com/baton-ha/baton/node/admin/operator"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/settings"
	"github.com/baton-ha/baton/raftify/wait"
)

func newBlockExportCmd(p *Program) *cobra.Command {
	var (
		directory dirFlags
		bucket    bucketFlags
		out       string
		r         archive.Range
		asJSON    bool
	)
	cmd := &cobra.Command{
		Use: "export --out FILE|s3://BUCKET/PREFIX [--data-dir DIR --genesis FILE]", Args: cobra.NoArgs,
		Short: "Export the chain to a file or an object store",
		Long: "export writes the final blocks with their signatures to a file for `baton block import`. The\n" +
			"node may run: the command then uses its admin socket. With --state the file starts at a stored\n" +
			"state, by default the newest one, and does not need the earlier blocks. export verifies all\n" +
			"data. It names on stderr the blocks that are on the disk and not known to be final. It\n" +
			"replaces a file only if the new one has all its blocks.\n\n" +
			"With s3:// it adds the missing blocks to a bucket, as objects that are each such a file. Several\n" +
			"nodes may export to the same bucket. With --from it stores existing blocks again. " +
			bucketHelp,
		Example: "  baton block export --config /etc/baton/config.json --out chain.export",
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := spareKeyFile(out); err != nil {
				return fmt.Errorf("--out: %w", err)
			}
			dir, err := directory.open()
			if err != nil {
				return err
			}
			tail, err := dir.Tail(cmd.Context())
			if err != nil {
				return err
			}
			p.warnOfTail(cmd, tail)
			var s archive.Summary
			if settings.IsBucketURL(out) {
				objects, err := bucket.open(cmd, out, directory.config)
				if err != nil {
					return err
				}
				if s, err = exportSet(cmd.Context(), objects, bucket.log(cmd), dir, r); err != nil {
					return fmt.Errorf("%s: %w", out, err)
				}
			} else if s, err = dir.ExportFile(cmd.Context(), out, r); err != nil {
				return err
			}
			return printTransfer(cmd, "exported", out, &s, nil, asJSON)
		},
	}
	directory.add(cmd, p)
	bucket.add(cmd, p)
	flagset.RequireString(cmd, &out, "out", "file to write, or s3://BUCKET/PREFIX")
	cmd.Flags().Uint64Var((*uint64)(&r.From), "from", 0,
		"first height (default: the first stored block; with --state the newest stored state)")
	cmd.Flags().Uint64Var((*uint64)(&r.To), "to", 0, "last height (default: the newest final block)")
	cmd.Flags().BoolVar(&r.State, "state", false, "start with a stored state")
	flagset.AddJSON(cmd, &asJSON)
	return cmd
}

// runningGenesis asks the node that uses a data directory for the hash of block 0.
func runningGenesis(ctx context.Context, dataDir string) (block.Hash, error) {
	status, err := admin.Status(ctx, dataDir)
	if err == nil && status.Genesis.IsZero() {
		err = errors.New("the running node has an older program: restart it")
	}
	return status.Genesis, err
}

// exportSet adds the missing blocks of a data directory to an object store. If the directory is in use, it gets them
// from the running node.
func exportSet(
	ctx context.Context, objects archive.Objects, log zerolog.Logger, dir datadir.Dir, r archive.Range,
) (s archive.Summary, err error) {
	signers, open := dir.Genesis.Signers(), openRunning(dir.Path)
	var hash block.Hash
	reader, err := dir.OpenStopped(ctx)
	switch {
	case errors.Is(err, blockstore.ErrInUse):
		if hash, err = dir.Binary.GenesisHash(dir.Genesis); errors.Is(err, chain.ErrNoCode) {
			hash, err = runningGenesis(ctx, dir.Path)
		}
		var keys api.Keys
		if err == nil {
			err = admin.Call(ctx, "the node", dir.Path, http.MethodGet, "/keys", nil, &keys)
		}
		if err == nil {
			signers, err = signers.Merge(hash, keys.Rotations())
		}
	case err != nil:
		return s, err
	default:
		defer func() { err = errors.Join(err, reader.Close()) }()
		hash, err = dir.StoredGenesis(reader)
		signers = dir.Signers(reader)
		open = archive.Pipe(reader, signers)
	}
	if err != nil {
		return s, fmt.Errorf("%s: %w", dir.Path, err)
	}
	return archive.NewSet(objects, hash, log).Export(ctx, open, signers, r)
}

// exportWait is how long an export waits for another export of the same node.
const exportWait = 10 * time.Second

// openRunning returns a function that requests archives from the running node of a data directory.
func openRunning(dataDir string) archive.Open {
	return func(ctx context.Context, r archive.Range) (io.ReadCloser, error) {
		const step = 100 * time.Millisecond
		for left := exportWait; ; left -= step {
			body, err := admin.Export(ctx, dataDir, uint64(r.From), uint64(r.To), r.State)
			switch answer, refused := errors.AsType[*api.Error](err); {
			case !refused:
				return body, err
			case answer.Code == api.CodeNotFound:
				return nil, fmt.Errorf("%w: %w", archive.ErrNothing, err)
			case answer.Code == api.CodeGone:
				return nil, fmt.Errorf("%w: %w", blockstore.ErrPruned, err)
			case answer.Code != api.CodeOverloaded || left <= 0:
				return nil, err
			case !wait.Sleep(ctx, step):
				return nil, ctx.Err()
			}
		}
	}
}

const bucketHelp = "The config's object_store\n" +
	"section or the standard AWS environment variables configure the store and the credentials\n" +
	"(AWS_ENDPOINT_URL_S3, AWS_REGION, AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_PROFILE ...)."

// bucketFlags select the object store of an s3:// URL.
type bucketFlags struct {
	program          *Program
	endpoint, region string
	verbose          bool
}

func (f *bucketFlags) add(cmd *cobra.Command, p *Program) {
	f.program = p
	cmd.Flags().StringVar(&f.endpoint, "endpoint", "",
		"URL of the object store, such as https://s3.example.com:9000 (default: the config's)")
	cmd.Flags().StringVar(&f.region, "region", "", "region of the bucket (default: the config's)")
	cmd.Flags().BoolVar(&f.verbose, "verbose", false, "log stored and imported objects and failed requests to stderr")
}

func (f *bucketFlags) log(cmd *cobra.Command) zerolog.Logger {
	if !f.verbose {
		return zerolog.Nop()
	}
	return newLogger(cmd.ErrOrStderr(), config.Log{Level: "info", Format: "console"})
}

// open opens the bucket of a URL.
func (f *bucketFlags) open(cmd *cobra.Command, url, configFile string) (archive.Objects, error) {
	stores := modulesWith[ObjectStore](f.program)
	if len(stores) == 0 {
		return nil, operator.MissingModule(url, "s3")
	}
	var cfg *config.Config
	if configFile != "" {
		var err error
		if cfg, err = f.program.Load(configFile); err != nil {
			return nil, err
		}
	}
	o, err := config.ObjectStoreOptions(cfg, os.Getenv)
	if err != nil {
		return nil, err
	}
	o.Endpoint = cmp.Or(f.endpoint, o.Endpoint)
	o.Region = cmp.Or(f.region, o.Region)
	b, err := stores[0].OpenBucket(url, o, f.log(cmd))
	if err != nil {
		return nil, fmt.Errorf("object store: %w", err)
	}
	return b, nil
}
