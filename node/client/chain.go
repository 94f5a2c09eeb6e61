package client

import (
	"context"
	"errors"
	"fmt"

	"github.com/baton-ha/baton/blockstore/block"
)

// ErrOtherChain is returned when a node serves a chain other than [Options.Chain].
var ErrOtherChain = errors.New("the node serves another chain")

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
// valid. Users with accounts on several chains of the same ID should therefore set Options.Chain from the genesis file.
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
	if zero.Height != 0 || want.ID != "" && want.ID != got.ID || !want.Genesis.IsZero() && want.Genesis != got.Genesis {
		return Chain{}, fmt.Errorf("%w: %q with genesis block %s", ErrOtherChain, got.ID, got.Genesis)
	}
	c.chain.CompareAndSwap(nil, &got)
	return *c.chain.Load(), nil
}
