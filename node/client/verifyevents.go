package client

import (
	"context"
	"crypto/ed25519"
	"fmt"

	"github.com/baton-ha/baton/node/api/wire"
	"github.com/baton-ha/baton/node/chain"
)

// VerifyEvents verifies all events of one block, as [Client.AppEvents] returns them without a filter, under the
// processor's public key pub. The key must come from a trusted source, such as the genesis file. VerifyEvents reads one
// proof from the state, and the events of later blocks. The error matches [wire.ErrBadProof] if a node has changed,
// added or removed an event, and [ErrOtherChain] if the proof is not of the chain of [Client.Chain].
func (c *Client) VerifyEvents(ctx context.Context, e *BlockEvents, pub ed25519.PublicKey) error {
	entry, err := c.State(ctx, chain.EventsKey(), pub)
	if err != nil {
		return err
	}
	newest, want, err := chain.DecodeEventsEntry(entry.Value)
	if err != nil {
		return fmt.Errorf("events of block %d: %w: %w", e.Height, wire.ErrBadProof, err)
	}
	last := e
	if last.Height < newest {
		for next, err := range c.AppEvents(ctx, e.Height+1, AppFilter{}) {
			if err != nil {
				return err
			}
			if next.PreviousHash != last.Hash() {
				return fmt.Errorf("events of block %d: those of block %d do not continue them: %w", e.Height,
					next.Height, wire.ErrBadProof)
			}
			if last = next; last.Height >= newest {
				break
			}
		}
	}
	if ctx.Err() != nil && last.Height < newest {
		return fmt.Errorf("events of block %d: %w", e.Height, ctx.Err())
	}
	if last.Height != newest || last.Hash() != want {
		return fmt.Errorf("events of block %d: the state has others: %w", e.Height, wire.ErrBadProof)
	}
	return nil
}
