package command

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/cmd/cli/internal/flagset"
	"github.com/baton-ha/baton/cmd/cli/internal/output"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/client"
)

func newBlockShowCmd(p *Program) *cobra.Command {
	var (
		flags   APIFlags
		genesis string
		hash    string
		asJSON  bool
	)
	cmd := &cobra.Command{
		Use: "show HEIGHT|latest [--config FILE | --api URL]", Short: "Show a final block", Args: cobra.ExactArgs(1),
		Long: "show prints a block and verifies its hash. With --config or --genesis it also verifies the\n" +
			"signature by the processor key of its height, and that the block is of that file's chain.",
		Example: "  baton block show latest --api http://127.0.0.1:7002",
		RunE: func(cmd *cobra.Command, args []string) error {
			height, err := parseHeight(args[0])
			if err != nil {
				return err
			}
			trust, err := p.openTrust(genesis, flags.config, hash)
			if err != nil {
				return err
			}
			if trust.signers != nil {
				flags.signers = *trust.signers
			}
			ctx, c, done, err := flags.Open(cmd.Context())
			if err != nil {
				return err
			}
			defer done()
			b, err := fetchBlock(ctx, c, height)
			if height == nil && err == nil || client.IsCode(err, api.CodeNotFound) {
				if s, err := c.Status(ctx); err == nil {
					p.warnUnsignedOf(cmd, &s)
				}
			}
			if err != nil {
				return err
			}
			if err := trust.checkBlock(ctx, c, b); err != nil {
				return err
			}
			return output.Result(cmd, asJSON, b, "%s%s", blockText(b, trust.signers != nil && b.Height > 0),
				trust.unboundNote(b.ChainGenesis()))
		},
	}
	flags.Add(cmd, p, true, 10*time.Second)
	cmd.Flags().StringVar(&genesis, "genesis", "", "genesis.json with the processor key for the signature")
	addGenesisHash(cmd, &hash)
	flagset.AddJSON(cmd, &asJSON)
	return cmd
}

// parseHeight parses a height. It returns nil for latest.
func parseHeight(text string) (*block.Height, error) {
	if text == "latest" {
		return nil, nil
	}
	n, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		return nil, fmt.Errorf("%q is no height: want a whole number or latest", text)
	}
	return new(block.Height(n)), nil
}

func fetchBlock(ctx context.Context, c *client.Client, height *block.Height) (*client.Block, error) {
	if height == nil {
		return c.LatestBlock(ctx)
	}
	b, err := c.Block(ctx, *height)
	if client.IsCode(err, api.CodeNotFound) {
		return nil, fmt.Errorf("no final block of height %d yet: %w", *height, err)
	}
	if err == nil && b.Height != *height {
		return nil, fmt.Errorf("the node sent block %[2]d instead of block %[1]d", *height, b.Height)
	}
	return b, err
}

// checkBlock verifies b's hash, and its signature and chain as far as they are known. Genesis has no signature.
func (t trust) checkBlock(ctx context.Context, c *client.Client, b *client.Block) error {
	if _, err := b.Recompute(); err != nil {
		return err
	}
	if t.signers != nil && b.Height > 0 {
		if err := c.VerifyBlock(ctx, b); err != nil {
			return err
		}
	}
	return t.checkChain(b.ChainID, b.ChainGenesis())
}

func blockText(b *client.Block, verified bool) string {
	note := ""
	if verified {
		note = " (verified)"
	}
	var text strings.Builder
	fmt.Fprintf(&text, "height      %d\nhash        %s\nparent      %s\ntime        %s\nchain       %s, version %s\n"+
		"state root  %s\nproposer    %s, term %d\nsigner      %s\nsignature   %s%s\n",
		b.Height, b.Hash, b.ParentHash, time.UnixMilli(b.Time).UTC().Format("2006-01-02T15:04:05.000Z"),
		b.ChainID, b.ChainVersion, b.StateRoot, b.Proposer, b.Term, b.Signer, b.Signature, note)
	for i, tx := range b.Transactions {
		// A line break in a payload is white space, and could imitate a further line.
		fmt.Fprintf(&text, "tx %-8d %s %s\n", i, tx.Hash, strings.ReplaceAll(tx.Payload, "\n", " "))
	}
	return text.String()
}

// verifyResult is the JSON output of `block verify`.
type verifyResult struct {
	OK           bool         `json:"ok"`
	Height       block.Height `json:"height"`
	Hash         block.Hash   `json:"hash"`
	Committed    block.Height `json:"committed"`
	Signed       uint64       `json:"signed"`
	Unsigned     uint64       `json:"unsigned"`
	Transactions uint64       `json:"transactions"`
	StateHeight  block.Height `json:"state_height"`
	StateEntries uint64       `json:"state_entries"`
	Executed     bool         `json:"executed,omitempty"`
	Problems     []string     `json:"problems"`
}

