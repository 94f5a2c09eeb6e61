package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/api/wire"
	"github.com/baton-ha/baton/node/bridge"
	"github.com/baton-ha/baton/node/bridge/evm"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/raftify/strictjson"
)

func newBridgeCmd(p *program) *cobra.Command {
	return group("bridge", "Move assets between the chain and an external one",
		newBridgeDeployCmd(p), newBridgeStatusCmd(p), newBridgeAuditCmd(p), newBridgeDepositCmd(p),
		newBridgeRelayCmd(p), newBridgeRotateCmd(p))
}

// ether is the name of the external chain's own asset on the command line.
const ether = "native"

// externalFlags select a bridge and a way to its external chain.
type externalFlags struct {
	api  apiFlags
	name string
	rpc  []string
}

func (f *externalFlags) add(cmd *cobra.Command, p *program) {
	f.api.add(cmd, p, true, 2*time.Minute)
	cmd.Flags().StringVar(&f.name, "name", "", "name of the bridge (default: the only one)")
	addRPC(cmd, &f.rpc)
}

func addRPC(cmd *cobra.Command, rpc *[]string) {
	cmd.Flags().StringSliceVar(rpc, "rpc", nil, "URL of one or more nodes of the external chain (required)")
	cobra.CheckErr(cmd.MarkFlagRequired("rpc"))
}

var errNoBridges = errors.New("the chain has no bridges")

// find returns the bridge of the flags.
func (f *externalFlags) find(all *wire.Bridges) (*wire.Bridge, error) {
	var names []string
	for i := range all.Bridges {
		if b := &all.Bridges[i]; b.Name == f.name || f.name == "" && len(all.Bridges) == 1 {
			return b, nil
		}
		names = append(names, all.Bridges[i].Name)
	}
	switch {
	case len(names) == 0:
		return nil, errNoBridges
	case f.name == "":
		return nil, fmt.Errorf("--name is missing: the chain has the bridges %s", strings.Join(names, ", "))
	}
	return nil, fmt.Errorf("--name is %q: want one of %s", f.name, strings.Join(names, ", "))
}

// external returns a client for the contract of a bridge. key pays for transactions and may be nil.
func (f *externalFlags) external(b *wire.Bridge, chainID string, key *ethsig.PrivateKey) (*evm.Client, error) {
	contract, err := ethsig.ParseAddress(b.Contract)
	if err != nil {
		return nil, fmt.Errorf("the node's answer: contract %q: %w", b.Contract, err)
	}
	return evm.New(evm.Config{
		URLs: f.rpc, ChainID: b.ChainID, Chain: chainID, Contract: contract, Finality: "latest",
		Key: key,
	})
}

func newBridgeStatusCmd(p *program) *cobra.Command {
	var (
		api    apiFlags
		asJSON bool
	)
	cmd := &cobra.Command{
		Use: "status --api URL[,URL..] | --config FILE", Short: "Show the bridges of the chain", Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			ctx, c, done, err := api.open(cmd.Context())
			if err != nil {
				return err
			}
			defer done()
			all, err := c.Bridges(ctx)
			if err != nil {
				return err
			}
			if asJSON {
				return printJSON(cmd, all)
			}
			return printf(cmd, "%s", describeBridges(&all))
		},
	}
	api.add(cmd, p, true, 10*time.Second)
	addJSON(cmd, &asJSON)
	return cmd
}

func describeBridges(all *wire.Bridges) string {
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
		if b.Version < all.Version {
			line("  the chain has version %d of the keys, the contract had version %d at its last executed event",
				all.Version, b.Version)
		}
		for _, l := range b.Listeners {
			line("  listener %s has attested event %d", l.PublicKey, l.Attested)
		}
	}
	return out.String()
}

