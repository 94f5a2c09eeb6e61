package evm

import (
	"context"
	"errors"

	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/node/modules/bridge/evm/contract"
	"github.com/baton-ha/baton/node/modules/bridge/evm/ethwire"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

// GuardState has the pause and the delays of a contract. Times are Unix seconds of the external chain.
type GuardState struct {
	// Now is the time of the newest block, and PausedUntil the end of the pause.
	Now, PausedUntil uint64
	// HeldUntil is when the newest payment above a limit is due. It is 0 if all of them are made or stopped.
	HeldUntil uint64
	// KeysAt is when the newest announced sets are due. It is 0 if none are announced.
	KeysAt uint64
	// Pauses counts the pauses and their ends, and Stops the stops.
	Pauses, Stops uint64
}

// Paused reports whether the contract refuses deposits and payments.
func (g *GuardState) Paused() bool { return g.Now < g.PausedUntil }

// Round returns the round that a vote for the action has to name.
func (g *GuardState) Round(action ledger.EmergencyAction) uint64 {
	if action == ledger.EmergencyStop {
		return g.Stops
	}
	return g.Pauses
}

// GuardState reads the newest block, final or not.
func (c *Client) GuardState(ctx context.Context) (g GuardState, err error) {
	err = c.try(ctx, func(p *provider) error {
		w, err := p.view(ctx, c.config.Contract, contract.View("guardState"), latest, 6)
		g = GuardState{w.Uint(0), w.Uint(1), w.Uint(2), w.Uint(3), w.Uint(4), w.Uint(5)}
		return checked(w, err)
	})
	return g, err
}

// Waiting returns the signed calls that wait in the newest block, final or not. It reads all logs since the last time
// that none did.
func (c *Client) Waiting(ctx context.Context) (w contract.Waiting, err error) {
	g, err := c.GuardState(ctx)
	if err != nil || g.HeldUntil == 0 && g.KeysAt == 0 {
		return w, err
	}
	err = c.try(ctx, func(p *provider) error {
		w = contract.Waiting{}
		from, err := p.viewUint(ctx, c.config.Contract, "waitingSince")
		if err != nil {
			return err
		}
		head, err := p.head(ctx, latest)
		for err == nil && from <= head {
			var logs []ethwire.Log
			logs, from, err = p.allLogs(ctx, c.config.Contract, from, head)
			for i := 0; i < len(logs) && err == nil; i++ {
				err = w.Apply(&logs[i])
			}
		}
		return err
	})
	return w, err
}

// Keys describes the sets of a contract.
type Keys struct {
	Version uint64
	// Hash is their [ledger.Sets.Hash].
	Hash [32]byte
	// Successor is the contract to which this one has moved with these sets, or zero.
	Successor ethsig.Address
}

// Keys reads the newest block, final or not.
func (c *Client) Keys(ctx context.Context) (k Keys, err error) {
	err = c.try(ctx, func(p *provider) error {
		w, err := p.views(ctx, c.config.Contract, latest, "successor", "version", "sets")
		k = Keys{Successor: w.Address(0), Version: w.Uint(1), Hash: w.Word(2)}
		return checked(w, err)
	})
	return k, err
}

// Guard sends a signed call to pause, resume or stop. Repeat it as [Client.Pay], until the contract has another round.
func (c *Client) Guard(ctx context.Context, o *ledger.SignedEmergencyCall) (tx string, err error) {
	return text(c.post(ctx, task{o.Action.String(), o.Round}, &c.config.Contract, nil, contract.Guard(o)))
}

// Call sends a call to the contract, and returns when the transaction is in a block.
func (c *Client) Call(ctx context.Context, data []byte) (tx string, err error) {
	return txOf(c.execute(ctx, &c.config.Contract, nil, data))
}

// Refused reports whether err is a [RefusedError] with this name of an error of the contract, such as "Paused".
func Refused(err error, reason string) bool {
	refused, ok := errors.AsType[*RefusedError](err)
	return ok && refused.Reason == reason
}
