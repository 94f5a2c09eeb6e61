package bridge

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/cmd/cli/command"
	"github.com/baton-ha/baton/cmd/cli/internal/flagset"
	"github.com/baton-ha/baton/cmd/cli/internal/output"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/modules/bridge/devchain"
	"github.com/baton-ha/baton/node/modules/bridge/evm"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
	"github.com/baton-ha/baton/raftify/wait"
)

func newBridgeDepositCmd(p *command.Program) *cobra.Command {
	var (
		to             externalFlags
		key            string
		account, asset string
		sum, genesis   string
	)
	cmd := &cobra.Command{
		Use:   "deposit --api URL --rpc URL --key FILE --asset NAME --amount N [--to ACCOUNT] [--genesis FILE]",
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
				if receiver, err = command.ParseReceiver(account); err != nil {
					return err
				}
			}
			amount, err := chain.ParseAmount(sum)
			if err != nil || amount.IsZero() {
				return fmt.Errorf("--amount is %q: want a whole number above 0", sum)
			}
			ctx, c, done, err := to.open(cmd, payer)
			if err != nil {
				return err
			}
			defer done()
			b := c.bridge
			if address, ok := receiver.EVMAddress(); ok && address.String() == b.Contract {
				return fmt.Errorf("--to: %w: it is the contract of the bridge", chain.ErrNoOwner)
			}
			if b.Closed {
				return fmt.Errorf("bridge %s is closed to deposits: see `bridge status` for another one", b.Name)
			}
			if b.Stopped && receiver.String() != b.LossAccount {
				return fmt.Errorf("bridge %s is stopped: a deposit would wait until `bridge resolve` has ended that",
					b.Name)
			}
			token, err := tokenOf(b, asset)
			if err == nil && genesis != "" {
				err = confirmToken(cmd, genesis, b, asset, token)
			}
			if err != nil {
				return err
			}
			tx, err := c.external.Deposit(ctx, receiver, token, amount)
			if err != nil {
				return fmt.Errorf("deposit: %w", err)
			}
			return output.Text(cmd, "deposited by transaction %s for account %s\n", tx, receiver)
		},
	}
	to.add(cmd, p)
	flagset.AddKey(cmd, &key)
	f := cmd.Flags()
	f.StringVar(&account, "to", "", "account on the chain: 64 hex digits or a 0x address (default: that of --key)")
	flagset.RequireString(cmd, &asset, "asset", "asset, by its name on the chain (required)")
	flagset.RequireString(cmd, &sum, "amount", "amount, a whole number (required)")
	f.StringVar(&genesis, "genesis", "",
		"genesis.json of the chain, which must have the same contract and token as the node reports")
	return cmd
}

func tokenOf(b *api.Bridge, asset string) (ethsig.Address, error) {
	for i := range b.Assets {
		if b.Assets[i].Asset == asset {
			return ethsig.ParseAddress(b.Assets[i].Token)
		}
	}
	return ethsig.Address{}, fmt.Errorf("--asset is %q: bridge %s does not have it", asset, b.Name)
}

func newBridgeRelayCmd(p *command.Program) *cobra.Command {
	var (
		to  externalFlags
		key string
		id  uint64
	)
	cmd := &cobra.Command{
		Use: "relay --api URL --rpc URL --key FILE --id N", Short: "Send an approved withdrawal to the contract",
		Args: cobra.NoArgs,
		Long: "relay does what a submitter does, for one withdrawal. The external account of --key pays the\n" +
			"gas. Anybody may do this: the signed call has all signatures that the contract requires.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			payer, err := p.LoadWalletKey(key)
			if err != nil {
				return err
			}
			ctx, c, done, err := to.open(cmd, payer)
			if err != nil {
				return err
			}
			defer done()
			w, err := c.chain.Withdrawal(ctx, c.bridge.Name, id)
			if err != nil {
				return err
			}
			if w.State.Closed() {
				return fmt.Errorf("withdrawal %d is %s already", id, w.State)
			}
			if w.State == api.WithdrawalOpen {
				return fmt.Errorf("withdrawal %d has %d approvals, which are too few", id, w.Approvals)
			}
			if w.Order == nil {
				return fmt.Errorf("withdrawal %d is approved, but %s", id, unsigned)
			}
			for {
				tx, sent := c.external.Relay(ctx, id, w.Order.Data)
				paid, err := c.external.Paid(ctx, id)
				if err == nil && paid {
					return c.reportEnding(ctx, cmd, &w)
				}
				if evm.Refused(sent, "TooEarly") {
					return fmt.Errorf("withdrawal %d is above the limit, and waits for the delay: see `bridge waiting`",
						id)
				}
				if !wait.Sleep(ctx, time.Second) {
					return fmt.Errorf("withdrawal %d is not paid yet (transaction %q): %w", id, tx,
						errors.Join(ctx.Err(), sent, err))
				}
			}
		},
	}
	to.add(cmd, p)
	flagset.AddKey(cmd, &key)
	cmd.Flags().Uint64Var(&id, "id", 0, "number of the withdrawal (required)")
	cobra.CheckErr(cmd.MarkFlagRequired("id"))
	return cmd
}

