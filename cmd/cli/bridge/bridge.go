package bridge

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/cmd/cli/command"
	"github.com/baton-ha/baton/cmd/cli/internal/flagset"
	"github.com/baton-ha/baton/cmd/cli/internal/output"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/modules/bridge"
	"github.com/baton-ha/baton/node/modules/bridge/evm"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

func newBridgeCmd(p *command.Program) *cobra.Command {
	return withChanged(flagset.Group("bridge", "Move assets between the chain and an external one (experimental)",
		newBridgeDeployCmd(p), newBridgeStatusCmd(p), newBridgeAuditCmd(p), newBridgeDepositCmd(p),
		newBridgeShowCmd(p), newBridgePinCmd(p), newBridgeResolveCmd(p), newBridgeWaitingCmd(),
		newBridgeRelayCmd(p), newBridgeRotateCmd(p),
		newBridgeGuardCmd(p, ledger.EmergencyPause), newBridgeGuardCmd(p, ledger.EmergencyResume),
		newBridgeGuardCmd(p, ledger.EmergencyStop), newBridgeDirectCmd(p), newBridgeFeeCmd(p), newBridgeChangeCmd(p)))
}

// ether is the name of the external chain's own asset on the command line.
const ether = "native"

// externalFlags select a bridge and a way to its external chain.
type externalFlags struct {
	api  command.APIFlags
	name string
	rpc  []string

	rpcOptional bool
	finality    string // latest if empty
}

func (f *externalFlags) add(cmd *cobra.Command, p *command.Program) {
	f.api.Add(cmd, p, true, 2*time.Minute)
	cmd.Flags().StringVar(&f.name, "name", "", "name of the bridge (default: the only one)")
	addRPC(cmd, &f.rpc)
}

func addRPC(cmd *cobra.Command, rpc *[]string) {
	cmd.Flags().StringSliceVar(rpc, "rpc", nil, "URL of one or more nodes of the external chain (required)")
	cobra.CheckErr(cmd.MarkFlagRequired("rpc"))
}

var errNoBridges = errors.New("the chain has no bridges")

// findBridge returns the bridge of the flag --name.
func findBridge(all *api.Bridges, name string) (*api.Bridge, error) {
	var names []string
	for i := range all.Bridges {
		if b := &all.Bridges[i]; b.Name == name || name == "" && len(all.Bridges) == 1 {
			return b, nil
		}
		names = append(names, all.Bridges[i].Name)
	}
	switch {
	case len(names) == 0:
		return nil, errNoBridges
	case name == "":
		return nil, fmt.Errorf("--name is missing: the chain has the bridges %s", strings.Join(names, ", "))
	}
	return nil, fmt.Errorf("--name is %q: want one of %s", name, strings.Join(names, ", "))
}

// bothChains has the clients of a command that works on a bridge.
type bothChains struct {
	chain    *client.Client
	bridge   *api.Bridge // as it was at the start
	external *evm.Client // of its contract, nil without --rpc
}

// open returns the clients of the flags, and a context with their timeout. payer may be nil. done closes all of them.
func (f *externalFlags) open(cmd *cobra.Command, payer *ethsig.PrivateKey,
) (ctx context.Context, c *bothChains, done func(), err error) {
	c = &bothChains{}
	var end func()
	if ctx, c.chain, end, err = f.api.Open(cmd.Context()); err != nil {
		return nil, nil, nil, err
	}
	var contract ethsig.Address
	if c.bridge, contract, err = c.readBridge(ctx, f.name); err == nil && (len(f.rpc) > 0 || !f.rpcOptional) {
		c.external, err = evm.New(evm.Config{
			URLs: f.rpc, ChainID: c.bridge.ChainID, Contract: contract, Finality: cmp.Or(f.finality, "latest"),
			Key: payer,
		})
	}
	if err != nil {
		end()
		return nil, nil, nil, err
	}
	if c.external == nil {
		return ctx, c, end, nil
	}
	return ctx, c, func() { c.external.Close(); end() }, nil
}

