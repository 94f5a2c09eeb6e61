package reads

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/merkle"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
)

const (
	// replayCache is the cache for the stored state that a replay begins with.
	replayCache = 16 << 20
	// maxFromGenesis is the highest block whose replay begins at block 0 when no stored state is old enough.
	maxFromGenesis = 10_000
	// replayPause is the time without a replay after one, as a multiple of its duration. Any client can ask for them.
	replayPause = 3
)

// Replay returns all that is needed to execute a final transaction again. It executes the blocks since the newest
// stored state before the transaction. One replay runs at a time, and replays take at most a quarter of one core. The
// API's 429 asks other clients to wait.
func (r *Reader) Replay(ctx context.Context, tx block.Hash) (api.Replay, error) {
	receipt, err := r.finalReceipt(ctx, tx)
	if err != nil {
		return api.Replay{}, err
	}
	select {
	case r.replaySlot <- struct{}{}:
		defer func() { <-r.replaySlot }()
	default:
		return api.Replay{}, api.Overloaded(0)
	}
	if wait := time.Until(r.nextReplay); wait > 0 {
		return api.Replay{}, api.Overloaded(wait)
	}
	began := time.Now()
	defer func() { r.nextReplay = time.Now().Add(replayPause * time.Since(began)) }()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(r.running, cancel)() //nolint:contextcheck // a replay also ends with the node
	defer r.cfg.Final.HoldStates()()

	out, err := r.replay(ctx, receipt)
	if errors.Is(err, chain.ErrNoCode) || errors.Is(err, merkle.ErrWitnessSize) {
		return out, api.Rejected(fmt.Sprintf("this node cannot execute block %d again: %v", receipt.Height, err))
	}
	return out, r.ClientError(nil, err)
}

// finalReceipt returns the receipt of a transaction whose block is final here. A node that is behind catches up before
// it answers 404, or else answers 503: clients treat a 404 as final, and ask no other node.
func (r *Reader) finalReceipt(ctx context.Context, tx block.Hash) (api.Receipt, error) {
	for caughtUp := false; ; caughtUp = true {
		receipt, found, err := r.Receipt(ctx, tx)
		if err != nil || found && receipt.Height <= r.cfg.Final.Height() {
			return receipt, err
		}
		if caughtUp {
			return receipt, api.NotFound("no final transaction " + tx.String() + " is known here")
		}
		if _, err := r.ConsistentState(ctx); err != nil {
			return receipt, err
		}
	}
}

func (r *Reader) replay(ctx context.Context, of api.Receipt) (api.Replay, error) {
	st, err := r.storedStateBefore(ctx, of.Height)
	if err != nil {
		return api.Replay{}, err
	}
	var parent block.Final
	for h := st.Height(); h < of.Height; h++ {
		if parent, err = r.Final(ctx, h); err == nil && h > st.Height() {
			st, _, err = r.cfg.Executor.Restore(st, parent.Block, r.cfg.Store)
		}
		if err = errors.Join(err, ctx.Err()); err != nil {
			return api.Replay{}, err
		}
	}
	f, err := r.Final(ctx, of.Height)
	if err != nil {
		return api.Replay{}, err
	}
	nodes, effects, err := r.cfg.Executor.Witness(ctx, st, f.Block, int(of.Index))
	if err != nil {
		return api.Replay{}, err
	}
	out := api.Replay{
		Block: api.NewBlock(f, r.Signers()), Index: of.Index, Parent: api.NewHeader(&parent.Block.Header),
		Effects: append([]string{}, effects...),
	}
	for _, n := range nodes {
		out.Nodes = append(out.Nodes, n)
	}
	return out, nil
}

// storedStateBefore returns the newest state below a height that needs no block to be executed.
func (r *Reader) storedStateBefore(ctx context.Context, h block.Height) (*chain.State, error) {
	store := r.cfg.Store
	all, err := store.Checkpoints()
	if err != nil {
		return nil, fmt.Errorf("look for stored states: %w", err)
	}
	for _, cp := range slices.Backward(all) {
		if cp.Height >= h {
			continue
		}
		f, err := r.Final(ctx, cp.Height)
		if err != nil {
			return nil, err
		}
		return chain.LoadState(store, cp.Root, cp.RootNode, cp.Height, cp.Hash, f.Block.Header.TimeMs,
			merkle.WithCacheBytes(replayCache))
	}
	if h > maxFromGenesis || store.Base() > 1 {
		return nil, api.NotFound(fmt.Sprintf(
			"this node keeps no state from before block %d: ask one with state.archive or a higher state.keep", h))
	}
	_, st, err := r.cfg.Executor.Genesis(nil)
	return st, err
}
