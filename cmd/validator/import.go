package main

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/cmd/validator/internal/signstate"
	"github.com/baton-ha/baton/config/shellquote"
	"github.com/baton-ha/baton/node/cli/terminal/output"
	"github.com/baton-ha/baton/raftify/pkg/duration"
)

// importer implements the import command and holds its flags.
type importer struct {
	chainID   string
	files     []string
	fromChain bool
	genesis   string
	rpc       []string
	wait      time.Duration
	halted    bool
	force     bool
}

func importCommand() *cobra.Command {
	var i importer
	cmd := &cobra.Command{
		Use:   "import (--state FILE | --from-chain --rpc URL | --genesis FILE)",
		Short: "Start signing for a chain, taking over from its previous signer",
		Long: "First stop the previous signer, and make sure that it cannot start again. Then import its state\n" +
			"file on one of the machines. The file contains the last signed height/round/step (HRS), and the\n" +
			"cluster will sign only above it. CometBFT, horcrux and tmkms files are accepted unmodified.\n\n" +
			"The command watches the chain for about four blocks. It fails if the file is older than the\n" +
			"validator's last vote, if the file is ahead of the chain, or if those blocks show that another\n" +
			"signer is still voting. The cluster never signs at a height that already had a block during the\n" +
			"import. If you imported a height that the chain has not reached, import again to correct it.\n\n" +
			"For a new chain, import the genesis file, preferably before the chain starts. Also use import to\n" +
			"resume signing after the cluster has stopped because another signer used the key.",
		Args: cobra.NoArgs,
		RunE: withConfig(i.run),
	}
	f := cmd.Flags()
	f.StringVar(&i.chainID, "chain-id", "", "ID of the chain to import (required if several chains are configured)")
	f.StringArrayVar(&i.files, "state", nil, "state file of the previous signer; if repeated, the latest state is used")
	f.BoolVar(&i.fromChain, "from-chain", false, "determine the last signed height/round/step from the chain instead "+
		"of a state file; requires --rpc")
	f.StringVar(&i.genesis, "genesis", "", "genesis file of a new chain")
	f.StringArrayVar(&i.rpc, "rpc", nil, "RPC URL of a trusted node, used instead of the first rpc in the config; "+
		"may be repeated")
	f.Var(duration.Flag(&i.wait, time.Minute), "wait", "how long to wait for new blocks")
	f.BoolVar(&i.halted, "halted", false, "import even though the whole chain is stalled, once --wait has passed and "+
		"there has been no block for 30s")
	f.BoolVar(&i.force, "force", false, "trust a state file if the config has no usable rpc, or a genesis file whose "+
		"genesis_time has passed; has no effect with --rpc")
	cmd.MarkFlagsOneRequired("state", "from-chain", "genesis")
	cmd.MarkFlagsMutuallyExclusive("state", "from-chain", "genesis")
	cmd.MarkFlagsMutuallyExclusive("force", "from-chain")
	return cmd
}

func (i *importer) run(cmd *cobra.Command, cfg *config) error {
	ctx := cmd.Context()
	chain, genesis, err := i.selectChain(cfg)
	if err != nil {
		return err
	}
	in := signstate.Import{Chain: chain.ID, Key: keyID(chain.key), Genesis: genesis, Time: time.Now().UnixNano()}
	if in.File, err = i.readLatestHRS(cmd, chain); err != nil {
		return err
	}
	before, err := callRegister(ctx, cfg, nil)
	if err != nil {
		return err
	}
	var running bool
	if in.RequestedHeight, running = before.Requested[chain.ID]; !running {
		return fmt.Errorf("the running signer is not configured for chain %q: restart the signer to load the current "+
			"config", chain.ID)
	}
	if in.Observation, err = i.watchVotes(cmd, chain, in); err != nil {
		return err
	}
	now, err := callRegister(ctx, cfg, nil)
	if err != nil {
		return err
	}
	request, err := in.Request(before.State, now.State)
	if err != nil {
		return err
	}
	old, _ := signstate.Find(now.State, chain.ID)
	if request == nil {
		return printLine(cmd, "nothing was changed: the cluster is already signing for %s, above height/round/step %v",
			chain.ID, old.LatestHRS())
	}
	after, err := callRegister(ctx, cfg, request)
	if err != nil {
		return err
	}
	got, _ := signstate.Find(after.State, chain.ID)
	note := ""
	if got.LatestHRS().Compare(old.LatestHRS()) < 0 {
		note = fmt.Sprintf("; this replaces %v, which the chain has not reached", old.LatestHRS())
	}
	err = printLine(cmd, "now signing for %s, above height/round/step %v%s", chain.ID, got.LatestHRS(), note)
	if in.RequestedHeight > 0 && (in.Observation == nil || in.Observation.Fresh == 0) {
		output.Remark(cmd,
			"A node does not retry a refused request, so restart it if the chain is waiting for this validator.\n")
	}
	return err
}

