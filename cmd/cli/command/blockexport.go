package command

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/rs/zerolog"
	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/cmd/cli/internal/flagset"
	"github.com/baton-ha/baton/cmd/cli/internal/output"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/admin"
	"github.com/baton-ha/baton/node/admin/archive"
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
			dir, g, err := directory.open()
			if err != nil {
				return err
			}
			if err := p.warnUnsignedIn(cmd, dir); err != nil {
				return err
			}
			var s archive.Summary
			if settings.IsBucketURL(out) {
				objects, err := bucket.open(cmd, out, directory.config)
				if err != nil {
					return err
				}
				if s, err = p.exportSet(cmd.Context(), objects, bucket.log(cmd), dir, g, r); err != nil {
					return fmt.Errorf("%s: %w", out, err)
				}
			} else if s, err = p.exportTo(cmd.Context(), out, dir, g, r); err != nil {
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

// exportTo writes to a temporary file and renames it when it is complete and synced.
func (p *Program) exportTo(ctx context.Context, out, dataDir string, g *chain.Genesis,
	r archive.Range,
) (s archive.Summary, err error) {
	if out, err = regularTarget(out); err != nil {
		return s, fmt.Errorf("--out: %w", err)
	}
	f, err := os.CreateTemp(filepath.Dir(out), filepath.Base(out)+".*.part")
	if err != nil {
		return s, fmt.Errorf("--out: %w", err)
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, os.Remove(f.Name()))
		}
	}()
	s, err = p.export(ctx, f, dataDir, g, r)
	if err == nil {
		err = checkReplaceable(out, f)
	}
	if err == nil {
		err = f.Sync()
	}
	if err = errors.Join(err, f.Close()); err != nil {
		return s, err
	}
	return s, os.Rename(f.Name(), out)
}

// regularTarget returns the file that a rename has to replace, so that neither a link nor a device is replaced.
func regularTarget(path string) (string, error) {
	if _, err := os.Lstat(path); errors.Is(err, os.ErrNotExist) {
		return path, nil
	}
	info, err := os.Stat(path)
	if err != nil {
		return "", err
	}
	if !info.Mode().IsRegular() {
		return "", fmt.Errorf("%s is not a regular file", path)
	}
	return filepath.EvalSymlinks(path)
}

// checkReplaceable returns an error if the file out has anything that the new archive lacks.
func checkReplaceable(out string, newer io.ReaderAt) error {
	if info, err := os.Stat(out); errors.Is(err, os.ErrNotExist) || err == nil && info.Size() == 0 {
		return nil
	}
	older, err := os.Open(out)
	if err != nil {
		return fmt.Errorf("--out: %w", err)
	}
	defer older.Close() //nolint:errcheck // only read from
	if err := archive.Continues(io.NewSectionReader(newer, 0, math.MaxInt64), older); err != nil {
		return fmt.Errorf("%s is not replaced: %w; keep it, and give --out another name", out, err)
	}
	return nil
}

// checkStopped returns blockstore.ErrInUse if a node serves the admin socket of a data directory. The lock does not
// show that node if its file was deleted.
func checkStopped(ctx context.Context, dataDir string) error {
	if conn, err := admin.Dial(ctx, dataDir); err == nil {
		return errors.Join(blockstore.ErrInUse, conn.Close())
	}
	return nil
}

// openStopped is blockstore.OpenReader after checkStopped.
func openStopped(ctx context.Context, dataDir string) (*blockstore.Reader, error) {
	if err := checkStopped(ctx, dataDir); err != nil {
		return nil, err
	}
	return blockstore.OpenReader(nil, dataDir)
}

// export writes an archive of a data directory. If the directory is in use, the running node writes the archive.
func (p *Program) export(ctx context.Context, f *os.File, dataDir string, g *chain.Genesis,
	r archive.Range,
) (s archive.Summary, err error) {
	reader, err := openStopped(ctx, dataDir)
	if errors.Is(err, blockstore.ErrInUse) {
		return exportRunning(ctx, f, dataDir, r)
	}
	if err != nil {
		return s, err
	}
	defer func() { err = errors.Join(err, reader.Close()) }()
	if _, err := p.storedGenesis(reader, g); err != nil {
		return s, fmt.Errorf("%s: %w", dataDir, err)
	}
	buf := bufio.NewWriterSize(f, 1<<20)
	if s, err = archive.Export(ctx, buf, reader, dirSigners(reader, g), r); err != nil {
		return s, err
	}
	return s, buf.Flush()
}

