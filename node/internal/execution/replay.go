package execution

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/merkle"
	"github.com/baton-ha/baton/node/chain/statemachine"
)

// replayCache is the cache size, in bytes, for the stored state that a replay starts from.
const replayCache = 32 << 20

// Replay executes the stored blocks after st, up to height to, with the current version.
func (e *Engine) Replay(ctx context.Context, st *statemachine.State, to block.Height) (*statemachine.State, error) {
	for st.Height() < to {
		b, err := e.cfg.Store.Block(st.Height() + 1)
		if err == nil {
			st, err = e.cfg.Executor.Replay(st, b)
		}
		if err = errors.Join(err, ctx.Err()); err != nil {
			return nil, fmt.Errorf("replay blocks with the current version: %w", err)
		}
	}
	return st, nil
}

// StateBefore returns the oldest stored state that was written by the current application version and is at most
// blocks behind end. A fast chain may have no checkpoint that recent, so StateBefore then advances an older one.
func (e *Engine) StateBefore(
	ctx context.Context, end *statemachine.State, blocks block.Height,
) (*statemachine.State, error) {
	store, last := e.cfg.Store, end.LastSwitch()
	all, err := store.Checkpoints()
	if err != nil {
		return nil, fmt.Errorf("list stored states: %w", err)
	}
	if last == 0 && end.Height() <= blocks && store.Base() <= 1 {
		// The application's Genesis function may have changed since block 0 was created. In that case, fall back to a
		// stored state.
		_, st, err := e.cfg.Executor.Genesis(store, merkle.WithCacheBytes(replayCache))
		if err == nil && !st.IsPlaceholder() {
			return st, nil
		}
	}
	all = slices.DeleteFunc(all, func(cp blockstore.Checkpoint) bool {
		return last > 0 && cp.Height <= last || max(cp.Height, 1) < store.Base() || cp.Height > end.Height()
	})
	if len(all) == 0 || blocks == 0 {
		return end, nil
	}
	from := heightBelow(end.Height(), blocks)
	cp := all[len(all)-1]
	if i := slices.IndexFunc(all, func(cp blockstore.Checkpoint) bool { return cp.Height >= from }); i >= 0 {
		cp = all[i]
	}
	b, err := store.Block(cp.Height)
	if err != nil {
		return nil, fmt.Errorf("failed to read checkpoint block %d: %w", cp.Height, err)
	}
	st, err := statemachine.LoadState(store, cp.Root, cp.RootNode, cp.Height, cp.Hash, b.Header.TimeMs,
		merkle.WithCacheBytes(replayCache))
	if err != nil {
		return nil, err
	}
	return e.Replay(ctx, e.cfg.Executor.RestoreMerged(st, from, store), from)
}