func newBlockVerifyCmd(p *Program) *cobra.Command {
	var (
		directory       dirFlags
		keys            keysFlag
		asJSON, execute bool
	)
	cmd := &cobra.Command{
		Use:   "verify [--data-dir DIR --genesis FILE]",
		Short: "Verify the data directory of a stopped node",
		Long: "verify reads a whole data directory without changing it. It checks hashes, transactions and links\n" +
			"of all blocks, signatures by the key of each height, certificates, indexes, the\n" +
			"promised position and all nodes of the stored states. With --execute it also executes all\n" +
			"committed blocks again in memory, with this program's application. If the first blocks are\n" +
			"pruned, it starts at the oldest stored state. The node must be stopped.",
		Args:    cobra.NoArgs,
		Example: "  baton block verify --config /etc/baton/config.json --execute",
		RunE: func(cmd *cobra.Command, _ []string) error {
			dataDir, g, err := directory.open()
			if err != nil {
				return err
			}
			hash, err := p.genesisHash(g)
			if err != nil && !errors.Is(err, chain.ErrNoCode) { // without the code the hash of block 0 is not known
				return err
			}
			signers, err := signersIn(dataDir, g, keys)
			if err != nil {
				return err
			}
			report, err := blockstore.VerifyDir(nil, dataDir, &signers, hash)
			switch {
			case errors.Is(err, blockstore.ErrInUse):
				return fmt.Errorf("%w; stop the node first", err)
			case err != nil:
				return err
			}
			if execute && report.OK() {
				err := p.executeDir(cmd.Context(), dataDir, g)
				if errors.Is(err, chain.ErrNoCode) {
					return err // this program is too old, and the directory may be good
				}
				if err != nil {
					report.Problems = append(report.Problems, err)
				}
			}
			if report.OK() {
				p.warnUnsigned(cmd, report.Final, report.Tip)
			}
			return printReport(cmd, dataDir, &report, asJSON, execute)
		},
	}
	directory.add(cmd, p)
	keys.add(cmd)
	cmd.Flags().BoolVar(&execute, "execute", false, "also execute all blocks again")
	flagset.AddJSON(cmd, &asJSON)
	return cmd
}

// signersIn returns the processor keys of a data directory and of --keys. VerifyDir reports why a directory is
// unreadable.
func signersIn(dataDir string, g *chain.Genesis, keys keysFlag) (block.Signers, error) {
	r, err := blockstore.OpenReader(nil, dataDir)
	if err != nil {
		return g.Signers(), nil
	}
	defer r.Close() //nolint:errcheck // only read from
	zero, err := r.Block(0)
	if err != nil {
		return dirSigners(r, g), nil
	}
	return keys.merge(dirSigners(r, g), zero.Hash())
}

// executeDir executes the committed blocks of a directory again and compares the state roots.
func (p *Program) executeDir(ctx context.Context, dataDir string, g *chain.Genesis) (err error) {
	r, err := blockstore.OpenReader(nil, dataDir)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.Close()) }()
	executor, err := p.executor(g)
	if err != nil {
		return err
	}
	_, st, err := executor.Genesis(nil)
	if err != nil {
		return err
	}
	if r.Base() > 1 {
		cps, err := r.Checkpoints()
		if err != nil {
			return err
		}
		if len(cps) == 0 || cps[0].Height < r.Base() {
			return fmt.Errorf("execute: no state is stored at or above block %d, the first stored block", r.Base())
		}
		cp := cps[0]
		b, err := r.Block(cp.Height)
		if err != nil {
			return err
		}
		if st, err = chain.LoadState(r, cp.Root, cp.RootNode, cp.Height, cp.Hash, b.Header.TimeMs); err != nil {
			return err
		}
	}
	for h := st.Height() + 1; h <= r.Committed().Height; h++ {
		if err := ctx.Err(); err != nil {
			return err
		}
		b, err := r.Block(h)
		if err != nil {
			return err
		}
		next, err := executor.Apply(st, b)
		if chain.IsRefusal(err) {
			stored, _ := r.Result(h) // without it the diagnosis has less detail
			return executor.Diagnose(st, b, stored)
		}
		if err != nil {
			return fmt.Errorf("execute: %w", err)
		}
		st = next
	}
	return nil
}

// printReport prints the result and returns an error if the directory is damaged.
func printReport(cmd *cobra.Command, dir string, r *blockstore.Report, asJSON, executed bool) error {
	v := verifyResult{
		Executed: executed && r.OK(),
		OK:       r.OK(), Height: r.Tip, Hash: r.TipHash, Committed: r.Committed, Signed: r.Signed,
		Unsigned:     r.Unsigned,
		Transactions: r.Transactions, StateEntries: r.StateEntries, Problems: []string{},
	}
	if r.Checkpoint != nil {
		v.StateHeight = r.Checkpoint.Height
	}
	for _, p := range r.Problems {
		v.Problems = append(v.Problems, oneLine(p))
	}
	if r.OK() {
		return output.Result(cmd, asJSON, v,
			"%s is good: %d blocks up to %s, %d of them committed, %d signed, %d transactions\n",
			dir, r.Tip, r.TipHash, r.Committed, r.Signed, r.Transactions)
	}
	if err := output.Result(cmd, asJSON, v, ""); err != nil {
		return err
	}
	if errors.Is(r.Problems[0], chain.ErrNondeterministic) {
		return fmt.Errorf("%w; %s is intact, and its node starts without executing this block: keep it, and fix the "+
			"application in a new version (APPLICATION-FAULTS.md)", r.Problems[0], dir)
	}
	more := ""
	if n := len(r.Problems) - 1; n > 0 {
		more = fmt.Sprintf(" (and %d more; --json lists them)", n)
	}
	hint := repairHint
	if slices.ContainsFunc(r.Problems, func(err error) bool {
		damage, ok := errors.AsType[*blockstore.CorruptionError](err)
		return ok && damage.Op == blockstore.OpCheckFiles
	}) {
		hint = "no repair removes a damaged table file: " + blockstore.ReinitHint
	}
	return fmt.Errorf("%s is damaged: %w%s; %s", dir, r.Problems[0], more, hint)
}

// repairHint returns the advice for a damaged directory.
const repairHint = "start the node: it fetches the damaged data from other nodes, " +
	"or logs why it cannot; if it does not start, " + blockstore.ReinitHint
