package statemachine

import (
	"errors"
	"fmt"

	"github.com/baton-ha/baton/node/chain"
)

var (
	errNoFunds    = errors.New("only an account that holds a balance can change its keys")
	errNewAccount = errors.New("only an account that holds a balance or has used a nonce can send a no-op")
)

// checkEmptyAccount is the spam protection that [chain.AdmitEmptyAccounts] turns off.
func checkEmptyAccount(ctx *callContext, messages []txMessage) error {
	var refusal error
	for _, m := range messages {
		if _, changesKeys := m.builtin.(*accountKeyMessage); changesKeys {
			refusal = errNoFunds
		} else if m.Type == chain.Noop && ctx.tx.nonce == 0 {
			refusal = errNewAccount
		}
	}
	if refusal == nil {
		return nil
	}
	ctx.overlay.beginContextCall()
	cell, err := ctx.overlay.account(ctx.Sender())
	ctx.overlay.endContextCall()
	if err == nil && len(cell.account.holdings) == 0 {
		return refusal
	}
	return err
}

// admit runs the spam protection and then the App's admission check for the current transaction. It skips messages
// that require a role, such as upgrade messages, because the chain authorizes their senders itself.
func (ex *execution) admit(ctx *callContext, messages []txMessage) error {
	if messages[0].privileged {
		return nil
	}
	return ex.callApp(func() error {
		if !ex.code.AdmitsEmpty { // checked first, because a fee may take the account's whole balance
			if err := checkEmptyAccount(ctx, messages); err != nil {
				return err
			}
		}
		if ex.code.Admit == nil {
			return nil
		}
		list := ex.admitted[:len(messages):len(messages)]
		for i := range messages {
			list[i] = messages[i].public()
		}
		return ex.code.Admit(ctx.public(), chain.TxInfo{
			Messages: list, Bytes: len(ctx.tx.raw.Payload), IdempotencyKey: ctx.tx.idempotencyKey,
		})
	})
}

// UpgradeWarnings returns warnings to show an operator before the chain is upgraded from state s to version. It
// currently warns only if the new version drops the admission check. A rehearsal cannot detect that, because it
// replays only transactions that were accepted.
func (e *Executor) UpgradeWarnings(s *State, version string) []string {
	running, next := e.codeFor(s.ChainVersion()), e.codeFor(version)
	switch {
	case running != nil && running.Admit == nil, next != nil && next.HasOnAdmit:
		return nil
	case next != nil && next.Admit != nil && (running == nil || !running.HasOnAdmit):
		return nil // the next version charges the Ledger's fee
	case running == nil || next == nil:
		return []string{fmt.Sprintf("cannot check whether version %s drops the admission check (chain.OnAdmit) of %s: "+
			"run `upgrade rehearse` on a node whose binary contains both versions", version, s.ChainVersion())}
	}
	return []string{fmt.Sprintf("version %s drops the admission check (chain.OnAdmit) of %s: its fees and access "+
		"control will no longer apply", version, s.ChainVersion())}
}
