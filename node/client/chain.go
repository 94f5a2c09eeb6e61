package client

import (
	"context"
	"fmt"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api/wire"
)

// ErrOtherChain is returned when a block or a proof belongs to another chain than that of [Client.Chain].
var ErrOtherChain = wire.ErrOtherChain

// Chain identifies the chain for which a transaction is signed.
type Chain struct {
	// ID is the chain id.
	ID string
	// Genesis is the hash of block 0. A transaction that names it is valid only on that chain. If it is zero, the
	// transaction is valid on every chain with the same ID.
	Genesis block.Hash
}

// Chain returns the chain of the cluster. It reads the parts that [Options.Chain] does not have from the first node
// that answers, and keeps them.
//
// The client trusts that node. A malicious node could name another chain, on which the next transactions would then be
// valid, and whose proofs the client would accept if the same key signs them. So set Options.Chain from the genesis
// file.
func (c *Client) Chain(ctx context.Context) (Chain, error) {
	if known := c.chain.Load(); known != nil {
		return *known, nil
	}
	want := c.opts.Chain
	if want.ID != "" && !want.Genesis.IsZero() {
		return want, nil
	}
	zero, err := c.Block(ctx, 0)
	if err != nil {
		return Chain{}, err
	}
	hash, err := zero.Recompute()
	if err != nil {
		return Chain{}, fmt.Errorf("read the genesis block: %w", err)
	}
	got := Chain{ID: zero.ChainID, Genesis: hash}
	if zero.Height != 0 {
		return Chain{}, fmt.Errorf("%w: its first block has height %d", ErrOtherChain, zero.Height)
	}
	c.chain.CompareAndSwap(nil, &got)
	return *c.chain.Load(), nil
}

// checkChain returns ErrOtherChain if a block names another chain than the client's, as far as that is known.
func (c *Client) checkChain(blocks ...*Block) error {
	want := c.opts.Chain
	if known := c.chain.Load(); known != nil {
		want = *known
	}
	for _, b := range blocks {
		if b == nil {
			return wire.ErrBadBlock
		}
		if want.ID != "" && want.ID != b.ChainID || !want.Genesis.IsZero() && want.Genesis != b.ChainGenesis() {
			return fmt.Errorf("%w: %q with genesis block %s", ErrOtherChain, b.ChainID, b.ChainGenesis())
		}
	}
	return nil
}
