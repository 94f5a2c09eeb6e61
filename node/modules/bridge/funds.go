package bridge

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/internal/cli/command/clientcmd"
	"github.com/baton-ha/baton/node/internal/cli/command/cmdutil"
	"github.com/baton-ha/baton/node/internal/cli/flagset"
	"github.com/baton-ha/baton/node/internal/cli/output"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

func newBridgeDepositCmd(p *cmdutil.Program) *cobra.Command {
	var (
		to             externalFlags
		key            string
		account, asset string
		sum            string
		files          settingsFlags
	)
	cmd := &cobra.Command{
		Use:   "deposit --api URL --rpc URL --key FILE --asset NAME --amount N [--to ACCOUNT] [--genesis FILE]",
		Short: "Deposit funds from the external chain into an account", Args: cobra.NoArgs,
		Long: "Send funds from the external account of --key to the bridge contract. The --to account is\n" +
			"credited once the listeners have attested the deposit. Any wallet can do the same by calling\n" +
			"deposit(account, token, amount) on the contract.\n\n" +
			"The contract address comes from the node at --api. If the node is not your own, pass --genesis to\n" +
			"verify the address, because a malicious node could otherwise redirect your deposit.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			if files.lastChange != "" && files.genesis == "" {
				return errors.New("--last-change requires --genesis: without it, the contract is not verified")
			}
			payer, err := p.LoadWalletKey(key)
			if err != nil {
				return err
			}
			receiver := chain.EVMAccount(payer.Address())
			if account != "" {
				if receiver, err = clientcmd.ParseReceiver(account); err != nil {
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
				return fmt.Errorf("--to: %w: the receiver is the bridge contract's address", chain.ErrNoOwner)
			}
			if b.Closed {
				return fmt.Errorf("bridge %s is closed to deposits: see `bridge status` for other bridges", b.Name)
			}
			token, err := tokenAddress(b, asset)
			if err == nil && files.genesis != "" {
				err = verifyToken(&files, b, asset, token)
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
	f.StringVar(&account, "to", "", "account on the chain: 64 hex digits or a 0x address (default: the --key account)")
	flagset.RequireString(cmd, &asset, "asset", "asset, by its name on the chain (required)")
	flagset.RequireString(cmd, &sum, "amount", "amount, a whole number (required)")
	files.addLastChangeFlag(cmd)
	f.StringVar(&files.genesis, "genesis", "",
		"the chain's genesis.json, used to verify the contract and token that the node reports")
	return cmd
}

// verifyToken returns an error if the contract or token that the node reports differs from the user's own files. This
// keeps a malicious node from redirecting a deposit.
func verifyToken(files *settingsFlags, b *api.Bridge, asset string, token ethsig.Address) error {
	_, own, err := files.loadBridge(b.Name)
	if err != nil {
		return err
	}
	same := func(a ledger.Asset) bool { return a.Asset == asset && a.Token == token }
	if own.ChainID != b.ChainID || own.Contract.String() != b.Contract || !slices.ContainsFunc(own.Assets, same) {
		return fmt.Errorf("the node reports contract %q on chain %d with token %s, which does not match --genesis; "+
			"nothing was sent (if the bridge has been changed, add --last-change)", b.Contract, b.ChainID, token)
	}
	return nil
}

func tokenAddress(b *api.Bridge, asset string) (ethsig.Address, error) {
	for i := range b.Assets {
		if b.Assets[i].Asset == asset {
			return ethsig.ParseAddress(b.Assets[i].Token)
		}
	}
	return ethsig.Address{}, fmt.Errorf("--asset is %q: bridge %s has no such asset", asset, b.Name)
}

func newTxWithdrawCmd(p *cmdutil.Program) *cobra.Command {
	var (
		tx             clientcmd.TxFlags
		m              ledger.WithdrawMessage
		to, sum, least string
		follow         bool
	)
	cmd := &cobra.Command{
		Use:   "withdraw --api URL[,URL..] --key FILE --bridge NAME --to 0xADDRESS --asset NAME --amount N [--wait]",
		Short: "Withdraw an amount to an external chain", Args: cobra.NoArgs,
		Long: "Withdraw a bridged asset from the account of --key to an address on the external chain. If the\n" +
			"receiver refuses the payment, the amount is refunded, minus the fee. With --wait, the command\n" +
			"waits until the withdrawal has been paid or refunded. If you repeat it with --idempotency-key after\n" +
			"the receipt has been pruned, it only reports that the withdrawal was made, and does not wait.\n" +
			clientcmd.TxHelp,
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
				return clientcmd.IgnoreNotSent(err)
			}
			out := withdrawResult{Outcome: "final", Receipt: receipt, Result: "open"}
			if out.ID, err = openedWithdrawalID(receipt); err != nil {
				return cmdutil.UnknownOutcomeError{Err: err}
			}
			if follow {
				if out.Result, err = awaitWithdrawalClosed(cmd.Context(), &tx, receipt, m.Bridge, out.ID); err != nil {
					out.Result, err = "open", fmt.Errorf("withdrawal %d is still open: %w", out.ID, err)
				}
			}
			if err := errors.Join(err, output.Result(cmd, tx.AsJSON, out, "withdrawal %d of bridge %s is %s\n", out.ID,
				m.Bridge, out.Result)); err != nil {
				return cmdutil.UnknownOutcomeError{Err: err} // status 1 would invite a second withdrawal
			}
			return nil
		},
	}
	tx.Add(cmd, p)
	f := cmd.Flags()
	flagset.RequireString(cmd, &m.Bridge, "bridge", "name of the bridge (required)")
	flagset.RequireString(cmd, &to, "to", "receiver on the external chain (required)")
	flagset.RequireString(cmd, &m.Asset, "asset", "asset to withdraw (required)")
	flagset.RequireString(cmd, &sum, "amount", "amount, a whole number (required)")
	f.StringVar(&least, "min-received", "0", "fail if the receiver would get less than this after the fee")
	f.BoolVar(&follow, "wait", false, "wait until the external chain has paid, up to --timeout")
	return cmd
}

// withdrawResult is the JSON output of `tx withdraw`.
type withdrawResult struct {
	client.Receipt
	Outcome string `json:"outcome"` // of the transaction; always final
	ID      uint64 `json:"withdrawal"`
	Result  string `json:"result"` // open, paid or returned
}

// openedWithdrawalID returns the id of the withdrawal that a transaction has opened.
func openedWithdrawalID(r client.Receipt) (uint64, error) {
	for _, e := range r.Events.List() {
		if e.Type == ledger.EventWithdrawal {
			var fields ledger.BridgeEventFields
			err := json.Unmarshal(e.Fields, &fields)
			return fields.ID, err
		}
	}
	return 0, errors.New("the receipt contains no withdrawal event")
}

// awaitWithdrawalClosed waits until withdrawal id is closed, and returns "paid" or "returned". opened is the receipt of
// the transaction that opened it.
func awaitWithdrawalClosed(
	parent context.Context, f *clientcmd.TxFlags, opened client.Receipt, bridge string, id uint64,
) (string, error) {
	ctx, c, done, err := f.API.Open(parent)
	if err != nil {
		return "", err
	}
	defer done()
	results := map[string]string{ledger.EventPaid: "paid", ledger.EventReturned: "returned"}
	filter := client.AppFilter{Types: slices.Collect(maps.Keys(results))}
	// Identify the starting block by hash as well as height. If disaster recovery loses that block, a different
	// withdrawal may reuse the id.
	after := client.StreamPosition{Height: opened.Height, Hash: opened.BlockHash}
	for events, err := range c.AppEventsAfter(ctx, after, filter) {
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
