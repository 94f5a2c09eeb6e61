package statemachine

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/codec"
)

// DryRun describes what a transaction would do if it were the only transaction in the next block.
type DryRun struct {
	Tx *Tx
	// Events contains the events that the transaction would emit, and the height of the block.
	Events block.Events
	// Balances lists the balances that would change, ordered by account and asset.
	Balances []BalanceChange
}

// BalanceChange is one balance before and after a transaction.
type BalanceChange struct {
	Account       chain.PublicKey
	Asset         string
	Before, After chain.Amount
}

// DryRun executes a transaction on top of s at time nowMs (Unix milliseconds), and discards the changes. An unsigned
// transaction is treated as if all keys of its account had signed it. If the transaction is rejected, the error is a
// [*TxError]. Otherwise an error is [ErrNoCode], a context error or a storage error. Canceling ctx stops the execution
// at its next state access.
//
// Unlike a real block, a dry run does not execute due scheduled messages first. It rejects a transaction that calls
// [chain.Context.Load] or contains a disabled message type.
func (e *Executor) DryRun(
	ctx context.Context, s *State, raw *block.Tx, nowMs int64, disabled ...string,
) (*DryRun, error) {
	tx, err := e.parseForDryRun(s, raw)
	if err != nil {
		return nil, err
	}
	if tx.LeaderOnly() {
		return nil, tx.leaderOnlyError()
	}
	ex, err := e.newExecution(s, max(nowMs, s.timeMs))
	if err != nil {
		return nil, err
	}
	if ex.genesis, err = e.genesisHash(); err != nil {
		return nil, err
	}
	ex.overlay.ctx = ctx
	ex.due.done = true
	fault, err := ex.runIsolated(func() (*TxError, error) { // in the same order as [Executor.Build]
		if _, fault, err := ex.checkTx(tx); fault != nil || err != nil {
			return fault, err
		}
		if fault := tx.checkEnabled(disabled); fault != nil {
			return fault, nil
		}
		return ex.execute(tx)
	})
	switch {
	case ctx.Err() != nil:
		return nil, fmt.Errorf("dry run: %w", ctx.Err())
	case err != nil:
		return nil, fmt.Errorf("dry run: %w", err)
	case ex.loads.missing != "":
		return nil, rejectf(codeOracleFailed, "a dry run cannot fetch oracle data (request %s)",
			codec.Quote([]byte(ex.loads.missing)))
	case fault != nil:
		return nil, fault
	}
	balances, err := ex.overlay.balanceChanges()
	if err != nil {
		return nil, fmt.Errorf("dry run: %w", err)
	}
	return &DryRun{Tx: tx, Events: block.Events{Height: ex.height, List: ex.overlay.events}, Balances: balances}, nil
}

// parseForDryRun parses a transaction, and verifies its signatures if it has any. An unsigned transaction bypasses
// Parse, because Parse caches every transaction that it accepts as verified.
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

// balanceChanges returns the balances that differ between the overlay and its base state.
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
