package evm

import (
	"context"
	"fmt"

	"github.com/baton-ha/baton/node/modules/bridge/evm/contract"
	"github.com/baton-ha/baton/node/modules/bridge/evm/ethwire"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

// GuardState describes the contract's current pause and the calls that are waiting for its delay. Times are Unix
// timestamps on the external chain.
type GuardState struct {
	// Now is the timestamp of the latest block, and PausedUntil is when the pause ends.
	Now, PausedUntil uint64
	// HeldUntil is when the latest payment that is held for exceeding a limit becomes payable. It is 0 once all held
	// payments have been made or stopped.
	HeldUntil uint64
	// KeysAt is when the most recently announced keys and settings can be installed. It is 0 if no change is
	// announced.
	KeysAt uint64
	// Pauses and Stops count the pause and stop actions that the contract has executed.
	Pauses, Stops uint64
}

// Paused reports whether the contract refuses deposits and payments.
func (g *GuardState) Paused() bool { return g.Now < g.PausedUntil }

// Round returns the round number that signatures for the next such action must cover. It increases with every action,
// which prevents replays.
func (g *GuardState) Round(action ledger.EmergencyAction) uint64 {
	if action == ledger.EmergencyStop {
		return g.Stops
	}
	return g.Pauses
}

// GuardState returns the contract's guard state at the latest block, whether or not that block is final.
func (c *Client) GuardState(ctx context.Context) (GuardState, error) {
	return query(ctx, c, func(p *provider) (GuardState, error) { return c.guardState(ctx, p, latest) })
}

func (c *Client) guardState(ctx context.Context, p *provider, block any) (GuardState, error) {
	w, err := p.callView(ctx, c.config.Contract, contract.EncodeView("guardState"), block, 6)
	g := GuardState{w.Uint(0), w.Uint(1), w.Uint(2), w.Uint(3), w.Uint(4), w.Uint(5)}
	return g, checkDecoded(w, err)
}

// PendingCalls returns the held payments and announced key changes that are pending in the contract at the latest
// block, final or not. It reconstructs them by replaying the logs since the last time that nothing was pending.
func (c *Client) PendingCalls(ctx context.Context) (contract.PendingCalls, error) {
	return query(ctx, c, func(p *provider) (w contract.PendingCalls, err error) {
		head, err := p.finalBlock(ctx, finality{tag: latest})
		if err != nil {
			return w, err
		}
		g, err := c.guardState(ctx, p, ethwire.Quantity(head))
		if g.Paused() {
			w.PausedUntil = g.PausedUntil
		}
		if err != nil || g.HeldUntil == 0 && g.KeysAt == 0 {
			return w, err
		}
		from, err := p.viewUint(ctx, c.config.Contract, "waitingSince")
		if err != nil {
			return w, err
		}
		scan := logScan{address: c.config.Contract, topics: contract.PendingCallTopics(), from: from, end: head + 1}
		for err == nil && !scan.done() {
			var logs []ethwire.Log
			logs, err = scan.nextPatiently(ctx, p)
			for i := 0; i < len(logs) && err == nil; i++ {
				err = w.Apply(&logs[i])
			}
		}
		if err == nil && (g.HeldUntil != 0 && len(w.Payments) == 0 || g.KeysAt != 0 && len(w.Sets) == 0) {
			err = fmt.Errorf("%w for a held payment or an announced key change", ErrNoLog)
		}
		return w, err
	})
}

// Keys identifies the keys and settings that are installed in a contract.
type Keys struct {
	Version uint64
	// Hash is the [ledger.Sets.Hash] of the installed keys and settings.
	Hash [32]byte
}

// Keys returns the version and hash of the contract's keys and settings at the latest block, final or not.
func (c *Client) Keys(ctx context.Context) (Keys, error) {
	return query(ctx, c, func(p *provider) (Keys, error) {
		w, err := p.callGetters(ctx, c.config.Contract, latest, "version", "sets")
		k := Keys{Version: w.Uint(0), Hash: w.Word(1)}
		return k, checkDecoded(w, err)
	})
}

// Call sends a transaction with the given call data to the contract, waits until it is mined, and returns its hash.
// The call may be sent twice, so the contract must refuse a repetition.
func (c *Client) Call(ctx context.Context, data []byte) (tx string, err error) {
	return txHashOf(c.sendAndWait(ctx, repeatable, &c.config.Contract, nil, data))
}
