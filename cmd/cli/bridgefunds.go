package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/api/wire"
	"github.com/baton-ha/baton/node/bridge/devchain"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/client"
)

// open returns the bridge of the flags, and a client for the chain.
func (f *externalFlags) open(cmd *cobra.Command) (ctx context.Context, c *client.Client, b *wire.Bridge, done func(),
	err error,
) {
	ctx, c, done, err = f.api.open(cmd.Context())
	if err != nil {
		return nil, nil, nil, nil, err
	}
	all, err := c.Bridges(ctx)
	if err == nil {
		b, err = f.find(&all)
	}
	if err != nil {
		done()
		return nil, nil, nil, nil, err
	}
	return ctx, c, b, done, nil
}

func newBridgeDepositCmd(p *program) *cobra.Command {
	var (
		to             externalFlags
		key            string
		account, asset string
		sum, genesis   string
	)
	cmd := &cobra.Command{
		Use:   "deposit --api URL --rpc URL --key FILE --asset NAME --amount N [--to PUBKEYHEX] [--genesis FILE]",
		Short: "Deposit an amount into the contract, for an account of the chain", Args: cobra.NoArgs,
		Long: "deposit sends an amount from the external account of --key to the contract of a bridge. The\n" +
			"account --to receives it when the listeners have attested the event. Any wallet can do the same\n" +
			"by calling deposit(account, token, amount).\n\n" +
			"The node of --api names the contract. Use --genesis if the node is not your own: a lying one\n" +
			"would get the amount.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			payer, err := p.LoadWalletKey(key)
			if err != nil {
				return err
			}
			receiver := chain.EVMAccount(payer.Address())
			if account != "" {
				if receiver, err = chain.ParsePublicKey(account); err != nil {
					return fmt.Errorf("--to: %w", err)
				}
			}
			amount, err := chain.ParseAmount(sum)
			if err != nil || amount.IsZero() {
				return fmt.Errorf("--amount is %q: want a whole number above 0", sum)
			}
			ctx, _, b, done, err := to.open(cmd)
			if err != nil {
				return err
			}
			defer done()
			token, err := tokenOf(b, asset)
			if err == nil && genesis != "" {
				err = confirmContract(genesis, b, chain.BridgeAsset{Asset: asset, Token: token})
			}
			if err != nil {
				return err
			}
			external, err := to.external(b, "", payer)
			if err != nil {
				return err
			}
			defer external.Close()
			tx, err := external.Deposit(ctx, receiver, token, amount)
			if err != nil {
				return fmt.Errorf("deposit: %w", err)
			}
			return printf(cmd, "deposited by transaction %s for account %s\n", tx, receiver)
		},
	}
	to.add(cmd, p)
	addKey(cmd, &key)
	f := cmd.Flags()
	f.StringVar(&account, "to", "", "account on the chain (default: that of --key)")
	f.StringVar(&asset, "asset", "", "asset, by its name on the chain (required)")
	f.StringVar(&sum, "amount", "", "amount, a whole number (required)")
	f.StringVar(&genesis, "genesis", "",
		"genesis.json of the chain, which must have the same contract and token as the node reports")
	cobra.CheckErr(errors.Join(cmd.MarkFlagRequired("asset"), cmd.MarkFlagRequired("amount")))
	return cmd
}

// confirmContract returns an error if the genesis file has another contract or token for the bridge than a node has
// reported.
func confirmContract(path string, b *wire.Bridge, asset chain.BridgeAsset) error {
	g, err := config.LoadGenesis(path)
	if err != nil {
		return fmt.Errorf("--genesis: %w", err)
	}
	for i := range g.Bridges {
		at := &g.Bridges[i]
		sameToken := slices.ContainsFunc(at.Assets, func(a chain.BridgeAsset) bool {
			return a.Asset == asset.Asset && a.Token == asset.Token
		})
		if at.Name == b.Name && at.ChainID == b.ChainID && at.Contract.String() == b.Contract && sameToken {
			return nil
		}
	}
	return fmt.Errorf(
		"the node reports contract %s on chain %d and token %s for %s, and %s does not have them: nothing was sent",
		b.Contract, b.ChainID, asset.Token, asset.Asset, path)
}

func tokenOf(b *wire.Bridge, asset string) (ethsig.Address, error) {
	for i := range b.Assets {
		if b.Assets[i].Asset == asset {
			return ethsig.ParseAddress(b.Assets[i].Token)
		}
	}
	return ethsig.Address{}, fmt.Errorf("--asset is %q: bridge %s does not have it", asset, b.Name)
}

