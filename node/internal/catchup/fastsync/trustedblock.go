package fastsync

import (
	"context"
	"errors"
	"fmt"

	"github.com/baton-ha/baton/blockstore/block"
)

// checkTrustedBlock verifies that the candidate's block is on the same chain as the trusted block, by following the
// headers between them. It returns ErrUntrusted if the block is on a different chain or if no peer has those headers.
func (c *Client) checkTrustedBlock(ctx context.Context, cand *candidateState) error {
	c.mu.Lock()
	anchor := c.trusted
	c.mu.Unlock()
	if anchor == (TrustedBlock{}) {
		return nil
	}
	low, high := anchor, TrustedBlock{cand.Height, cand.hash}
	if high.Height < low.Height {
		low, high = high, low
	}
	if err := c.checkLinks(ctx, low, high, cand.peers); err != nil {
		if ctx.Err() != nil {
			return err
		}
		// Do not wrap the cause, so that callers cannot mistake this error for errNoPeer.
		return fmt.Errorf("%w: cannot verify that block %d (%v) is on the same chain as block %d (%v): %s",
			ErrUntrusted, cand.Height, cand.hash, anchor.Height, anchor.Hash, err.Error())
	}
	if cand.Height > anchor.Height {
		c.mu.Lock()
		c.trusted = TrustedBlock{cand.Height, cand.hash}
		c.mu.Unlock()
	}
	return nil
}

var errUnlinked = errors.New("the blocks have the same height but different hashes")

// checkLinks verifies that an unbroken chain of headers leads from block low up to block high. The last header fetched
// must match high's hash, which authenticates all the headers before it.
func (c *Client) checkLinks(ctx context.Context, low, high TrustedBlock, peers []string) error {
	if low.Height == high.Height {
		if low.Hash != high.Hash {
			return errUnlinked
		}
		return nil
	}
	// The headers are authenticated only once the last one arrives, so they must all come from the same peer.
	return c.tryPeers(ctx, peers, func(ctx context.Context, s *source) error {
		parent, next := low.Hash, low.Height+1
		for next <= high.Height {
			err := s.fetchHeaders(ctx, next, high.Height, func(h block.Header) error {
				if h.Parent != parent {
					return protocolViolation("header %d does not link to its parent", h.Height)
				}
				parent, next = h.Hash(), h.Height+1
				return nil
			})
			if err != nil {
				return err
			}
		}
		if parent != high.Hash {
			return protocolViolation("headers from height %d lead to a different block at height %d",
				low.Height, high.Height)
		}
		return nil
	})
}
