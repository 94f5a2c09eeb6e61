package chain

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/codec"
)

// DryRun is what a transaction would do as the only one of the next block.
type DryRun struct {
	Tx *Tx
	// Events has the events and the height of that block.
	Events block.Events
	// Balances has the balances that would change, ordered by account and asset.
	Balances []BalanceChange
}

// BalanceChange is one balance before and after a transaction.
type BalanceChange struct {
	Account       PublicKey
	Asset         string
	Before, After Amount
}

// DryRun executes a transaction on top of s, at the time nowMs in Unix milliseconds, and keeps nothing. A transaction
// without any signature counts as signed by all keys of its account. A refusal is a [*TxError]. Other errors are
// [ErrNoCode], those of ctx and those of the node store. When ctx ends, DryRun ends with the next access to the state.
//
// Scheduled messages are not executed first, and a transaction that calls [Context.Load] is rejected.
// So is one with a message of a disabled type.
func (e *Executor) DryRun(
	ctx context.Context, s *State, raw *block.Tx, nowMs int64, disabled ...string,
) (*DryRun, error) {
	tx, err := e.parseForDryRun(s, raw)
	if err != nil {
		return nil, err
	}
	if tx.LeaderOnly() {
		return nil, txErrorf(Rejected, "only the leader sends %s", tx.messages[0].Type)
	}
	if fault := tx.checkEnabled(disabled); fault != nil {
		return nil, fault
	}
	ex, err := e.start(s, max(nowMs, s.timeMs))
	if err != nil {
		return nil, err
	}
	if ex.genesis, err = e.genesisHash(); err != nil {
		return nil, err
	}
	ex.overlay.ctx = ctx
	ex.due.over = true
	fault, err := ex.attempt(func() (*TxError, error) { return ex.checkAndExecute(tx) })
	switch {
	case ctx.Err() != nil:
		return nil, fmt.Errorf("dry run: %w", ctx.Err())
	case err != nil:
		return nil, fmt.Errorf("dry run: %w", err)
	case ex.loads.missing != "":
		return nil, txErrorf(Rejected, "a dry run cannot load %s from outside", codec.Quoted([]byte(ex.loads.missing)))
	case fault != nil:
		return nil, fault
	}
	balances, err := ex.overlay.balanceChanges()
	if err != nil {
		return nil, fmt.Errorf("dry run: %w", err)
	}
	return &DryRun{Tx: tx, Events: block.Events{Height: ex.height, List: ex.overlay.events}, Balances: balances}, nil
}

// parseForDryRun verifies the signatures of a transaction that has any. An unsigned one must not pass Parse, which
// remembers its transactions as verified.
func (e *Executor) parseForDryRun(s *State, raw *block.Tx) (*Tx, error) {
	if !raw.Signature.IsZero() || len(raw.Signatures) > 0 {
		return e.Parse(raw)
	}
	tx, fault := e.decode(raw)
	if fault != nil {
		return nil, fault
	}
	a, err := readAccount(s.tree, tx.sender)
	if err != nil {
		return nil, fmt.Errorf("dry run: %w", err)
	}
	tx.signers = a.keysOf(tx.sender).PublicKeys
	return tx, nil
}

// balanceChanges returns the balances that differ from those of the base.
func (o *overlay) balanceChanges() ([]BalanceChange, error) {
	var changes []BalanceChange
	for key, cell := range o.accounts {
		if !cell.changed {
			continue
		}
		old, err := readAccount(o.base, key)
		if err != nil {
			return nil, err
		}
		for _, h := range slices.Concat(old.holdings, cell.account.holdings) {
			if before, after := old.balance(h.asset), cell.account.balance(h.asset); before.Cmp(after) != 0 {
				changes = append(changes, BalanceChange{Account: key, Asset: h.asset, Before: before, After: after})
			}
		}
	}
	slices.SortFunc(changes, func(a, b BalanceChange) int {
		return cmp.Or(bytes.Compare(a.Account[:], b.Account[:]), cmp.Compare(a.Asset, b.Asset))
	})
	return slices.Compact(changes), nil
}