// readBridge returns a bridge as the node has it now, and its contract.
func (c *bothChains) readBridge(ctx context.Context, name string) (b *api.Bridge, contract ethsig.Address, err error) {
	all, err := c.chain.Bridges(ctx)
	if err == nil {
		b, err = findBridge(&all, name)
	}
	if err != nil {
		return nil, contract, err
	}
	if contract, err = ethsig.ParseAddress(b.Contract); err != nil {
		err = fmt.Errorf("the node's answer: contract %q: %w", b.Contract, err)
	}
	return b, contract, err
}

func newBridgeStatusCmd(p *command.Program) *cobra.Command {
	var (
		api    command.APIFlags
		asJSON bool
	)
	cmd := &cobra.Command{
		Use: "status --api URL[,URL..] | --config FILE", Short: "Show the bridges of the chain", Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			all, err := api.Bridges(cmd.Context())
			if err != nil {
				return err
			}
			return output.Result(cmd, asJSON, all, "%s", describeBridges(&all))
		},
	}
	api.Add(cmd, p, true, 10*time.Second)
	flagset.AddJSON(cmd, &asJSON)
	return cmd
}

func describeBridges(all *api.Bridges) string {
	var out strings.Builder
	line := func(format string, args ...any) { out.WriteString(fmt.Sprintf(format, args...) + "\n") }
	if len(all.Bridges) == 0 {
		line("the chain has no bridges")
	}
	for i := range all.Bridges {
		b := &all.Bridges[i]
		line("%s: contract %s on chain %d, %d events executed, %d withdrawals open", b.Name, b.Contract, b.ChainID,
			b.Events, b.Open)
		for _, a := range b.Assets {
			line("  %s: %s in accounts, %s in open withdrawals", a.Asset, a.Supply, a.Open)
		}
		if b.Closed {
			line("  closed to deposits")
		}
		out.WriteString(describeStop(b))
		out.WriteString(describeGuard(b))
		if b.Version != all.Version {
			line("  the chain has version %d of the keys, the contract had version %d at its last executed event",
				all.Version, b.Version)
		}
		for _, l := range b.Listeners {
			line("  listener %s has attested event %d", l.PublicKey, l.Attested)
			if l.Outvoted > 0 {
				line("    it has voted against the others on event %d", l.Outvoted)
			}
		}
	}
	return out.String() + describeNewKeys(all)
}

