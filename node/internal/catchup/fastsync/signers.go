package fastsync

import (
	"context"
	"io"
	"net/http"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

const (
	pathKeys = "/sync/v1/keys"
	// keysTimeout is how long fetchKeysFromAll waits for peers to report their key rotations.
	keysTimeout = time.Second
	// keysInterval is the polling interval of WatchKeys.
	keysInterval = 5 * time.Second
)

// SignerList provides the processor keys that a node knows from its own chain.
type SignerList interface{ Signers() block.Signers }

// serveKeys responds with all rotations of the processor key.
func (s *Server) serveKeys(_ *http.Request, _ http.Header, buf []byte) (reply, error) {
	if s.cfg.Signers != nil {
		for _, r := range s.cfg.Signers.Signers().Rotations {
			buf = append(buf, r.Encode()...)
		}
	}
	return reply{body: buf}, nil
}

// signers returns the most up-to-date list of processor keys, merging the local list with the rotations learned from
// peers (internals/keys.md K3).
func (c *Client) signers(genesis block.Hash) block.Signers {
	c.keysMu.Lock()
	defer c.keysMu.Unlock()
	local := c.cfg.Signers.Signers()
	if len(c.learned.Rotations) == 0 {
		return local
	}
	merged, err := c.learned.Merge(genesis, local.Rotations)
	if err != nil {
		merged = local
	}
	c.learned = merged
	return merged
}

// fetchKeys fetches a peer's key rotations and merges them into the client's list. It returns a protocol violation if
// they are invalid or conflict with the known rotations.
func (c *Client) fetchKeys(ctx context.Context, s *source, genesis block.Hash) error {
	a, err := s.request(ctx, pathKeys, nil, "", block.MaxRotations*block.MaxRotationBytes)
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

// fetchKeysOnce asks all peers for their key rotations before the client fetches its first range of blocks. Otherwise
// a single peer holding a retired key could serve forged blocks above the height at which that key was replaced.
func (c *Client) fetchKeysOnce(ctx context.Context) {
	if !c.keysRequested.Swap(true) {
		c.keysRequested.Store(c.fetchKeysFromAll(ctx))
	}
}

// WatchKeys polls all peers for key rotations every few seconds until ctx is done. A node that gets all of its blocks
// from this client should run it, because the preferred peer could otherwise conceal a rotation.
func (c *Client) WatchKeys(ctx context.Context) {
	for wait.Sleep(ctx, keysInterval) {
		c.fetchKeysFromAll(ctx)
	}
}

// fetchKeysFromAll asks all peers concurrently for their key rotations, and reports whether at least one returned a
// valid list.
func (c *Client) fetchKeysFromAll(ctx context.Context) (some bool) {
	ctx, cancel := context.WithTimeout(ctx, keysTimeout)
	defer cancel()
	all := c.currentSources()
	responded := make(chan bool, len(all))
	for _, s := range all {
		go func() { responded <- c.fetchKeys(ctx, s, c.cfg.Genesis) == nil }()
	}
	for range all {
		some = <-responded || some
	}
	return some
}

// verifyWithKeyRefresh reports whether a block is signed by the processor key in effect at its height. If verification
// fails, it asks the peer for newer key rotations and checks again.
func (c *Client) verifyWithKeyRefresh(ctx context.Context, s *source, f block.Final) (bool, error) {
	h := &f.Block.Header
	if c.signers(h.Genesis).Verify(h.Height, f.Block.Hash(), f.Signature) {
		return true, nil
	}
	err := c.fetchKeys(ctx, s, h.Genesis)
	return err == nil && c.signers(h.Genesis).Verify(h.Height, f.Block.Hash(), f.Signature), err
}
