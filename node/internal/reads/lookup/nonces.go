package lookup

import (
	"context"
	"errors"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain/statemachine"
)

// nonceWindowBytes is the total size of the latest blocks that are searched for the transaction that used a nonce.
const nonceWindowBytes = 64 << 20

// nonceCache finds the transaction that consumed a nonce in the latest final blocks. Few requests need this, so it
// reads blocks on demand instead of maintaining an index on the commit path. Any client can trigger a search, so it
// caches what it has read. Final blocks never change, so neither pruning nor a snapshot install invalidates the cache.
type nonceCache struct {
	chain       Chain
	windowBytes int

	lock  chan struct{} // guards the fields below; a channel, so that a waiting request can time out
	uses  map[statemachine.AccountNonce]nonceUse
	spans []span // the blocks that have been read into uses, in ascending order
	bytes int    // total size of those blocks
}

// nonceUse describes the transaction that consumed a nonce.
type nonceUse struct {
	height block.Height
	tx     hashPrefix
}

// hashPrefix is the start of a transaction's hash, which is enough to prove that two transactions differ.
type hashPrefix [8]byte

// span is a range of blocks and their total size. It is empty if From is To+1.
type span struct {
	block.HeightRange
	bytes int
}

func newNonceCache(c Chain) *nonceCache {
	return &nonceCache{
		chain: c, windowBytes: nonceWindowBytes, lock: make(chan struct{}, 1),
		uses: map[statemachine.AccountNonce]nonceUse{},
	}
}

// find reads the blocks from tip downwards until it finds the nonce, or reaches base or the end of the window. If ctx
// is canceled first, the next call continues the search.
func (c *nonceCache) find(ctx context.Context, nonce statemachine.AccountNonce, base, tip block.Height,
) (use nonceUse, found bool, err error) {
	select {
	case c.lock <- struct{}{}:
		defer func() { <-c.lock }()
	case <-ctx.Done():
		return nonceUse{}, false, ctx.Err()
	}
	for ctx.Err() == nil {
		if use, found := c.uses[nonce]; found {
			return use, true, nil
		}
		latest := c.ensureTipSpan(tip)
		if latest.From <= base || latest.bytes >= c.windowBytes {
			return nonceUse{}, false, nil
		}
		// Start over once most of the cache is outside the window. On average, each block is then read at most twice.
		if c.bytes >= 2*c.windowBytes {
			clear(c.uses)
			c.spans, c.bytes = nil, 0
			continue
		}
		if err := c.extend(latest); errors.Is(err, blockstore.ErrPruned) {
			return nonceUse{}, false, nil
		} else if err != nil {
			return nonceUse{}, false, err
		}
	}
	return nonceUse{}, false, ctx.Err()
}

// ensureTipSpan returns the span that ends at or above tip. It creates the span if necessary, and merges adjacent spans
// into it.
func (c *nonceCache) ensureTipSpan(tip block.Height) *span {
	if len(c.spans) == 0 || c.spans[len(c.spans)-1].To < tip {
		c.spans = append(c.spans, span{HeightRange: block.HeightRange{From: tip + 1, To: tip}})
	}
	for i := len(c.spans) - 1; i > 0 && c.spans[i-1].To+1 == c.spans[i].From; i-- {
		c.spans[i-1].To = c.spans[i].To
		c.spans[i-1].bytes += c.spans[i].bytes
		c.spans = c.spans[:i]
	}
	return &c.spans[len(c.spans)-1]
}

// extend reads the block below s into the cache.
func (c *nonceCache) extend(s *span) error {
	b, err := c.chain.BlockAt(s.From - 1)
	if err != nil {
		return err
	}
	s.From--
	s.bytes += b.Size()
	c.bytes += b.Size()
	for _, tx := range b.Txs {
		if nonce, ok := statemachine.ConsumedNonce(tx); ok {
			hash := tx.Hash()
			c.uses[nonce] = nonceUse{height: s.From, tx: hashPrefix(hash[:])}
		}
	}
	return nil
}