// dirSigners returns the processor keys of a data directory. Damage that hides one shows when its blocks are verified.
func dirSigners(r *blockstore.Reader, g *chain.Genesis) block.Signers {
	signers, _ := archive.StoredSigners(r, g.Signers(), r.Committed().Height)
	return signers
}

// runningGenesis asks the node that uses a data directory for the hash of block 0.
func runningGenesis(ctx context.Context, dataDir string) (block.Hash, error) {
	status, err := runningStatus(ctx, dataDir)
	if err == nil && status.Genesis.IsZero() {
		err = errors.New("the running node has an older program: restart it")
	}
	return status.Genesis, err
}

// exportRunning requests an archive from a running node. It reads the archive like an import, to detect that it is
// incomplete.
func exportRunning(ctx context.Context, f *os.File, dataDir string, r archive.Range) (archive.Summary, error) {
	body, err := admin.Export(ctx, dataDir, uint64(r.From), uint64(r.To), r.State)
	if err != nil {
		return archive.Summary{}, err
	}
	defer body.Close() //nolint:errcheck // only read from
	a, err := archive.NewReader(bufio.NewReaderSize(io.TeeReader(body, f), 1<<20))
	if err != nil {
		return archive.Summary{}, err
	}
	defer a.Close()
	s := archive.Summary{Header: a.Header()}
	for {
		e, err := a.Next()
		switch {
		case errors.Is(err, io.EOF):
			s.Bytes, err = f.Seek(0, io.SeekCurrent)
			return s, err
		case err != nil:
			return s, fmt.Errorf("the node stopped sending (see its log): %w", err)
		case e.Block == nil:
			s.Nodes++
		default:
			s.Blocks++
			s.Transactions += uint64(len(e.Block.Txs))
		}
	}
}

// exportSet adds the missing blocks of a data directory to an object store. If the directory is in use, it gets them
// from the running node.
func (p *Program) exportSet(
	ctx context.Context, objects archive.Objects, log zerolog.Logger, dataDir string, g *chain.Genesis, r archive.Range,
) (s archive.Summary, err error) {
	signers, open := g.Signers(), openRunning(dataDir)
	var hash block.Hash
	reader, err := openStopped(ctx, dataDir)
	switch {
	case errors.Is(err, blockstore.ErrInUse):
		if hash, err = p.genesisHash(g); errors.Is(err, chain.ErrNoCode) {
			hash, err = runningGenesis(ctx, dataDir)
		}
		var keys api.Keys
		if err == nil {
			err = askAdmin(ctx, "the node", dataDir, http.MethodGet, "/keys", nil, into("the node", &keys))
		}
		if err == nil {
			signers, err = signers.Merge(hash, keys.Rotations())
		}
	case err != nil:
		return s, err
	default:
		defer func() { err = errors.Join(err, reader.Close()) }()
		hash, err = p.storedGenesis(reader, g)
		signers = dirSigners(reader, g)
		open = archive.Pipe(reader, signers)
	}
	if err != nil {
		return s, fmt.Errorf("%s: %w", dataDir, err)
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
		return nil, missingModule(url, "s3")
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

// transferResult is the JSON output of `block export` and `block import`.
type transferResult struct {
	File         string       `json:"file"`
	ChainID      string       `json:"chain_id"`
	From         block.Height `json:"from"`
	To           block.Height `json:"to"`
	Blocks       uint64       `json:"blocks"`
	Transactions uint64       `json:"transactions"`
	StateNodes   uint64       `json:"state_nodes"`
	Bytes        int64        `json:"bytes,omitempty"`
	Damaged      []string     `json:"damaged,omitempty"`
}

// printTransfer prints what an export or an import has done. damaged are the objects that an import has skipped.
func printTransfer(cmd *cobra.Command, what, file string, s *archive.Summary, damaged []string, asJSON bool) error {
	result := transferResult{
		File: file, ChainID: s.ChainID, From: s.From, To: s.To, Blocks: s.Blocks, Transactions: s.Transactions,
		StateNodes: s.Nodes, Bytes: s.Bytes, Damaged: damaged,
	}
	if s.Blocks == 0 && settings.IsBucketURL(file) {
		return output.Result(cmd, asJSON, result, "%s: nothing new\n", file)
	}
	state := ""
	if s.Nodes > 0 {
		state = fmt.Sprintf(", the state of block %d", s.From)
	}
	if len(damaged) > 0 {
		state += ", without damaged objects: " + strings.Join(damaged, ", ")
	}
	return output.Result(cmd, asJSON, result, "%s: %s blocks %d to %d of %s, %d transactions%s\n", file, what, s.From,
		s.To, s.ChainID, s.Transactions, state)
}