func newBridgeDeployCmd(p *program) *cobra.Command {
	var (
		opts      config.BridgeOptions
		key       string
		assets    []string
		feeTo     string
		asJSON    bool
		timeout   time.Duration
		withdraws map[string]string
		fees      map[string]string
	)
	cmd := &cobra.Command{
		Use:   "deploy --dir DIR --name NAME --rpc URL --key FILE --asset NAME=native|0xTOKEN ...",
		Short: "Create a bridge for a new cluster", Args: cobra.NoArgs,
		Long: "deploy creates the contract of a bridge on an external chain, and adds the bridge to the files\n" +
			"that `baton init --listeners K/N --approvers K/N --submitters N` has written to DIR. No node may\n" +
			"have run. It gives each listener, approver and submitter a folder with a config and a key, to be\n" +
			"moved to its own host.\n\n" +
			"--key is a key file of type secp256k1, whose address pays for the contract. Each submitter needs\n" +
			"Ether for gas, too.",
		Example: "  baton bridge deploy --dir cluster --name eth --rpc http://127.0.0.1:8545 --key gas.json --asset " +
			"ETH=native \\\n    --min-withdraw ETH=10000000000000000",
		RunE: func(cmd *cobra.Command, _ []string) error {
			payer, err := p.LoadWalletKey(key)
			if err != nil {
				return err
			}
			if opts.Bridge.Assets, err = parseAssets(assets, withdraws, fees); err != nil {
				return err
			}
			if feeTo != "" {
				if opts.Bridge.FeeAccount, err = chain.ParsePublicKey(feeTo); err != nil {
					return fmt.Errorf("--fee-account: %w", err)
				}
			}
			ctx, cancel := context.WithTimeout(cmd.Context(), timeout)
			defer cancel()
			if opts.Bridge.ChainID, err = evm.ChainID(ctx, opts.Link.RPC); err != nil {
				return fmt.Errorf("--rpc: %w", err)
			}
			opts.Deploy = func(chainID string, sets chain.BridgeSets) (ethsig.Address, uint64, error) {
				c, err := evm.New(evm.Config{
					URLs: opts.Link.RPC, ChainID: opts.Bridge.ChainID, Chain: chainID,
					Key: payer,
				})
				if err != nil {
					return ethsig.Address{}, 0, err
				}
				defer c.Close()
				return c.Deploy(ctx, sets)
			}
			res, err := p.AddBridge(opts)
			if err != nil {
				return err
			}
			if asJSON {
				return printJSON(cmd, res)
			}
			if err := printf(cmd, "contract %s of bridge %s is in block %d; start its roles with\n", res.Contract,
				res.Name, res.Start); err != nil {
				return err
			}
			for _, path := range res.Configs {
				if err := printf(cmd, "  %s run --config %s\n", p.Program, path); err != nil {
					return err
				}
			}
			return nil
		},
	}
	f := cmd.Flags()
	f.StringVar(&opts.Dir, "dir", "", "folder that init has written (required)")
	f.StringVar(&opts.Bridge.Name, "name", "", "name of the bridge (required)")
	addRPC(cmd, &opts.Link.RPC)
	addKey(cmd, &key)
	f.StringArrayVar(&assets, "asset", nil,
		"NAME=native for Ether, or NAME=0xADDRESS for an ERC-20 token; may be repeated (required)")
	f.StringToStringVar(&withdraws, "min-withdraw", nil,
		"NAME=AMOUNT: smallest withdrawal of an asset; the submitters pay gas for each (required for every asset)")
	f.StringToStringVar(&fees, "fee", nil, "NAME=AMOUNT: fee of a withdrawal (default: 0)")
	f.StringVar(&feeTo, "fee-account", "", "account that receives the fees (default: that of the processors)")
	f.Uint32Var(&opts.Bridge.PayGas, "pay-gas", 300_000, "gas that the receiver of a payment may use")
	f.StringVar(&opts.Link.Finality, "finality", "finalized",
		"blocks that count: finalized, safe, latest, or a number of confirmations")
	f.DurationVar((*time.Duration)(&opts.Link.Poll), "poll", 2*time.Second, "time between two questions for new events")
	f.DurationVar(&timeout, "timeout", 5*time.Minute, "how long to wait for the contract")
	addJSON(cmd, &asJSON)
	for _, name := range []string{"dir", "name", "asset", "min-withdraw"} {
		cobra.CheckErr(cmd.MarkFlagRequired(name))
	}
	return cmd
}

