package evm

import (
	"context"
	"errors"
	"fmt"
	"math"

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
	// Pauses counts the pauses, and Stops the stops.
	Pauses, Stops uint64
}

// Paused reports whether the contract refuses deposits and payments.
func (g *GuardState) Paused() bool { return g.Now < g.PausedUntil }

// Round returns the round that a signature for the action has to name.
func (g *GuardState) Round(action ledger.EmergencyAction) uint64 {
	if action == ledger.EmergencyStop {
		return g.Stops
	}
	return g.Pauses
}

// GuardState reads the newest block, final or not.
func (c *Client) GuardState(ctx context.Context) (GuardState, error) {
	return ask(ctx, c, func(p *provider) (GuardState, error) { return c.guardState(ctx, p, latest) })
}

func (c *Client) guardState(ctx context.Context, p *provider, block any) (GuardState, error) {
	w, err := p.view(ctx, c.config.Contract, contract.View("guardState"), block, 6)
	g := GuardState{w.Uint(0), w.Uint(1), w.Uint(2), w.Uint(3), w.Uint(4), w.Uint(5)}
	return g, checked(w, err)
}

// Waiting returns the signed calls that wait in the newest block, final or not. It reads all logs since the last time
// that none did.
func (c *Client) Waiting(ctx context.Context) (contract.Waiting, error) {
	return ask(ctx, c, func(p *provider) (w contract.Waiting, err error) {
		head, err := p.final(ctx, finality{tag: latest})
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
		logs, err := p.logs(ctx, c.config.Contract, contract.WaitingTopics(), from, head, math.MaxInt)
		for i := 0; i < len(logs) && err == nil; i++ {
			err = w.Apply(&logs[i])
		}
		if err == nil && (g.HeldUntil != 0 && len(w.Payments) == 0 || g.KeysAt != 0 && len(w.Sets) == 0) {
			err = fmt.Errorf("%w of a signed call that waits", ErrNoLog)
		}
		return w, err
	})
}

// Keys describes the sets of a contract.
type Keys struct {
	Version uint64
	// Hash is their [ledger.Sets.Hash].
	Hash [32]byte
}

// Keys reads the newest block, final or not.
func (c *Client) Keys(ctx context.Context) (Keys, error) {
	return ask(ctx, c, func(p *provider) (Keys, error) {
		w, err := p.views(ctx, c.config.Contract, latest, "version", "sets")
		k := Keys{Version: w.Uint(0), Hash: w.Word(1)}
		return k, checked(w, err)
	})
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