func newBridgeDeployCmd(p *command.Program) *cobra.Command {
	var (
		opts      config.BridgeOptions
		added     bridge.Deployment
		providers providerFlags
		key       string
		assets    []string
		feeTo     string
		asJSON    bool
		timeout   time.Duration
		withdraws map[string]string
		fees      map[string]string
		limits    limitFlags
	)
	cmd := &cobra.Command{
		Use:   "deploy --dir DIR --name NAME --rpc URL --key FILE --asset NAME=native|0xTOKEN ...",
		Short: "Create a bridge for a new cluster", Args: cobra.NoArgs,
		Long: "deploy creates the contract of a bridge on an external chain, and adds the bridge to the files\n" +
			"that `baton init --listeners K/N --approvers K/N --submitters N` has written to DIR. No node may\n" +
			"have run. It gives each listener, approver and submitter a directory with a config and a key, to be\n" +
			"moved to its own host.\n\n" +
			"--key is a key file of type secp256k1, whose address pays for the contract. Each submitter needs\n" +
			"Ether for gas, too.",
		Example: "  baton bridge deploy --dir cluster --name eth --rpc http://127.0.0.1:8545 --key gas.json --asset " +
			"ETH=native \\\n    --min-withdraw ETH=10000000000000000 --fee ETH=2000000000000000 " +
			"--limit ETH=5000000000000000000",
		RunE: func(cmd *cobra.Command, _ []string) error {
			payer, err := p.LoadWalletKey(key)
			if err != nil {
				return err
			}
			if added.Bridge.Assets, err = parseAssets(assets, withdraws, fees); err != nil {
				return err
			}
			g, err := p.LoadGenesis(filepath.Join(opts.Dir, "genesis.json"))
			if err != nil {
				return err
			}
			opts.RPC, err = providers.byRole(opts.Link.RPC, len(g.Listeners.PublicKeys), len(g.Approvers.PublicKeys))
			if err != nil {
				return err
			}
			if err := limits.applyToNew(&added.Bridge); err != nil {
				return err
			}
			if feeTo != "" {
				if added.Bridge.FeeAccount, err = chain.ParseAccount(feeTo); err != nil {
					return fmt.Errorf("--fee-account: %w", err)
				}
			}
			ctx, cancel := context.WithTimeout(cmd.Context(), timeout)
			defer cancel()
			if added.Bridge.ChainID, err = evm.ChainID(ctx, opts.Link.RPC); err != nil {
				return fmt.Errorf("--rpc: %w", err)
			}
			var warning string
			added.Create = func(chainID string, sets ledger.Sets) (ethsig.Address, uint64, error) {
				warning = quorumWarning(sets.ApproverQuorum, len(sets.Approvers))
				c, err := evm.New(evm.Config{
					URLs: opts.Link.RPC, ChainID: added.Bridge.ChainID, Chain: chainID,
					Key: payer,
				})
				if err != nil {
					return ethsig.Address{}, 0, err
				}
				defer c.Close()
				return c.Deploy(ctx, sets)
			}
			opts.Bridge = added
			res, err := p.AddBridge(opts)
			if err != nil {
				return err
			}
			for _, need := range res.Needs {
				warning += "on its machine a role needs " + need + "\n"
			}
			return output.Result(cmd, asJSON, res,
				"contract %s of bridge %s is in block %d; start its roles with\n%s%s%s", res.Contract, res.Name,
				res.Start, output.Lines(fmt.Sprintf("  %s run --config ", p.Program), res.Configs),
				deployAdvice(&added.Bridge, res.Submitters), warning)
		},
	}
	limits.add(cmd, 24*time.Hour)
	f := cmd.Flags()
	f.StringVar(&opts.Dir, "dir", "", "directory that init has written (required)")
	f.StringVar(&added.Bridge.Name, "name", "", "name of the bridge (required)")
	addRPC(cmd, &opts.Link.RPC)
	providers.add(cmd)
	flagset.AddKey(cmd, &key)
	f.StringArrayVar(&assets, "asset", nil,
		"NAME=native for Ether, or NAME=0xADDRESS for an ERC-20 token; may be repeated (required)")
	f.StringToStringVar(&withdraws, "min-withdraw", nil,
		"NAME=AMOUNT: smallest withdrawal of an asset; the submitters pay gas for each (required for every asset)")
	f.StringToStringVar(&fees, "fee", nil, feeUsage)
	f.StringVar(&feeTo, "fee-account", "", "account that holds the fees of open withdrawals (default: the processors')")
	f.Uint32Var(&added.Bridge.PayGas, "pay-gas", 300_000, "gas that the receiver of a payment may use")
	f.StringVar(&opts.Link.Finality, "finality", "finalized",
		"blocks that count: finalized, safe, latest, or a number of confirmations")
	f.DurationVar((*time.Duration)(&opts.Link.Poll), "poll", 2*time.Second, "time between two questions for new events")
	f.DurationVar(&timeout, "timeout", 5*time.Minute, "how long to wait for the contract")
	flagset.AddJSON(cmd, &asJSON)
	for _, name := range []string{"dir", "name", "asset", "min-withdraw"} {
		cobra.CheckErr(cmd.MarkFlagRequired(name))
	}
	return cmd
}

const feeUsage = "NAME=AMOUNT: fee of a withdrawal, which pays for its gas, or " + none + " (required for every asset)"

