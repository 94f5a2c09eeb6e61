package server

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
)

// A large block is encoded to JSON once and shared among all requests through a size-limited cache. While a request
// waits for its client to read, it holds only one chunk of the JSON. If the block is evicted from the cache in the
// meantime, it is encoded again ("reloaded"). Reloads run one at a time with pauses in between, so slow clients delay
// only each other.
const (
	// blockChunkBytes is the size of one chunk of a block's JSON. A block counts as large if its JSON exceeds this
	// size.
	blockChunkBytes = 32 << 10
	// cacheShare sets the cache size to Config.HeldBytes/cacheShare. This memory is in addition to HeldBytes.
	cacheShare = 4
	// reloadPause throttles reloads: after a reload that took d, the next reload waits for reloadPause*d.
	reloadPause = 3
)

// errLargeBlock tells openBlock that a block is too large to encode directly and must go through the cache.
var errLargeBlock = errors.New("the block is too large to buffer")

// largeBlockCache is an LRU cache of the JSON of large blocks. It is safe for concurrent use.
type largeBlockCache struct {
	maxBytes int
	encoding chan struct{} // semaphore, held while a block is being encoded
	reload   chan struct{} // semaphore, held during a reload and the pause after it

	mu     sync.Mutex
	cached []*encodedBlock // least recently used first
	bytes  int
}

type encodedBlock struct {
	height block.Height
	json   []byte
	sum    uint32
}

func newLargeBlockCache(heldBytes int) *largeBlockCache {
	return &largeBlockCache{
		maxBytes: heldBytes / cacheShare, encoding: make(chan struct{}, 1), reload: make(chan struct{}, 1),
	}
}

func (c *largeBlockCache) get(h block.Height) *encodedBlock {
	c.mu.Lock()
	defer c.mu.Unlock()
	i := slices.IndexFunc(c.cached, func(e *encodedBlock) bool { return e.height == h })
	if i < 0 {
		return nil
	}
	e := c.cached[i]
	c.cached = append(slices.Delete(c.cached, i, i+1), e)
	return e
}

// add inserts e, evicting the least recently used blocks as needed. e is cached even if it alone exceeds maxBytes.
func (c *largeBlockCache) add(e *encodedBlock) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.bytes += cap(e.json)
	for c.bytes > c.maxBytes && len(c.cached) > 0 {
		c.bytes -= cap(c.cached[0].json)
		c.cached = slices.Delete(c.cached, 0, 1)
	}
	c.cached = append(c.cached, e)
}

// blockResponse describes a block's JSON while it is being sent to one client.
type blockResponse struct {
	height block.Height
	size   int
	sum    uint32
	chunk  []byte // the first chunk of the JSON, or all of it for a small block
}

// openBlock prepares the JSON of final block h for writeBlock. It returns apierror.ErrNotFound if the node does not
// store the block.
func (s *Server) openBlock(ctx context.Context, h block.Height) (*blockResponse, error) {
	e := s.large.get(h)
	if e != nil {
		// The block may have been cached before the node learned of a fork.
		if err := s.backend.CheckFork(); err != nil {
			return nil, err
		}
	} else {
		var small []byte
		err := s.withBlock(ctx, h, func(f block.Final) (err error) {
			if encodedSize(f.Block) > blockChunkBytes {
				return errLargeBlock
			}
			small, err = s.encodeBlock(f)
			return err
		})
		if !errors.Is(err, errLargeBlock) {
			return &blockResponse{height: h, size: len(small), chunk: small}, err
		}
		ctx, cancel := context.WithTimeout(ctx, s.cfg.QueryTimeout)
		defer cancel()
		if e, err = s.cacheLargeBlock(ctx, h); err != nil {
			return nil, err
		}
	}
	return &blockResponse{h, len(e.json), e.sum, bytes.Clone(e.json[:min(len(e.json), blockChunkBytes)])}, nil
}

// openNextBlock is like openBlock, but for the second and later blocks of a range request. It throttles range requests
// so that together they use at most half of the cores, and leave block slots free for single-block requests.
func (s *Server) openNextBlock(ctx context.Context, h block.Height) (*blockResponse, error) {
	select {
	case s.rangeSlots <- struct{}{}:
		defer func() { <-s.rangeSlots }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	return s.openBlock(ctx, h)
}

// encodedSize estimates the size of a block's JSON, ignoring escape sequences.
func encodedSize(b *block.Block) int {
	const txFrame = 240 // per-transaction overhead: hash, signature and field names
	size := 0
	for _, tx := range b.Txs {
		size += txFrame + len(tx.Payload)
	}
	return size
}

func (s *Server) encodeBlock(f block.Final) ([]byte, error) {
	var buf bytes.Buffer
	h := f.Block.Header.Height
	if err := appendJSONLine(&buf, api.NewBlock(f, s.backend.Signers())); err != nil {
		return nil, fmt.Errorf("block %d: %w", h, err)
	}
	return buf.Bytes(), nil
}

// cacheLargeBlock encodes block h and adds it to the cache. Only one block is encoded at a time, and the block is not
// loaded until it is this call's turn, so waiting calls hold no block in memory.
func (s *Server) cacheLargeBlock(ctx context.Context, h block.Height) (e *encodedBlock, err error) {
	select {
	case s.large.encoding <- struct{}{}:
		defer func() { <-s.large.encoding }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if e = s.large.get(h); e != nil {
		return e, nil
	}
	err = s.withBlock(ctx, h, func(f block.Final) error {
		text, err := s.encodeBlock(f)
		if err == nil {
			e = &encodedBlock{h, text, crc32.ChecksumIEEE(text)}
			s.large.add(e)
		}
		return err
	})
	return e, err
}

// reloadLargeBlock is a throttled cacheLargeBlock, for a block that was evicted from the cache while a slow client was
// still reading it.
func (s *Server) reloadLargeBlock(ctx context.Context, h block.Height) (*encodedBlock, error) {
	select {
	case s.large.reload <- struct{}{}:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	started := time.Now()
	defer func() { time.AfterFunc(reloadPause*time.Since(started)+1, func() { <-s.large.reload }) }()
	return s.cacheLargeBlock(ctx, h)
}

// writeBlock writes a block's JSON one chunk at a time, reloading the block if it is evicted from the cache.
func (s *Server) writeBlock(ctx context.Context, w *responseWriter, a *blockResponse) error {
	for sent, chunk := 0, a.chunk; ; {
		if _, err := w.Write(chunk); err != nil {
			return fmt.Errorf("write block %d: %w", a.height, err)
		}
		if sent += len(chunk); sent == a.size {
			return nil
		}
		e := s.large.get(a.height)
		if e == nil {
			started := time.Now()
			var err error
			if e, err = s.reloadLargeBlock(ctx, a.height); err != nil {
				return err
			}
			w.started = w.started.Add(time.Since(started)) // do not count the reload against the client's read rate
		}
		if len(e.json) != a.size || e.sum != a.sum {
			return fmt.Errorf("block %d changed while it was being sent: %w", a.height, io.ErrUnexpectedEOF)
		}
		chunk = a.chunk[:copy(a.chunk, e.json[sent:])]
	}
}
