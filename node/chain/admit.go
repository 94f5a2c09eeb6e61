package chain

import "errors"

// Admitter is an [App] that sees each client transaction before its messages run. That includes built-in messages such
// as [AddKey] and [Noop], and withdrawals to another chain. Use it for a fee, an allowlist, or a pause. An App without
// it gets [AdmitDefault]. Source: the AnteHandler of the Cosmos SDK.
//
// Admit is a part of the transaction, and has the rules of [App.Execute]. After an error of Admit or of a message, the
// transaction has no effect. So unlike in Cosmos, a rejected transaction pays no fee.
//
// Admit is not called for the leader's own transactions, nor for the messages of upgrades and of the bridge's roles.
// The chain checks their senders itself, and a faulty Admit must not prevent the upgrade that fixes it (PROTOCOL S1).
type Admitter interface {
	Admit(ctx *Context, tx TxInfo) error
}

// TxInfo describes a transaction to an [Admitter]. The [Context] has its sender, its signers and its hash.
type TxInfo struct {
	// Messages has at least one message. Admit must not modify them.
	Messages []Message
	// Bytes is the size of the payload, which the chain stores.
	Bytes int
}

var (
	errNoFunds    = errors.New("only an account that holds a balance can change its keys")
	errNewAccount = errors.New("only an account that holds a balance or has used a nonce can send a no-op")
)

// AdmitDefault admits every transaction, with two exceptions for accounts that hold no balance: they cannot change
// their keys, and they cannot send a [Noop] as their first transaction. These messages never reach the App's handlers,
// so anybody could otherwise generate keys and fill the chain with them. The App must return the error unchanged.
func AdmitDefault(ctx *Context, tx TxInfo) error {
	var refusal error
	for _, m := range tx.Messages {
		if _, changesKeys := m.own.(*KeyMessage); changesKeys {
			refusal = errNoFunds
		} else if m.Type == Noop && ctx.tx.nonce == 0 {
			refusal = errNewAccount
		}
	}
	if refusal == nil {
		return nil
	}
	ctx.overlay.enter()
	cell, err := ctx.overlay.account(ctx.Sender())
	ctx.overlay.leave()
	if err == nil && len(cell.account.holdings) == 0 {
		return refusal
	}
	return err
}

// admit calls the App's Admit for the transaction of ctx, unless the chain checks its sender.
func (ex *execution) admit(ctx *Context, messages []Message) error {
	if messages[0].ofRole {
		return nil
	}
	return ex.callApp(func() error {
		return admitBy(ex.code.app, ctx, TxInfo{Messages: messages, Bytes: len(ctx.tx.raw.Payload)})
	})
}

func admitBy(app App, ctx *Context, tx TxInfo) error {
	if a, ok := app.(Admitter); ok {
		return a.Admit(ctx, tx)
	}
	return AdmitDefault(ctx, tx)
}
