package execution

import (
	"context"
	"errors"
	"slices"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain/statemachine"
)

// ErrStateGone is returned by [FinalChain.StateAt] when the requested state is neither held nor in memory.
var ErrStateGone = errors.New("the state at this height is no longer available")

const (
	// recentBlocks limits the number of old states retained, and recentBytes limits the memory that only they keep
	// alive. Block size is not a usable estimate of that memory, because a small transaction may replace large
	// entries.
	recentBlocks = 256
	recentBytes  = 32 << 20
	// blocksAfterRequest is how long the longer retention lasts. After a call of [FinalChain.StateAt], the node
	// retains up to [recentBlocks] old states until the chain has grown by this many blocks.
	blocksAfterRequest = 10_000
)

// recentStates retains the states just below the tip, so that clients can query several nodes at the same height and
// compare the responses even on a busy chain. Old states keep replaced Merkle nodes in memory, so unless a client has
// recently asked for a specific height, only the few states that the [stateCache] also keeps are retained.
type recentStates struct {
	until block.Height // the longer retention stops when the chain passes this height
	list  []*statemachine.State
}

// add retains parent, the state before the new tip, and evicts the oldest states that exceed the limits.
func (r *recentStates) add(parent, tip *statemachine.State) {
	limit := maxCachedStates - 1
	if parent.Height() < r.until {
		limit = recentBlocks
	}
	r.list = append(r.list, parent)
	for len(r.list) > limit ||
		len(r.list) > 0 && tip.Map().ReplacedBytes()-r.list[0].Map().ReplacedBytes() > recentBytes {
		r.list = slices.Delete(r.list, 0, 1)
	}
}

// StateAt waits until block h is final and returns the state after it. The latest state is always available. An older
// state is available if it is held (see [FinalChain.HoldHeight]) or very recent. Otherwise StateAt returns
// [ErrStateGone]. It can also return the error of ctx, or an error of the store.
func (f *FinalChain) StateAt(ctx context.Context, h block.Height) (*statemachine.State, error) {
	if st, err := f.held.read(f.store, h); st != nil || err != nil {
		return st, err
	}
	f.mu.Lock()
	f.states.until = f.tip.Height() + blocksAfterRequest
	f.mu.Unlock()
	if st, err := f.Wait(ctx, h); err != nil || st.Height() == h {
		return st, err
	}
	f.mu.RLock()
	defer f.mu.RUnlock()
	if i := slices.IndexFunc(f.states.list, func(st *statemachine.State) bool { return st.Height() == h }); i >= 0 {
		return f.states.list[i], nil
	}
	return nil, ErrStateGone
}
