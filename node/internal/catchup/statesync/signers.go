package statesync

import (
	"context"
	"errors"
	"io"
	"net/http"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/raftify/wait"
)

const (
	pathKeys = "/sync/v1/keys"
	// keysTimeout bounds the request for a peer's rotations before the first blocks are fetched.
	keysTimeout = time.Second
	// keysEvery is the pause of WatchKeys.
	keysEvery = 5 * time.Second
)

// SignerList returns the processor keys that a node knows from its own chain.
type SignerList interface{ Signers() block.Signers }

// serveKeys answers with the rotations of the processor key.
func (s *Server) serveKeys(_ *http.Request, _ http.Header, buf []byte) (reply, error) {
	if s.cfg.Signers != nil {
		for _, r := range s.cfg.Signers.Signers().Rotations {
			buf = append(buf, r.Encode()...)
		}
	}
	return reply{body: buf}, nil
}

// signers returns the newest list of keys that this node or a peer has shown (PROTOCOL K3).
func (c *Client) signers(genesis block.Hash) block.Signers {
	c.keysMu.Lock()
	defer c.keysMu.Unlock()
	own := c.cfg.Signers.Signers()
	if len(c.learned.Rotations) == 0 {
		return own
	}
	merged, err := c.learned.Merge(genesis, own.Rotations)
	if err != nil {
		merged = own
	}
	c.learned = merged
	return merged
}

// learnKeys merges the rotations of a peer into the client's list. It returns a protocol violation for a list that is
// invalid or contradicts the known one.
func (c *Client) learnKeys(ctx context.Context, s *source, genesis block.Hash) error {
	a, err := s.request(ctx, pathKeys, nil, "", block.MaxRotations*block.MaxRotationBytes)
	if errors.Is(err, errNotFound) {
		return nil // an older program, which cannot have rotations
	}
	if err != nil {
		return err
	}
	defer a.Close()
	data, err := io.ReadAll(a)
	if err != nil {
		return err
	}
	rotations, err := block.DecodeRotations(data)
	if err != nil {
		return protocolViolation("%w", err)
	}
	known := c.signers(genesis)
	c.keysMu.Lock()
	defer c.keysMu.Unlock()
	if len(c.learned.Rotations) > 0 {
		known = c.learned
	}
	if c.learned, err = known.Merge(genesis, rotations); err != nil {
		return protocolViolation("%w", err)
	}
	return nil
}

// learnKeysOnce asks all peers for their rotations before the client fetches its first range of blocks. Otherwise one
// peer with a replaced key could pass off blocks above the rotation.
func (c *Client) learnKeysOnce(ctx context.Context) {
	if !c.askedForKeys.Swap(true) {
		c.askedForKeys.Store(c.learnKeysOfAll(ctx))
	}
}

// WatchKeys asks all peers for their rotations every few seconds, until ctx ends. It is for a node that takes all its
// blocks from this client: the peer that it prefers may conceal a rotation.
func (c *Client) WatchKeys(ctx context.Context) {
	for wait.Sleep(ctx, keysEvery) {
		c.learnKeysOfAll(ctx)
	}
}

// learnKeysOfAll returns false if no peer has a valid list.
func (c *Client) learnKeysOfAll(ctx context.Context) (some bool) {
	ctx, cancel := context.WithTimeout(ctx, keysTimeout)
	defer cancel()
	all := c.currentSources()
	answered := make(chan bool, len(all))
	for _, s := range all {
		go func() { answered <- c.learnKeys(ctx, s, c.cfg.Genesis) == nil }()
	}
	for range all {
		some = <-answered || some
	}
	return some
}

// signed reports whether a block has the signature of its height's key. Before it returns false, it asks the peer for
// newer keys.
func (c *Client) signed(ctx context.Context, s *source, f block.Final) (bool, error) {
	h := &f.Block.Header
	if c.signers(h.Genesis).Verify(h.Height, f.Block.Hash(), f.Signature) {
		return true, nil
	}
	err := c.learnKeys(ctx, s, h.Genesis)
	return err == nil && c.signers(h.Genesis).Verify(h.Height, f.Block.Hash(), f.Signature), err
}
