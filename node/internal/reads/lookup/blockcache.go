package lookup

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
)

const (
	// maxBlockFetches limits the concurrent requests for blocks. A peer serves only a few fast sync requests at a time,
	// and rejects the others, so further lookups wait here.
	maxBlockFetches = 4
	// maxCachedBlocks is the number of fetched blocks that a blockCache keeps.
	maxCachedBlocks = 8
	// blockLifetime is how long it keeps them. It is short, because some callers use a lookup to learn whether a peer
	// still stores a block.
	blockLifetime = 2 * time.Second
)

// blockCache fetches blocks from peers, and keeps the latest few. Each receipt needs its whole block, and clients often
// look up or resend many transactions of the same block. It is safe for concurrent use.
type blockCache struct {
	peers BlockFetcher
	// lanes serializes the fetches. All lookups of a height share a lane, so one successful fetch serves them all.
	lanes [maxBlockFetches]chan struct{}

	mu     sync.Mutex
	recent []block.Final // least recently fetched first
}

func newBlockCache(peers BlockFetcher) *blockCache {
	c := &blockCache{peers: peers}
	for i := range c.lanes {
		c.lanes[i] = make(chan struct{}, 1)
	}
	return c
}

// get returns block h from the cache or from a peer.
func (c *blockCache) get(ctx context.Context, h block.Height) (block.Final, error) {
	if f, ok := c.find(h); ok {
		return f, nil
	}
	lane := c.lanes[h%maxBlockFetches]
	select {
	case lane <- struct{}{}:
		defer func() { <-lane }()
	case <-ctx.Done():
		return block.Final{}, ctx.Err()
	}
	if f, ok := c.find(h); ok { // another lookup has fetched the block in the meantime
		return f, nil
	}
	f, err := c.peers.Block(ctx, h)
	if err == nil {
		c.add(f)
	}
	return f, err
}

func (c *blockCache) find(h block.Height) (block.Final, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if i := slices.IndexFunc(c.recent, func(f block.Final) bool { return f.Block.Header.Height == h }); i >= 0 {
		return c.recent[i], true
	}
	return block.Final{}, false
}

func (c *blockCache) add(f block.Final) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.recent = append(c.recent, f); len(c.recent) > maxCachedBlocks {
		c.recent = slices.Delete(c.recent, 0, 1)
	}
	hash := f.Block.Hash() // the timer must not keep an evicted block in memory
	time.AfterFunc(blockLifetime, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.recent = slices.DeleteFunc(c.recent, func(cached block.Final) bool { return cached.Block.Hash() == hash })
	})
}