// selectChain returns the config of the chain to import. With --genesis, it also returns the chain's initial height and
// genesis time.
func (i *importer) selectChain(cfg *config) (chainConfig, *signstate.Genesis, error) {
	if i.genesis == "" {
		chain, err := cfg.selectChain(i.chainID)
		return chain, nil, err
	}
	id, genesis, err := readGenesis(i.genesis)
	if err != nil {
		return chainConfig{}, nil, err
	}
	if cmp.Or(i.chainID, id) != id {
		return chainConfig{}, nil, fmt.Errorf("%s is the genesis file of chain %q, not %q", i.genesis, id, i.chainID)
	}
	chain, err := cfg.selectChain(id)
	return chain, genesis, err
}

// readLatestHRS returns the latest height/round/step in the --state files, or nil if the import uses --from-chain or
// --genesis.
func (i *importer) readLatestHRS(cmd *cobra.Command, chain chainConfig) (*signstate.HRS, error) {
	if i.fromChain || i.genesis != "" {
		return nil, nil
	}
	if len(i.files) == 0 {
		return nil, errors.New("specify a state file with --state, or use --from-chain")
	}
	var latest signstate.HRS
	for _, path := range i.files {
		last, origin, err := readState(path, chain)
		if err != nil {
			return nil, err
		}
		output.Remark(cmd, "%s is %s; last signed height/round/step: %v\n", path, origin, last)
		latest = signstate.MaxHRS(latest, last)
	}
	return &latest, nil
}

// watchVotes observes the chain for votes by the validator and returns what it saw. It returns nil if the chain has not
// started yet, or if no RPC endpoint is available and --force permits importing without one. If the operator
// passed --rpc, it is always an error if none of those endpoints is available.
func (i *importer) watchVotes(
	cmd *cobra.Command, chain chainConfig, in signstate.Import,
) (*signstate.Observation, error) {
	reader, err := newChainReader(chain, i.rpc)
	if err != nil {
		return nil, err
	}
	if g := in.Genesis; g != nil {
		switch started, err := reader.hasStarted(cmd.Context(), g); {
		case errors.Is(err, errNoRPC) && len(i.rpc) > 0:
			return nil, fmt.Errorf("%w: specify a running node with --rpc", err)
		case errors.Is(err, errNoRPC) && (i.force || g.Time > in.Time):
			return nil, nil
		case errors.Is(err, errNoRPC):
			return nil, fmt.Errorf("%w, and the chain's genesis_time has passed: specify a node with --rpc (--force "+
				"is safe only if the key has never signed on this chain)", err)
		case err == nil && !started && g.Time <= in.Time && len(i.rpc) == 0 && !i.force:
			return nil, errors.New("cannot confirm that the chain is new, because its genesis_time has passed: " +
				"specify a node with --rpc (--force is safe only if the key has never signed on this chain)")
		case err == nil && !started && g.Time <= in.Time:
			output.Remark(cmd, "warning: the genesis_time has passed, but no RPC endpoint has a block of this "+
				"chain. If the key has already voted on this chain, run `baton-validator export --chain-id %s --out "+
				"DIR` now\n", shellquote.Word(chain.ID))
			return nil, nil
		case !started:
			return nil, err
		}
	}
	from := int64(-1)
	if in.File != nil {
		from = in.File.Height
	}
	// Without a signed height from a file, the endpoint alone decides which heights are opened. A compromised node of
	// our own could name an old height, and then request conflicting votes.
	if from <= 0 && len(i.rpc) == 0 {
		return nil, errors.New("importing the last signed height from the chain requires a trusted node: add --rpc " +
			"with the URL of a node that someone else runs")
	}
	output.Remark(cmd, "watching the chain for votes by validator %v\n", chain.key.PubKey().Address())
	observation, err := reader.watch(cmd.Context(), from, i.wait, i.halted)
	switch {
	case errors.Is(err, errNoRPC) && i.force && len(i.rpc) == 0:
		output.Remark(cmd, "warning: no RPC endpoint is available, so a stale state file or a running signer "+
			"cannot be detected. If the file does not match the chain's height, nothing will be signed\n")
		return nil, nil
	case errors.Is(err, errNoRPC):
		return nil, fmt.Errorf("%w: specify a running node with --rpc", err)
	case err == nil && observation.Fresh == 0:
		output.Remark(cmd,
			"warning: the chain is stalled, so another signer that is still running cannot be detected\n")
	}
	return observation, err
}