func newBridgeRelayCmd(p *program) *cobra.Command {
	var (
		to  externalFlags
		key string
		id  uint64
	)
	cmd := &cobra.Command{
		Use: "relay --api URL --rpc URL --key FILE --id N", Short: "Send an approved withdrawal to the contract",
		Args: cobra.NoArgs,
		Long: "relay does what a submitter does, for one withdrawal. The external account of --key pays the\n" +
			"gas. Anybody may do this: the order has all signatures that the contract requires.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			payer, err := p.LoadWalletKey(key)
			if err != nil {
				return err
			}
			ctx, c, b, done, err := to.open(cmd)
			if err != nil {
				return err
			}
			defer done()
			w, err := c.Withdrawal(ctx, b.Name, id)
			if err != nil {
				return err
			}
			if w.State == wire.WithdrawalClosed {
				return fmt.Errorf("withdrawal %d is closed already", id)
			}
			if w.Order == nil {
				return fmt.Errorf("withdrawal %d has %d approvals, which are too few", id, w.Approvals)
			}
			external, err := to.external(b, "", payer)
			if err != nil {
				return err
			}
			defer external.Close()
			tick := time.NewTicker(time.Second)
			defer tick.Stop()
			for {
				tx, sent := external.Relay(ctx, id, w.Order.Data)
				paid, err := external.Paid(ctx, id)
				if err == nil && paid {
					return printf(cmd, "withdrawal %d is paid\n", id)
				}
				select {
				case <-tick.C:
				case <-ctx.Done():
					return fmt.Errorf("withdrawal %d is not paid yet (transaction %q): %w", id, tx,
						errors.Join(ctx.Err(), sent, err))
				}
			}
		},
	}
	to.add(cmd, p)
	addKey(cmd, &key)
	cmd.Flags().Uint64Var(&id, "id", 0, "number of the withdrawal (required)")
	cobra.CheckErr(cmd.MarkFlagRequired("id"))
	return cmd
}

func newTxWithdrawCmd(p *program) *cobra.Command {
	var (
		tx      txFlags
		m       chain.WithdrawMessage
		to, sum string
		wait    bool
	)
	cmd := &cobra.Command{
		Use:   "withdraw --api URL[,URL..] --key FILE --bridge NAME --to 0xADDRESS --asset NAME --amount N [--wait]",
		Short: "Withdraw an amount to an external chain", Args: cobra.NoArgs,
		Long: "withdraw moves an amount of a bridged asset from the account of --key to an address on the\n" +
			"external chain. If the receiver refuses the payment, the account gets the amount back, without\n" +
			"the fee. With --wait the command ends when the withdrawal is closed.\n" +
			txLong,
		RunE: func(cmd *cobra.Command, _ []string) error {
			var err error
			if m.To, err = ethsig.ParseAddress(to); err != nil {
				return fmt.Errorf("--to is %q: %w", to, err)
			}
			if m.Amount, err = chain.ParseAmount(sum); err != nil || m.Amount.IsZero() {
				return fmt.Errorf("--amount is %q: want a whole number above 0", sum)
			}
			text, err := json.Marshal(m)
			if err != nil {
				return err
			}
			receipt, err := tx.submit(cmd, text)
			if refused, ok := errors.AsType[*wire.Error](err); ok && refused.Code == wire.CodeMalformed &&
				!tx.hasBridges(cmd.Context()) {
				return errNoBridges
			}
			if err != nil {
				return ignoreSaved(err)
			}
			out := withdrawn{Receipt: receipt, Result: "open"}
			if out.ID, err = withdrawalOf(receipt); err != nil {
				return err
			}
			if wait {
				if out.Result, err = tx.awaitClosed(cmd.Context(), receipt.Height, m.Bridge, out.ID); err != nil {
					return fmt.Errorf("withdrawal %d is still open: %w", out.ID, err)
				}
			}
			if tx.asJSON {
				return printJSON(cmd, out)
			}
			return printf(cmd, "withdrawal %d of bridge %s is %s\n", out.ID, m.Bridge, out.Result)
		},
	}
	tx.add(cmd, p)
	f := cmd.Flags()
	f.StringVar(&m.Bridge, "bridge", "", "name of the bridge (required)")
	f.StringVar(&to, "to", "", "receiver on the external chain (required)")
	f.StringVar(&m.Asset, "asset", "", "asset to withdraw (required)")
	f.StringVar(&sum, "amount", "", "amount, a whole number (required)")
	f.BoolVar(&wait, "wait", false, "wait until the external chain has paid, up to --timeout")
	for _, name := range []string{"bridge", "to", "asset", "amount"} {
		cobra.CheckErr(cmd.MarkFlagRequired(name))
	}
	return cmd
}

