package server

import (
	"bytes"
	"context"
	"encoding/json"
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

// The JSON of a large block is made once for all its readers, and kept in a cache of bounded size. A reader holds one
// piece of it while it waits for its client. If the cache has dropped the block meanwhile, the block is encoded again.
// That work is done for one reader at a time and with pauses, so slow readers delay only each other.
const (
	// largePiece is the size of a piece, and of the largest block that does not count as large.
	largePiece = 32 << 10
	// cacheShare is the part of Config.HeldBytes that the cache may take besides: a quarter.
	cacheShare = 4
	// reloadPause is how many times as long as its work a reload delays the next one.
	reloadPause = 3
)

// errLarge ends the attempt to encode a block as a small one.
var errLarge = errors.New("the block is large")

// largeBlocks owns the cache. It is safe for concurrent use.
type largeBlocks struct {
	maxBytes int
	encoding chan struct{} // holds one element while a block is encoded
	reload   chan struct{} // holds one element during a reload and its pause

	mu     sync.Mutex
	cached []*encodedBlock // the one that was used last is the last
	bytes  int
}

type encodedBlock struct {
	height block.Height
	json   []byte
	sum    uint32
}

func newLargeBlocks(heldBytes int) *largeBlocks {
	return &largeBlocks{
		maxBytes: heldBytes / cacheShare, encoding: make(chan struct{}, 1), reload: make(chan struct{}, 1),
	}
}

func (c *largeBlocks) get(h block.Height) *encodedBlock {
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

// add keeps e, even if e alone exceeds the bound.
func (c *largeBlocks) add(e *encodedBlock) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.bytes += cap(e.json)
	for c.bytes > c.maxBytes && len(c.cached) > 0 {
		c.bytes -= cap(c.cached[0].json)
		c.cached = slices.Delete(c.cached, 0, 1)
	}
	c.cached = append(c.cached, e)
}

// blockAnswer is the JSON of a block for one reader.
type blockAnswer struct {
	height block.Height
	size   int
	sum    uint32
	piece  []byte // the first one; all of a small block
}

// openBlock returns the JSON of a final block, or ErrNotFound.
func (s *Server) openBlock(ctx context.Context, h block.Height) (*blockAnswer, error) {
	e := s.large.get(h)
	if e != nil {
		// The block may have been cached before the node learned of a fork.
		if err := s.backend.CheckFork(); err != nil {
			return nil, err
		}
	} else {
		var small []byte
		err := s.withBlock(ctx, h, func(f block.Final) (err error) {
			if encodedSize(f.Block) > largePiece {
				return errLarge
			}
			small, err = s.encodeBlock(f)
			return err
		})
		if !errors.Is(err, errLarge) {
			return &blockAnswer{height: h, size: len(small), piece: small}, err
		}
		ctx, cancel := context.WithTimeout(ctx, s.cfg.QueryTimeout)
		defer cancel()
		if e, err = s.encodeLarge(ctx, h); err != nil {
			return nil, err
		}
	}
	return &blockAnswer{h, len(e.json), e.sum, bytes.Clone(e.json[:min(len(e.json), largePiece)])}, nil
}

// openNext is openBlock for the later blocks of a range. All ranges together use at most half of the cores, and leave
// slots for the requests that read one block.
func (s *Server) openNext(ctx context.Context, h block.Height) (*blockAnswer, error) {
	select {
	case s.rangeSlots <- struct{}{}:
		defer func() { <-s.rangeSlots }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	return s.openBlock(ctx, h)
}

// encodedSize returns the size of a block's JSON without escapes, about.
func encodedSize(b *block.Block) int {
	const txFrame = 240 // hash, signature and names
	size := 0
	for _, tx := range b.Txs {
		size += txFrame + len(tx.Payload)
	}
	return size
}

func (s *Server) encodeBlock(f block.Final) ([]byte, error) {
	var buf bytes.Buffer
	enc := json.NewEncoder(&buf)
	enc.SetEscapeHTML(false)
	h := f.Block.Header.Height
	if err := enc.Encode(api.NewBlock(f, s.backend.Signers())); err != nil {
		return nil, fmt.Errorf("block %d: %w", h, err)
	}
	return buf.Bytes(), nil
}

// encodeLarge waits for its turn without the block in memory, and adds the block to the cache.
func (s *Server) encodeLarge(ctx context.Context, h block.Height) (e *encodedBlock, err error) {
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

// reloadLarge is encodeLarge for a reader that has outlasted the cache.
func (s *Server) reloadLarge(ctx context.Context, h block.Height) (*encodedBlock, error) {
	select {
	case s.large.reload <- struct{}{}:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	begun := time.Now()
	defer func() { time.AfterFunc(reloadPause*time.Since(begun)+1, func() { <-s.large.reload }) }()
	return s.encodeLarge(ctx, h)
}

// writeBlock sends a block piece by piece.
func (s *Server) writeBlock(ctx context.Context, w *answerWriter, a *blockAnswer) error {
	for sent, piece := 0, a.piece; ; {
		if _, err := w.Write(piece); err != nil {
			return fmt.Errorf("write block %d: %w", a.height, err)
		}
		if sent += len(piece); sent == a.size {
			return nil
		}
		e := s.large.get(a.height)
		if e == nil {
			begun := time.Now()
			var err error
			if e, err = s.reloadLarge(ctx, a.height); err != nil {
				return err
			}
			w.begun = w.begun.Add(time.Since(begun)) // the client has waited for the node
		}
		if len(e.json) != a.size || e.sum != a.sum {
			return fmt.Errorf("block %d has changed: %w", a.height, io.ErrUnexpectedEOF)
		}
		piece = a.piece[:copy(a.piece, e.json[sent:])]
	}
}