// parseAssets returns the assets of the flags --asset, --min-withdraw and --fee.
func parseAssets(list []string, withdraws, fees map[string]string) ([]chain.BridgeAsset, error) {
	amount := func(flag string, by map[string]string, name, def string) (chain.Amount, error) {
		text, ok := by[name]
		if !ok {
			text = def
		}
		if text == "" {
			return chain.Amount{}, fmt.Errorf("%s has no amount for %s: it cannot be changed later, so choose it", flag,
				name)
		}
		delete(by, name)
		a, err := chain.ParseAmount(text)
		if err != nil {
			return a, fmt.Errorf("%s of %s is %q: %w", flag, name, text, err)
		}
		return a, nil
	}
	var assets []chain.BridgeAsset
	for _, text := range list {
		name, token, ok := strings.Cut(text, "=")
		a := chain.BridgeAsset{Asset: name}
		var err error
		if ok && token != ether {
			a.Token, err = ethsig.ParseAddress(token)
		}
		if !ok || err != nil {
			return nil, fmt.Errorf("--asset is %q: want NAME=%s or NAME=0xADDRESS", text, ether)
		}
		if a.MinWithdraw, err = amount("--min-withdraw", withdraws, name, ""); err != nil {
			return nil, err
		}
		if a.Fee, err = amount("--fee", fees, name, "0"); err != nil {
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

func newBridgeAuditCmd(p *program) *cobra.Command {
	var (
		to     externalFlags
		asJSON bool
	)
	cmd := &cobra.Command{
		Use:   "audit --api URL[,URL..] | --config FILE --rpc URL",
		Short: "Compare the assets on the chain with what the contract holds", Args: cobra.NoArgs,
		Long: "audit reads both chains, and sums up the accounts, the open withdrawals and the events that the\n" +
			"chain has not executed yet. The exit status is 1 if the contract holds too little of an asset,\n" +
			"or has another history of events than the chain.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			ctx, c, b, done, err := to.open(cmd)
			if err != nil {
				return err
			}
			defer done()
			contract, err := to.external(b, "", nil)
			if err != nil {
				return err
			}
			defer contract.Close()
			a, err := bridge.NewAudit(ctx, c, b.Name, contract)
			if err != nil {
				return fmt.Errorf("audit: %w", err)
			}
			if asJSON {
				err = printJSON(cmd, a)
			} else {
				err = printAudit(cmd, a)
			}
			if err == nil && !a.Backed {
				err = fmt.Errorf("bridge %s: the contract holds too little", a.Bridge)
			}
			return err
		},
	}
	to.add(cmd, p)
	addJSON(cmd, &asJSON)
	return cmd
}

func printAudit(cmd *cobra.Command, a *bridge.Audit) error {
	if err := printf(cmd, "bridge %s: block %d of the chain has executed event %d of %d\n", a.Bridge, a.Height,
		a.Executed, a.Events); err != nil {
		return err
	}
	for _, x := range a.Assets {
		result := "backed"
		if x.Missing != "0" {
			result = x.Missing + " are missing"
		}
		err := printf(cmd,
			"  %s: the contract holds %s for %s in accounts, %s in open withdrawals, %s deposited and %s paid "+
				"meanwhile: %s\n",
			x.Asset, x.Held, x.Supply, x.Open, x.Deposited, x.Paid, result)
		if err != nil {
			return err
		}
	}
	return nil
}

func newBridgeRotateCmd(p *program) *cobra.Command {
	var (
		tx   txFlags
		sets string
	)
	cmd := &cobra.Command{
		Use:   "rotate --api URL[,URL..] --genesis FILE --key FILE --sets FILE",
		Short: "Vote to replace the keys of the bridges", Args: cobra.NoArgs,
		Long: "rotate votes for new keys, as the processor (keys/bridge.json), a listener or an approver. They\n" +
			"take effect when two of these three groups have voted for the same keys, and submitters then\n" +
			"send them to the contracts. A vote cannot be taken back: it counts until some keys have taken\n" +
			"effect. All voters use the same file:\n\n" +
			`  {"processor":"<64 hex>","listeners":{"quorum":2,"public_keys":["<64 hex>",...]},"approvers":{...}}` +
			"\n\n" +
			txLong,
		RunE: func(cmd *cobra.Command, _ []string) error {
			g, err := config.LoadGenesis(tx.genesis)
			if err != nil {
				return fmt.Errorf("--genesis: %w", err)
			}
			m, err := readSets(sets)
			if err != nil {
				return err
			}
			key, err := p.LoadWalletKey(tx.key)
			if err != nil {
				return err
			}
			ctx, c, done, err := tx.api.open(cmd.Context())
			if err != nil {
				return err
			}
			now, err := c.Bridges(ctx)
			done()
			if err != nil {
				return err
			}
			if len(now.Bridges) == 0 {
				return errNoBridges
			}
			m.Version = now.Version + 1
			for i := range g.Bridges {
				name := g.Bridges[i].Name
				digest, err := g.RotateDigest(name, m)
				if err != nil {
					return err
				}
				m.Signatures = append(m.Signatures, chain.RotateSignature{Bridge: name, Signature: key.Sign(digest)})
			}
			text, err := json.Marshal(m)
			if err != nil {
				return err
			}
			return tx.send(cmd, text)
		},
	}
	tx.add(cmd, p)
	cmd.Flags().StringVar(&sets, "sets", "", "file with the new keys (required)")
	cobra.CheckErr(errors.Join(cmd.MarkFlagRequired("sets"), cmd.MarkFlagRequired("genesis")))
	return cmd
}

// readSets reads the file of --sets.
func readSets(path string) (*chain.RotateMessage, error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("--sets: %w", err)
	}
	var file struct {
		Processor chain.PublicKey `json:"processor"`
		Listeners chain.SignerSet `json:"listeners"`
		Approvers chain.SignerSet `json:"approvers"`
	}
	if err := strictjson.Decode(data, &file); err != nil {
		return nil, fmt.Errorf("--sets %s: %w", path, err)
	}
	return &chain.RotateMessage{Processor: file.Processor, Listeners: file.Listeners, Approvers: file.Approvers}, nil
}
