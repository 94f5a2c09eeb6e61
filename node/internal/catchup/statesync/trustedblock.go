package statesync

import (
	"context"
	"errors"
	"fmt"

	"github.com/baton-ha/baton/blockstore/block"
)

// checkTrusted checks that a block is on one chain with the trusted block, by the headers between the two. It returns
// ErrUntrusted if the block is on another chain, or if no peer has these headers.
func (c *Client) checkTrusted(ctx context.Context, cand *candidate) error {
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
		// The cause is not wrapped, because callers must not take this error for ErrNoPeer.
		return fmt.Errorf("%w: block %d (%v) is not known to be on one chain with block %d (%v): %s",
			ErrUntrusted, cand.Height, cand.hash, anchor.Height, anchor.Hash, err.Error())
	}
	if cand.Height > anchor.Height {
		c.mu.Lock()
		c.trusted = TrustedBlock{cand.Height, cand.hash}
		c.mu.Unlock()
	}
	return nil
}

var errUnlinked = errors.New("two different blocks have this height")

// checkLinks returns nil if a chain of headers leads from the block low up to the block high. The header of high is
// among the fetched ones, so its hash confirms all of them.
func (c *Client) checkLinks(ctx context.Context, low, high TrustedBlock, peers []string) error {
	if low.Height == high.Height {
		if low.Hash != high.Hash {
			return errUnlinked
		}
		return nil
	}
	// Only the last header confirms the others, so all of them must come from one peer.
	return c.askInTurn(ctx, peers, func(ctx context.Context, s *source) error {
		parent, next := low.Hash, low.Height+1
		for next <= high.Height {
			err := s.headers(ctx, next, high.Height, func(h block.Header) error {
				if h.Parent != parent {
					return protocolViolation("header %d does not link to the header below it", h.Height)
				}
				parent, next = h.Hash(), h.Height+1
				return nil
			})
			if err != nil {
				return err
			}
		}
		if parent != high.Hash {
			return protocolViolation("the headers from %d on lead to another block %d", low.Height, high.Height)
		}
		return nil
	})
}
