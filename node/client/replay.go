package client

import (
	"context"
	"fmt"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
)

// Replay returns all that [OpenReplay] needs to execute a final transaction again. With Options.Signers it verifies the
// signature of the block, which covers the rest. The code not_found also means that the node has pruned the state.
func (c *Client) Replay(ctx context.Context, tx block.Hash) (*api.Replay, error) {
	r, err := get[api.Replay](ctx, c, "/v1/transactions/"+tx.String()+"/replay", 2*blockAnswerBytes)
	if err != nil {
		return nil, err
	}
	if err := checkReplay(&r); err != nil {
		return nil, err
	}
	if r.Block.Transactions[r.Index].Hash != tx {
		return nil, fmt.Errorf("replay of %s: the answer is for another transaction: %w", tx, api.ErrBadProof)
	}
	if c.opts.Signers.First == (block.Key{}) {
		return &r, nil
	}
	signers, err := c.Signers(ctx)
	if err != nil {
		return nil, err
	}
	own, err := c.Chain(ctx)
	if err == nil {
		err = r.Block.Verify(own.Genesis, signers)
	}
	if err != nil {
		return nil, fmt.Errorf("replay of %s: %w", tx, err)
	}
	return &r, nil
}

// checkReplay checks the hashes of the block and of its parent.
func checkReplay(r *api.Replay) error {
	if r.Block == nil || int(r.Index) >= len(r.Block.Transactions) {
		return fmt.Errorf("replay without a transaction: %w", api.ErrBadProof)
	}
	if _, err := r.Block.Recompute(); err != nil {
		return err
	}
	if hash, err := r.Parent.Hash(); err != nil || hash != r.Block.ParentHash {
		return fmt.Errorf("replay with another parent of block %d: %w", r.Block.Height, api.ErrBadProof)
	}
	return nil
}

// OpenReplay verifies a replay against the hash of its block, and prepares its transaction for the version of the
// application that has executed it. modules are those of the program. The errors are [api.ErrBadProof], and those of
// [api.Block.Recompute] and [chain.NewTxReplay].
func OpenReplay(r *api.Replay, modules []chain.Module, apps ...chain.App) (*chain.TxReplay, error) {
	if err := checkReplay(r); err != nil {
		return nil, err
	}
	nodes := make([][]byte, len(r.Nodes))
	for i, n := range r.Nodes {
		nodes[i] = n
	}
	return chain.NewTxReplay(new(r.Parent.Raw()), r.Block.Raw(), int(r.Index), nodes, modules, apps...)
}
