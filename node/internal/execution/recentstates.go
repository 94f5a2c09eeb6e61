package execution

import (
	"context"
	"errors"
	"slices"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
)

// ErrStateGone is returned by [FinalChain.StateAt] for a state that is not in memory any more.
var ErrStateGone = errors.New("the state of this height is not in memory any more")

const (
	// recentBlocks bounds the number of old states, and recentBytes the memory that only they keep alive. The size of
	// the blocks is no measure of it: a short transaction may replace large entries.
	recentBlocks = 256
	recentBytes  = 32 << 20
	// blocksAfterRequest is the number of blocks after a request during which old states are kept.
	blocksAfterRequest = 10_000
)

// recentStates has the states below the tip, with which clients compare the answers of several nodes on a busy chain.
// Old states keep replaced nodes alive, so there are none unless a client has asked lately.
type recentStates struct {
	until block.Height // no state is kept above this height
	list  []*chain.State
}

// add keeps the state before a new tip.
func (r *recentStates) add(parent, tip *chain.State) {
	if parent.Height() >= r.until {
		*r = recentStates{}
		return
	}
	r.list = append(r.list, parent)
	for len(r.list) > recentBlocks ||
		len(r.list) > 0 && tip.Map().ReplacedBytes()-r.list[0].Map().ReplacedBytes() > recentBytes {
		r.list = slices.Delete(r.list, 0, 1)
	}
}

// StateAt waits until block h is final and returns the state after it. It returns [ErrStateGone] unless that state is
// the newest, or is one of the last states and became final after an earlier call.
func (f *FinalChain) StateAt(ctx context.Context, h block.Height) (*chain.State, error) {
	f.mu.Lock()
	f.states.until = f.tip.Height() + blocksAfterRequest
	f.mu.Unlock()
	if st, err := f.Wait(ctx, h); err != nil || st.Height() == h {
		return st, err
	}
	f.mu.RLock()
	defer f.mu.RUnlock()
	if i := slices.IndexFunc(f.states.list, func(st *chain.State) bool { return st.Height() == h }); i >= 0 {
		return f.states.list[i], nil
	}
	return nil, ErrStateGone
}
