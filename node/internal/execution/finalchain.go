package execution

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/consensus/replication"
	"github.com/baton-ha/baton/raftify/wait"
)

// FinalChain is the chain that leaves the node: committed and signed blocks, and the state after the newest one. Recent
// blocks are in memory, at least until the store can serve them. Only the finalizer adds blocks. Safe for concurrent
// use.
type FinalChain struct {
	store       *blockstore.Store
	genesis     *block.Block
	holds       atomic.Int64                 // readers of stored states
	exports     atomic.Int64                 // readers of ranges of blocks
	needed      atomic.Pointer[block.Height] // see KeepBlocksAbove
	stateWanted chan struct{}                // holds one element while a checkpoint is requested

	mu     sync.RWMutex
	tip    *chain.State // after the newest final block
	states recentStates
	recent map[block.Height]block.Final
	lowest block.Height         // of recent
	bytes  int                  // of the blocks in recent
	places map[block.Hash]place // of the transactions in the blocks from placed on; the store has the others
	placed block.Height
	events map[block.Height]*block.Events // of recent, only where there are some
	// the blocks of recent from here on were executed here, so their events are known
	executed block.Height
	stored   block.Height  // the store has the final blocks up to here
	installs uint64        // snapshots installed since the start
	changed  chan struct{} // closed and replaced when tip changes
}

// place is where a transaction is in the chain.
type place struct {
	height block.Height
	index  uint32
}

// keepFinals is how many final blocks stay in memory, and keepFinalBytes how large they may be together, once the store
// can serve them.
const (
	keepFinals     = 256
	keepFinalBytes = 64 << 20
)

// keepPlaces is how many places of transactions stay in memory once the store has them. A larger map would not fit into
// the processor's caches.
const keepPlaces = 4096

// NewFinalChain returns the final chain of a store. tip is the state after its newest final block.
func NewFinalChain(store *blockstore.Store, genesis *block.Block, tip *chain.State) *FinalChain {
	return &FinalChain{
		store: store, genesis: genesis, tip: tip, recent: map[block.Height]block.Final{},
		lowest: tip.Height() + 1, places: map[block.Hash]place{}, placed: tip.Height() + 1,
		events: map[block.Height]*block.Events{}, stored: tip.Height(), changed: make(chan struct{}),
		stateWanted: make(chan struct{}, 1),
	}
}

// add appends a block. st is the state after it.
func (f *FinalChain) add(b block.Final, st *chain.State) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.states.add(f.tip, st)
	for len(f.places) > keepPlaces && f.placed <= f.stored {
		f.forgetPlaces()
	}
	f.remember(b)
	if e := st.Events(); e != nil {
		f.events[e.Height] = e
	}
	for ; (len(f.recent) > keepFinals || f.bytes > keepFinalBytes) && f.lowest <= f.stored; f.lowest++ {
		if f.placed == f.lowest {
			f.forgetPlaces()
		}
		f.bytes -= f.recent[f.lowest].Block.Size()
		delete(f.recent, f.lowest)
		delete(f.events, f.lowest)
	}
	f.setTip(st)
}

// forgetPlaces removes the places of the oldest block that has them. The caller holds the lock.
func (f *FinalChain) forgetPlaces() {
	for _, tx := range f.recent[f.placed].Block.Txs {
		delete(f.places, tx.Hash())
	}
	f.placed++
}

// install replaces the chain by a block whose state was transferred here. The store can serve the block.
func (f *FinalChain) install(b block.Final, st *chain.State) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.recent = map[block.Height]block.Final{}
	f.places = map[block.Hash]place{}
	f.bytes = 0
	f.states = recentStates{}
	f.remember(b)
	f.events, f.executed = map[block.Height]*block.Events{}, st.Height()+1
	f.lowest, f.stored = st.Height(), st.Height()
	f.placed = st.Height()
	f.installs++
	f.setTip(st)
}

// Installs returns how many snapshots were installed since the start.
func (f *FinalChain) Installs() uint64 {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.installs
}

// remember keeps a block in memory. The caller holds the lock.
func (f *FinalChain) remember(b block.Final) {
	h := b.Block.Header.Height
	f.recent[h] = b
	f.bytes += b.Block.Size()
	for i, tx := range b.Block.Txs {
		f.places[tx.Hash()] = place{h, uint32(i)}
	}
}

// setTip publishes the newest state. The caller holds the lock.
func (f *FinalChain) setTip(st *chain.State) {
	f.tip = st
	close(f.changed)
	f.changed = make(chan struct{})
}

// setStored records that the store has the final blocks up to h.
func (f *FinalChain) setStored(h block.Height) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.stored = max(f.stored, h)
}

// Stored returns the height up to which the store has the final blocks. A signature that it lacks there is damage.
func (f *FinalChain) Stored() block.Height {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.stored
}

// Genesis returns block 0.
func (f *FinalChain) Genesis() *block.Block { return f.genesis }

// State returns the state after the newest final block.
func (f *FinalChain) State() *chain.State {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.tip
}

// Signers returns the processor keys of all final blocks.
func (f *FinalChain) Signers() block.Signers { return f.State().Signers() }

// Tip returns the newest final block.
func (f *FinalChain) Tip() replication.Ref {
	st := f.State()
	return replication.Ref{Height: st.Height(), Hash: st.BlockHash()}
}