// hasBridges returns false if the chain has no bridges. It returns true if no node answers.
func (f *txFlags) hasBridges(ctx context.Context) bool {
	ctx, c, done, err := f.api.open(ctx)
	if err != nil {
		return true
	}
	defer done()
	all, err := c.Bridges(ctx)
	return err != nil || len(all.Bridges) > 0
}

// withdrawn is the JSON output of `tx withdraw`.
type withdrawn struct {
	client.Receipt
	ID     uint64 `json:"withdrawal"`
	Result string `json:"result"` // open, paid or returned
}

// withdrawalOf returns the id of the withdrawal that a transaction has opened.
func withdrawalOf(r client.Receipt) (uint64, error) {
	for _, e := range r.Events.List() {
		if e.Type == chain.EventBridgeWithdrawal {
			_, id, err := bridgeEvent(e)
			return id, err
		}
	}
	return 0, errors.New("the receipt has no withdrawal")
}

// bridgeEvent returns the bridge and the id in an event of a bridge.
func bridgeEvent(e wire.AppEvent) (bridge string, id uint64, err error) {
	var fields struct {
		Bridge string `json:"bridge"`
		ID     uint64 `json:"id"`
	}
	err = json.Unmarshal(e.Fields, &fields)
	return fields.Bridge, fields.ID, err
}

// awaitClosed waits until a withdrawal that was opened in block from is closed. It returns paid or returned.
func (f *txFlags) awaitClosed(parent context.Context, from block.Height, bridge string, id uint64) (string, error) {
	ctx, c, done, err := f.api.open(parent)
	if err != nil {
		return "", err
	}
	defer done()
	results := map[string]string{chain.EventBridgePaid: "paid", chain.EventBridgeReturned: "returned"}
	filter := client.AppFilter{Types: slices.Collect(maps.Keys(results))}
	for events, err := range c.AppEvents(ctx, from, filter) {
		if err != nil {
			return "", err
		}
		for i := range events.Events {
			e := &events.Events[i]
			if name, closed, err := bridgeEvent(e.AppEvent); err == nil && name == bridge && closed == id {
				return results[e.Type], nil
			}
		}
	}
	return "", ctx.Err()
}

func newDevchainCmd() *cobra.Command {
	var (
		cfg          devchain.Config
		listen, keys string
	)
	cmd := &cobra.Command{
		Use: "devchain [--listen ADDRESS] [--keys DIR]", Short: "Run a small external chain, to try bridges",
		Args: cobra.NoArgs,
		Long: "devchain serves the part of Ethereum's JSON-RPC that bridges use, with Ether, one ERC-20 token\n" +
			"and the contract of the bridge. There is no virtual machine. Its private keys are public: never\n" +
			"use them anywhere else.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			// first: a second process must not touch the file
			l, err := new(net.ListenConfig).Listen(cmd.Context(), "tcp", listen)
			if err != nil {
				return fmt.Errorf("--listen: %w", err)
			}
			defer l.Close() //nolint:errcheck // the server has closed it, unless there was an error
			c, err := devchain.New(cfg)
			if err != nil {
				return err
			}
			defer c.Close() //nolint:errcheck // each block was written before it counted
			if keys != "" {
				if err := writeDevKeys(keys); err != nil {
					return err
				}
			}
			server := &http.Server{Handler: c, ReadHeaderTimeout: 10 * time.Second}
			served := make(chan error, 1)
			go func() { served <- server.Serve(l) }()
			if err := printf(cmd, "chain %d at http://%s; the token is %s\n", devchain.ChainID, l.Addr(),
				devchain.Token); err != nil {
				return err
			}
			ctx, end := context.WithCancel(cmd.Context())
			defer end()
			go func() {
				if err := <-served; !errors.Is(err, http.ErrServerClosed) {
					end()
				}
			}()
			err = c.Run(ctx)
			return errors.Join(err, server.Close())
		},
	}
	f := cmd.Flags()
	f.StringVar(&listen, "listen", "127.0.0.1:8545", "address and port")
	f.StringVar(&cfg.File, "file", "", "file that keeps the chain (default: only in memory)")
	f.DurationVar(&cfg.Period, "period", 200*time.Millisecond, "time between two blocks")
	f.StringVar(&keys, "keys", "", "folder in which to write the key files of the funded accounts")
	return cmd
}

// writeDevKeys writes the key files that dir does not have yet. These keys are public.
func writeDevKeys(dir string) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return fmt.Errorf("--keys: %w", err)
	}
	for i := range devchain.Keys {
		path := filepath.Join(dir, "account"+strconv.Itoa(i)+".json")
		if err := config.WriteSecretFile(path, config.EncodeWalletKey(devchain.Key(i))); err != nil &&
			!errors.Is(err, os.ErrExist) {
			return fmt.Errorf("--keys: %w", err)
		}
	}
	return nil
}
