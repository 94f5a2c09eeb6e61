package datacmd

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/cli/cmdutil"
	"github.com/baton-ha/baton/node/cli/internal/datadir"
	"github.com/baton-ha/baton/node/cli/terminal/output"
	"github.com/baton-ha/baton/node/internal/archive"
)

// dirFlags select a data directory and the genesis file of its chain.
type dirFlags struct {
	program                  *cmdutil.Program
	dataDir, genesis, config string
}

func (f *dirFlags) add(cmd *cobra.Command, p *cmdutil.Program) {
	f.program = p
	cmd.Flags().StringVar(&f.dataDir, "data-dir", "", "data directory (default: from the config file)")
	cmd.Flags().StringVar(&f.genesis, "genesis", "", "genesis.json of the chain (default: from the config file)")
	cmdutil.AddConfigFlag(cmd, &f.config)
	cmd.MarkFlagsOneRequired("genesis", "config")
}

// open loads the genesis and returns the data directory.
func (f *dirFlags) open() (dir datadir.Dir, err error) {
	dir = datadir.Dir{Binary: &f.program.Binary, Path: f.dataDir}
	if dir.Genesis, err = f.program.OpenGenesis(f.genesis, f.config); err != nil {
		return dir, err
	}
	if dir.Path != "" {
		return dir, nil
	}
	if f.config == "" {
		return dir, errors.New("no data directory: use --data-dir DIR or --config FILE")
	}
	cfg, err := f.program.Load(f.config)
	if err != nil {
		return dir, err
	}
	dir.Path = cfg.Paths().DataDir
	return dir, nil
}

// warnNonFinalBlocks warns on stderr if the node has blocks that are not known to be final, and so are left out of
// exports, or if its latest blocks may be missing.
func warnNonFinalBlocks(p *cmdutil.Program, cmd *cobra.Command, t datadir.Tail) {
	if t.Unusable != nil {
		output.Remark(cmd, "%s: warning: the latest blocks may be missing: %s\n", p.Program,
			cmdutil.OneLine(t.Unusable))
	}
	if t.Durable > t.Final {
		output.Remark(cmd, "%s: warning: blocks %d to %d are stored, but not known to be final; clients may have "+
			"receipts for them, so keep the data directory for a restart or `%[1]s recover start`\n",
			p.Program, t.Final+1, t.Durable)
	}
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
}

// printTransfer prints the summary of an export or import. what is "exported" or "imported".
func printTransfer(cmd *cobra.Command, what, file string, s *archive.Summary, asJSON bool) error {
	result := transferResult{
		File: file, ChainID: s.ChainID, From: s.From, To: s.To, Blocks: s.Blocks, Transactions: s.Transactions,
		StateNodes: s.Nodes, Bytes: s.Bytes,
	}
	state := ""
	if s.Nodes > 0 {
		state = fmt.Sprintf(", the state of block %d", s.From)
	}
	return output.Result(cmd, asJSON, result, "%s: %s blocks %d to %d of %s, %s%s\n", file, what, s.From,
		s.To, s.ChainID, output.Count(s.Transactions, "transaction", "transactions"), state)
}
