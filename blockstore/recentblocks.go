package blockstore

import (
	"sync"

	"github.com/baton-ha/baton/blockstore/block"
)

// recentBlocks caches the latest blocks, up to a limit on their total encoded size. It evicts the lowest height first.
type recentBlocks struct {
	mu     sync.RWMutex
	blocks map[block.Height]*block.Block
	lowest block.Height // lowest cached height; meaningless if the cache is empty
	bytes  int64
	limit  int64
}

func newRecentBlocks(limitBytes int64) *recentBlocks {
	return &recentBlocks{blocks: make(map[block.Height]*block.Block), limit: limitBytes}
}

func (r *recentBlocks) get(h block.Height) *block.Block {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.blocks[h]
}

// update evicts the blocks above cut, if cut is not nil, and then caches the given blocks, which must be consecutive
// and end at the new tip.
func (r *recentBlocks) update(cut *block.Height, oldTip block.Height, blocks []*block.Block) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if cut != nil {
		for h := oldTip; h > *cut; h-- {
			r.drop(h)
		}
	}
	for _, b := range blocks {
		if len(r.blocks) == 0 {
			r.lowest = b.Header.Height
		}
		r.lowest = min(r.lowest, b.Header.Height)
		r.drop(b.Header.Height)
		r.blocks[b.Header.Height] = b
		r.bytes += int64(b.Size())
	}
	for ; r.bytes > r.limit && len(r.blocks) > 0; r.lowest++ {
		r.drop(r.lowest)
	}
}

func (r *recentBlocks) clear() {
	r.mu.Lock()
	defer r.mu.Unlock()
	clear(r.blocks)
	r.bytes = 0
}

func (r *recentBlocks) drop(h block.Height) {
	if b, ok := r.blocks[h]; ok {
		r.bytes -= int64(b.Size())
		delete(r.blocks, h)
	}
}
