package clientcmd

import (
	"context"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/client"
)

// ParseReceiver parses the value of a --to flag. It rejects accounts that no key can sign for.
func ParseReceiver(text string) (chain.PublicKey, error) {
	account, err := chain.ParseAccount(text)
	if err == nil {
		err = account.CheckOwner()
	}
	if err != nil {
		return account, fmt.Errorf("--to: %.80q: %w", text, err)
	}
	return account, nil
}

// sendToReceiver is like [TxFlags.send], for a message of type m. If the message names an account in the field "to",
// it first checks that account with [TxFlags.checkReceiver].
func (f *TxFlags) sendToReceiver(cmd *cobra.Command, m chain.MessageType, message json.RawMessage) error {
	if slices.ContainsFunc(m.Fields, func(field chain.MessageField) bool {
		return field.Name == "to" && field.Type == reflect.TypeFor[chain.PublicKey]()
	}) {
		var fields struct {
			To *chain.PublicKey `json:"to"` // nil if the field is optional and omitted
		}
		if err := json.Unmarshal(message, &fields); err != nil {
			return err
		}
		if fields.To != nil {
			if err := f.checkReceiver(cmd, *fields.To); err != nil {
				return err
			}
		}
	}
	return f.send(cmd, message)
}

// checkReceiver returns an error if nobody can sign for the account, which is then probably mistyped. It accepts such
// an account if it already holds funds, as an application's module account does.
func (f *TxFlags) checkReceiver(cmd *cobra.Command, receiver chain.PublicKey) error {
	problem := receiver.CheckOwner()
	_, isWallet := receiver.EVMAddress()
	if problem == nil && (!isWallet || f.Save != "") { // --save must work offline
		return nil
	}
	keys, err := f.prepare()
	if err != nil {
		return f.reportUnsettled(cmd, err)
	}
	ctx, c, done, err := f.API.Open(cmd.Context())
	if err != nil {
		return f.reportUnsettled(cmd, err)
	}
	defer done()
	if problem == nil {
		all, err := c.Bridges(ctx)
		if err != nil {
			return f.reportUnsettled(cmd, fmt.Errorf("check the receiver: %w", err))
		}
		if len(all.Bridges) > 0 {
			return nil
		}
		problem = fmt.Errorf("%w: a wallet address can sign only on a chain with a bridge", chain.ErrNoOwner)
	}
	switch known, err := f.isKnownReceiver(ctx, c, keys, receiver); {
	case err != nil:
		return f.reportUnsettled(cmd, fmt.Errorf("check the receiver, which `%s tx send` would skip: %w",
			f.API.Program.Name, err))
	case known:
		return nil
	}
	return fmt.Errorf("--to %s: %w; check it for a typo, or use `%s tx send` to fund an empty module account",
		receiver, problem, f.API.Program.Name)
}

// isKnownReceiver reports whether receiver holds funds, or the command's idempotency key is already settled. A repeated
// command must report the key's outcome even if the receiver has spent everything since.
func (f *TxFlags) isKnownReceiver(
	ctx context.Context, c *client.Client, keys client.AccountKeys, receiver chain.PublicKey,
) (bool, error) {
	account, err := c.Account(ctx, receiver[:])
	if err != nil {
		return false, err
	}
	for _, balance := range account.Balances {
		if balance != "0" {
			return true, nil
		}
	}
	if f.idempotencyKey == "" {
		return false, nil
	}
	if err := f.trimKey(ctx, c, keys); err != nil {
		return false, err
	}
	record, err := c.KeyRecord(ctx, keys.Account, string(f.idempotencyKey))
	return record != nil, err
}