func newTxWithdrawCmd(p *command.Program) *cobra.Command {
	var (
		tx             command.TxFlags
		m              ledger.WithdrawMessage
		to, sum, least string
		follow         bool
	)
	cmd := &cobra.Command{
		Use:   "withdraw --api URL[,URL..] --key FILE --bridge NAME --to 0xADDRESS --asset NAME --amount N [--wait]",
		Short: "Withdraw an amount to an external chain", Args: cobra.NoArgs,
		Long: "withdraw moves an amount of a bridged asset from the account of --key to an address on the\n" +
			"external chain. If the receiver refuses the payment, the account gets the amount back, without\n" +
			"the fee. With --wait the command ends when the withdrawal is closed.\n" +
			command.TxLong,
		Example: "  baton tx withdraw --api http://127.0.0.1:7002 --key me.json --bridge eth --to $ADDRESS " +
			"--asset ETH --amount 5",
		RunE: func(cmd *cobra.Command, _ []string) error {
			var err error
			if m.To, err = ethsig.ParseAddress(to); err != nil {
				return fmt.Errorf("--to is %q: %w", to, err)
			}
			if m.Amount, err = chain.ParseAmount(sum); err != nil || m.Amount.IsZero() {
				return fmt.Errorf("--amount is %q: want a whole number above 0", sum)
			}
			if m.MinReceived, err = chain.ParseAmount(least); err != nil {
				return fmt.Errorf("--min-received is %q: want a whole number", least)
			}
			text, err := json.Marshal(m)
			if err != nil {
				return err
			}
			receipt, err := tx.Submit(cmd, text)
			if refused, ok := errors.AsType[*api.Error](err); ok && refused.Code == api.CodeMalformed &&
				!tx.HasBridges(cmd.Context()) {
				return errNoBridges
			}
			if err != nil {
				return command.IgnoreNotSent(err)
			}
			out := withdrawn{Receipt: receipt, Result: "open"}
			if out.ID, err = withdrawalOf(receipt); err != nil {
				return err
			}
			if follow {
				if out.Result, err = awaitClosed(cmd.Context(), &tx, receipt.Height, m.Bridge, out.ID); err != nil {
					return fmt.Errorf("withdrawal %d is still open: %w", out.ID, err)
				}
			}
			return output.Result(cmd, tx.AsJSON, out, "withdrawal %d of bridge %s is %s\n", out.ID, m.Bridge,
				out.Result)
		},
	}
	tx.Add(cmd, p)
	f := cmd.Flags()
	flagset.RequireString(cmd, &m.Bridge, "bridge", "name of the bridge (required)")
	flagset.RequireString(cmd, &to, "to", "receiver on the external chain (required)")
	flagset.RequireString(cmd, &m.Asset, "asset", "asset to withdraw (required)")
	flagset.RequireString(cmd, &sum, "amount", "amount, a whole number (required)")
	f.StringVar(&least, "min-received", "0", "withdraw nothing if the fee leaves less than this")
	f.BoolVar(&follow, "wait", false, "wait until the external chain has paid, up to --timeout")
	return cmd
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
		if e.Type == ledger.EventWithdrawal {
			var fields ledger.BridgeEventFields
			err := json.Unmarshal(e.Fields, &fields)
			return fields.ID, err
		}
	}
	return 0, errors.New("the receipt has no withdrawal")
}

// awaitClosed waits until a withdrawal that was opened in block from is closed. It returns paid or returned.
func awaitClosed(
	parent context.Context, f *command.TxFlags, from block.Height, bridge string, id uint64,
) (string, error) {
	ctx, c, done, err := f.API.Open(parent)
	if err != nil {
		return "", err
	}
	defer done()
	results := map[string]string{ledger.EventPaid: "paid", ledger.EventReturned: "returned"}
	filter := client.AppFilter{Types: slices.Collect(maps.Keys(results))}
	for events, err := range c.AppEvents(ctx, from, filter) {
		if err != nil {
			return "", err
		}
		for i := range events.Events {
			e := &events.Events[i]
			var closed ledger.BridgeEventFields
			if json.Unmarshal(e.Fields, &closed) == nil && closed.Bridge == bridge && closed.ID == id {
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
			if err := output.Text(cmd, "chain %d at http://%s; the token is %s\n", devchain.ChainID, l.Addr(),
				devchain.Token); err != nil {
				return err
			}
			return c.Serve(cmd.Context(), l)
		},
	}
	f := cmd.Flags()
	f.StringVar(&listen, "listen", "127.0.0.1:8545", "address and port")
	f.StringVar(&cfg.File, "file", "", "file that keeps the chain (default: only in memory)")
	f.DurationVar(&cfg.Period, "period", 200*time.Millisecond, "time between two blocks")
	f.StringVar(&keys, "keys", "", "directory in which to write the key files of the funded accounts")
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