// Height returns the height of the newest final block.
func (f *FinalChain) Height() block.Height { return f.State().Height() }

// Wait returns the newest final state as soon as its height is at least h.
func (f *FinalChain) Wait(ctx context.Context, h block.Height) (*chain.State, error) {
	for {
		f.mu.RLock()
		st, changed := f.tip, f.changed
		f.mu.RUnlock()
		if st.Height() >= h {
			return st, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, fmt.Errorf("wait for height %d: %w", h, ctx.Err())
		}
	}
}

// Final returns a final block. Above the newest one the error is [blockstore.ErrNotFinal].
func (f *FinalChain) Final(h block.Height) (block.Final, error) {
	if h == 0 {
		return block.Final{Block: f.genesis}, nil
	}
	f.mu.RLock()
	b, ok := f.recent[h]
	tip := f.tip.Height()
	f.mu.RUnlock()
	if ok && !b.Signature.IsZero() {
		return b, nil
	}
	if h > tip {
		return block.Final{}, blockstore.ErrNotFinal
	}
	b, err := f.store.Final(h)
	if errors.Is(err, blockstore.ErrNotFinal) { // the block has no signature, and the store does not know that yet
		err = blockstore.MissingSignature(h)
	}
	if err != nil {
		return block.Final{}, fmt.Errorf("read final block %d: %w", h, err)
	}
	return b, nil
}

// RecentSignature returns the signature of a block that is in memory, otherwise the zero signature.
func (f *FinalChain) RecentSignature(h block.Height) block.Signature {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.recent[h].Signature
}

// HashAt returns the hash of the final block at h.
func (f *FinalChain) HashAt(h block.Height) (block.Hash, error) {
	f.mu.RLock()
	b, ok := f.recent[h]
	f.mu.RUnlock()
	if ok {
		return b.Block.Hash(), nil
	}
	hash, err := f.store.HashAt(h)
	if err != nil {
		return block.Hash{}, fmt.Errorf("read hash at %d: %w", h, err)
	}
	return hash, nil
}

// Receipt finds a transaction in the final blocks. It returns false if it is in none of those whose receipts are here.
func (f *FinalChain) Receipt(tx block.Hash) (api.Receipt, bool, error) {
	f.mu.RLock()
	p, ok := f.places[tx]
	tip := f.tip.Height()
	f.mu.RUnlock()
	if !ok {
		h, i, found, err := f.store.Lookup(tx)
		if err != nil {
			return api.Receipt{}, false, fmt.Errorf("look up transaction %v: %w", tx, err)
		}
		if !found || h > tip {
			return api.Receipt{}, false, nil
		}
		p = place{h, i}
	}
	hash, err := f.HashAt(p.height)
	if err != nil {
		return api.Receipt{}, false, err
	}
	return api.Receipt{Hash: tx, Height: p.height, Index: p.index, BlockHash: hash}, true, nil
}

// Events returns the events of a final block, nil if it has none. The error is [blockstore.ErrNotFinal] above the
// newest final block, [blockstore.ErrNoEvents] if this node has not executed the block, and [blockstore.ErrPruned] if
// retention has removed them.
func (f *FinalChain) Events(h block.Height) (*block.Events, error) {
	f.mu.RLock()
	e := f.events[h]
	known := h >= max(f.lowest, f.executed)
	tip := f.tip
	f.mu.RUnlock()
	switch {
	case h > tip.Height():
		return nil, blockstore.ErrNotFinal
	case known:
		return e, nil
	}
	newest, _, err := tip.NewestEvents()
	if err != nil {
		return nil, fmt.Errorf("events of block %d: %w", h, err)
	}
	if h > newest {
		return nil, nil // most chains have no events at all
	}
	return f.store.Events(h)
}

// Outdated reports whether an error comes from reading a state that was pruned since: many blocks above it became
// final, and no result that is based on it is needed any more. st may be nil.
func (f *FinalChain) Outdated(st *chain.State, err error) bool {
	return st != nil && !blockstore.IsDamage(err) && errors.Is(err, blockstore.ErrNotFound) &&
		st.Height() < heightBelow(f.Height(), keepStates)
}

// NewestEvents returns the height and the hash of the newest events in the final state.
func (f *FinalChain) NewestEvents() (block.Height, block.Hash, error) {
	return f.State().NewestEvents()
}

// HoldStates keeps stored states from being pruned until release is called. A step that has begun may still end.
func (f *FinalChain) HoldStates() (release func()) {
	f.holds.Add(1)
	return sync.OnceFunc(func() { f.holds.Add(-1) })
}

// HoldBlocks is HoldStates for the stored blocks.
func (f *FinalChain) HoldBlocks() (release func()) {
	f.exports.Add(1)
	return sync.OnceFunc(func() { f.exports.Add(-1) })
}

// StoreState requests a checkpoint of the newest final state, for a node that cannot reproduce a block (PROTOCOL A2).
// It does not wait.
func (f *FinalChain) StoreState() { wait.Wake(f.stateWanted) }

// KeepBlocksAbove keeps the blocks above a height and their events from being pruned, until the next call.
func (f *FinalChain) KeepBlocksAbove(h block.Height) { f.needed.Store(&h) }