// parseAssets returns the assets of the flags --asset, --min-withdraw and --fee.
func parseAssets(list []string, withdraws, fees map[string]string) ([]ledger.Asset, error) {
	amount := func(flag string, by map[string]string, name string) (chain.Amount, error) {
		text := by[name]
		if text == "" {
			return chain.Amount{}, fmt.Errorf("%s has no amount for %s: choose one that is worth the gas", flag, name)
		}
		delete(by, name)
		a, err := chain.ParseAmount(text)
		if err != nil {
			return a, fmt.Errorf("%s of %s is %q: %w", flag, name, text, err)
		}
		return a, nil
	}
	var assets []ledger.Asset
	for _, text := range list {
		name, token, ok := strings.Cut(text, "=")
		a := ledger.Asset{Asset: name}
		var err error
		if ok && token != ether {
			a.Token, err = ethsig.ParseAddress(token)
		}
		if !ok || err != nil {
			return nil, fmt.Errorf("--asset is %q: want NAME=%s or NAME=0xADDRESS", text, ether)
		}
		if a.MinWithdraw, err = amount("--min-withdraw", withdraws, name); err != nil {
			return nil, err
		}
		switch fees[name] {
		case "":
			return nil, fmt.Errorf("--fee has no amount for %s, so anybody could use up the submitters' Ether: "+
				"choose one that is worth the gas, or write %[1]s=%s", name, none)
		case none:
			fees[name] = "0"
		}
		if a.Fee, err = amount("--fee", fees, name); err != nil {
			return nil, err
		}
		assets = append(assets, a)
	}
	for name := range withdraws {
		return nil, fmt.Errorf("--min-withdraw: there is no --asset %s", name)
	}
	for name := range fees {
		return nil, fmt.Errorf("--fee: there is no --asset %s", name)
	}
	return assets, nil
}

func newBridgeRotateCmd(p *command.Program) *cobra.Command {
	var (
		tx   command.TxFlags
		sets string
		rpc  []string
		code string
	)
	cmd := &cobra.Command{
		Use:   "rotate --api URL[,URL..] --genesis FILE --key FILE --sets FILE",
		Short: "Vote to replace the keys of the bridges", Args: cobra.NoArgs,
		Long: "rotate votes for new keys, as the processor (keys/bridge.json), a listener or an approver. They\n" +
			"take effect when two of these three groups have voted for the same keys, and submitters then\n" +
			"send them to the contracts. A vote counts until some keys have taken effect. With a delay, the\n" +
			"keys wait for it, and two groups can take them back by voting for the present keys. All voters\n" +
			"use the same file. With \"version\":N in it, a node cannot get a vote for another version:\n\n" +
			`  {"processor":"<64 hex>","listeners":{"quorum":2,"public_keys":["<64 hex>",...]},"approvers":{...}}` +
			"\n\n" +
			command.TxLong,
		RunE: func(cmd *cobra.Command, _ []string) error {
			g, err := bridgeGenesis(cmd, tx.Genesis)
			if err != nil {
				return err
			}
			file, err := readSetsFile("--sets", sets)
			if err != nil {
				return err
			}
			key, err := p.LoadWalletKey(tx.Key)
			if err != nil {
				return err
			}
			now, err := tx.API.Bridges(cmd.Context())
			if err != nil {
				return err
			}
			if len(now.Bridges) == 0 {
				return errNoBridges
			}
			if err := confirmBridges(g, &now); err != nil {
				return err
			}
			if err := file.verify(cmd.Context(), g, now.Version+1, rpc, code); err != nil {
				return err
			}
			for i := range now.Bridges { // a refusal would let lying listeners prevent their replacement
				if b := &now.Bridges[i]; b.Version > now.Version {
					cmd.PrintErrf("warning: the contract of %s has used this version, so the vote cannot reach it: "+
						"unless the listeners lie, vote only for the keys that it has\n", b.Name)
				}
			}
			cmd.PrintErr(quorumWarning(file.Approvers.Quorum, len(file.Approvers.PublicKeys)))
			m := file.message()
			m.Version = now.Version + 1
			for i := range ledger.Bridges(g) {
				b := &ledger.Bridges(g)[i]
				signature := key.Sign(m.Digest(g.ChainID, b))
				m.Signatures = append(m.Signatures, ledger.RotateSignature{Bridge: b.Name, Signature: signature})
			}
			return vote(cmd, &tx, m, ledger.EventAnnounced, ledger.EventRotated)
		},
	}
	tx.Add(cmd, p)
	cmd.Flags().StringVar(&sets, "sets", "", "file with the new keys, or one of bridge change (required)")
	cmd.Flags().StringSliceVar(&rpc, "rpc", nil, "URL of a node of the external chain, to verify a new contract")
	addCode(cmd, &code)
	cobra.CheckErr(errors.Join(cmd.MarkFlagRequired("sets"), cmd.MarkFlagRequired("genesis")))
	return cmd
}
