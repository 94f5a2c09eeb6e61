package fastsync

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"maps"
	"net/url"
	"slices"
	"sync"
	"time"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
)

func rangeQuery(from, to block.Height) url.Values {
	return url.Values{"from": {fmt.Sprint(uint64(from))}, "to": {fmt.Sprint(uint64(to))}}
}

// blockRequest specifies how final blocks are requested from a peer.
type blockRequest struct {
	path string // pathBlocks or pathRepair
	// certified rejects the response unless the peer is a member of our cluster, because only then can its commit
	// certificate terms be trusted.
	certified bool
	// omitEvents requests the blocks without their events, for a caller that computes the events itself.
	omitEvents bool
}

// fetchBlocks requests the final blocks in the range [from, to] and calls take for each block received. The response
// may cover only the start of the range, but contains at least one block. The heights and the events are checked
// here, but not the signatures.
func (s *source) fetchBlocks(ctx context.Context, req blockRequest, from, to block.Height,
	take func(block.Final) error,
) error {
	query := rangeQuery(from, to)
	if req.omitEvents {
		query.Set("events", "0")
	}
	a, err := s.request(ctx, req.path, query, "", chunkBytes+maxFinalBytes+4)
	if err != nil {
		return err
	}
	defer a.Close()
	if req.certified && !a.certified {
		return fmt.Errorf("%w: the peer is not a member of this cluster", errNotFound)
	}
	return readRange(a, "block", from, maxFinalBytes, func(h block.Height, frame []byte) error {
		final, err := decodeFinalBlock(frame, req.omitEvents)
		if err != nil {
			return protocolViolation("block %d: %w", h, err)
		}
		if got := final.Block.Header.Height; got != h || h > to {
			return protocolViolation("received block %d, expected block %d (requested %d to %d)", got, h, from, to)
		}
		if !a.certified {
			final.CTerm = 0
		}
		return take(final)
	})
}

// fetchHeaders is like fetchBlocks, but requests only the block headers.
func (s *source) fetchHeaders(ctx context.Context, from, to block.Height, take func(block.Header) error) error {
	a, err := s.request(ctx, pathHeaders, rangeQuery(from, to), "", chunkBytes+block.MaxHeaderBytes)
	if err != nil {
		return err
	}
	defer a.Close()
	return readRange(a, "header", from, block.MaxHeaderBytes, func(h block.Height, frame []byte) error {
		header, err := block.DecodeHeader(frame)
		if err != nil || header.Height != h || h > to {
			return protocolViolation("received header %d, expected header %d (requested %d to %d): %w", header.Height,
				h, from, to, errors.Join(err, errMalformed))
		}
		return take(header)
	})
}

// readRange calls take for each frame of a response, passing consecutive heights that start at from. The response must
// contain at least one frame, and each frame may be at most limit bytes long. what describes the frames in error
// messages, for example "block".
func readRange(a *response, what string, from block.Height, limit int, take func(block.Height, []byte) error) error {
	f := newFrameReader(a)
	for h := from; ; h++ {
		frame, err := f.next(limit)
		if errors.Is(err, io.EOF) && h > from {
			return nil
		}
		if err != nil {
			return readError("read %s %d: %w", what, h, err)
		}
		if err := take(h, frame); err != nil {
			return err
		}
	}
}

// readError formats an error from reading a response. Malformed or missing data is classified as a protocol violation,
// whereas other errors, such as network failures, are not.
func readError(format string, args ...any) error {
	err := fmt.Errorf(format, args...)
	if errors.Is(err, errMalformed) || errors.Is(err, io.EOF) {
		return protocolViolation("%w", err)
	}
	return err
}

// Block fetches the final block at height h, which must be at least 1, and verifies it as [Client.Blocks] does. The
// error matches [blockstore.ErrNotFound] if every peer has responded that it does not have the block.
func (c *Client) Block(ctx context.Context, h block.Height) (f block.Final, err error) {
	var got []block.Final
	lacks := map[string]bool{}
	err = c.tryPeers(ctx, nil, func(ctx context.Context, s *source) (err error) {
		got, err = c.fetchVerified(ctx, s, blockRequest{path: pathBlocks}, h, h, block.Hash{})
		lacks[s.Name] = errors.Is(err, errNotFound)
		return err
	})
	mayHaveIt := func(s *source) bool { return !lacks[s.Name] }
	if err != nil && len(lacks) > 0 && !slices.ContainsFunc(c.currentSources(), mayHaveIt) {
		err = fmt.Errorf("%w: %w", blockstore.ErrNotFound, err)
	}
	if err != nil {
		return f, fmt.Errorf("fetch block %d: %w", h, err)
	}
	return got[0], nil
}

// urgentHedgeDelay is how long FetchBlockHedged waits for a peer before it also sends the request to the next peer.
const urgentHedgeDelay = 200 * time.Millisecond

// FetchBlockHedged is like [Client.Block], for callers that cannot proceed without the block. It sends hedged requests
// to all peers, regardless of their earlier failures, and returns the first valid response. Members serve these
// requests without applying their rate and concurrency limits.
func (c *Client) FetchBlockHedged(ctx context.Context, h block.Height) (block.Final, error) {
	got, err := c.fetchHedged(ctx, c.peersBySpeed(nil), urgentHedgeDelay, blockRequest{path: pathBlocks}, h, h)
	if err != nil {
		return block.Final{}, err
	}
	return got.blocks[0], nil
}

// minHedgeDelay is the minimum time that NextBlocks waits for a peer before it also asks the next peer. After a
// failover, a replica's clients see this delay once for each unreachable peer that is tried.
const minHedgeDelay = 20 * time.Millisecond

// NextBlocks returns one or more blocks from the start of the range [from, to], verified as by [Client.Blocks]. It is
// meant for a node that follows the head of the chain, where latency matters. It first asks the peer that served the
// previous call, and also asks the next peer if the response takes unusually long, so a peer that has lost power
// causes only one short delay.
//
// The blocks come without their events, because the caller obtains the events by executing the blocks.
func (c *Client) NextBlocks(ctx context.Context, from, to block.Height) ([]block.Final, error) {
	c.fetchKeysOnce(ctx)
	peers := c.peersBySpeed(nil)
	if i := slices.Index(peers, c.followed.Load()); i > 0 {
		peers = slices.Concat(peers[i:], peers[:i])
	}
	peers = slices.DeleteFunc(peers, func(s *source) bool { return s.backoffRemaining(time.Now()) > 0 && s.isBanned() })
	req := blockRequest{path: pathBlocks, omitEvents: true}
	delay := c.followLatencies.Delay(minHedgeDelay)
	got, err := c.fetchHedged(ctx, peers, delay, req, from, to)
	if err != nil {
		return nil, err
	}
	c.followed.Store(got.source)
	c.followLatencies.Observe(got.sentAt, delay)
	return got.blocks, nil
}

// fetchResult is the result of a block request to one peer.
type fetchResult struct {
	source *source
	sentAt time.Time
	blocks []block.Final
	err    error
}

// fetchHedged returns the first valid response for a block range. It asks the peers in the given order, moving on to
// the next peer whenever a request fails or no response arrives within delay.
//
// As long as any peer has not responded, the peers that reported not having the blocks are asked again. The
// unresponsive peer may be a leader that died just after committing the block, in which case the others will have the
// block as soon as they elect a new leader.
func (c *Client) fetchHedged(
	ctx context.Context, peers []*source, delay time.Duration, req blockRequest, from, to block.Height,
) (fetchResult, error) {
	var requests sync.WaitGroup
	defer requests.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	results := make(chan fetchResult, len(peers))
	try := func(s *source) {
		req := req
		if s.Member {
			req.path = pathRepair
		}
		got := fetchResult{source: s, sentAt: time.Now()}
		got.blocks, got.err = c.fetchVerified(ctx, s, req, from, to, block.Hash{})
		c.recordResult(ctx, s, got.err)
		results <- got
	}
	started := time.Now()
	unanswered := slices.Clone(peers) // peers that have not responded at all yet
	failures := map[string]error{}    // most recent error from each peer
	var lacking []*source
	for len(unanswered) > 0 {
		if len(peers) > 0 {
			s := peers[0]
			peers = peers[1:]
			requests.Go(func() { try(s) })
		}
		var next <-chan time.Time // stays nil, and so never fires, if no peer is left to ask
		if len(peers)+len(lacking) > 0 {
			next = time.After(delay)
		}
		select {
		case got := <-results:
			if got.err == nil {
				return got, nil
			}
			unanswered = slices.DeleteFunc(unanswered, func(s *source) bool { return s == got.source })
			failures[got.source.Name] = got.err
			if errors.Is(got.err, errNotFound) {
				lacking = append(lacking, got.source)
			}
		case <-next:
			if len(peers) == 0 {
				peers = lacking
				lacking = nil
				// Increase the delay in proportion to the elapsed time. This finds a new leader's block quickly,
				// without flooding the other peers if one peer never responds.
				delay = max(delay, time.Since(started)/8)
			}
		}
	}
	err := fmt.Errorf("fetch block %d: %w", from, errNoPeer)
	for _, name := range slices.Sorted(maps.Keys(failures)) {
		err = fmt.Errorf("%w; %s: %w", err, name, failures[name])
	}
	return fetchResult{}, err
}

// Blocks yields the final blocks in the range [from, to], in ascending order. It verifies that each block is signed by
// the processor key, links to its parent and matches its events. The sequence ends after an error, and the caller may
// resume with a new call. CTerm is 0 unless the block came from a member of the same cluster.
func (c *Client) Blocks(ctx context.Context, from, to block.Height) iter.Seq2[block.Final, error] {
	return c.blocks(ctx, nil, blockRequest{path: pathBlocks}, from, to)
}

// MemberBlocks is like Blocks, but asks only members of the same cluster, so each block carries the commit certificate
// term that the responding member has stored for it.
func (c *Client) MemberBlocks(ctx context.Context, from, to block.Height) iter.Seq2[block.Final, error] {
	members := []string{}
	for _, s := range c.currentSources() {
		if s.Member {
			members = append(members, s.Name)
		}
	}
	return c.blocks(ctx, members, blockRequest{path: pathBlocks, certified: true}, from, to)
}

// blocks is like Blocks, but asks only the named peers, or all peers if names is nil.
func (c *Client) blocks(ctx context.Context, names []string, req blockRequest, from,
	to block.Height,
) iter.Seq2[block.Final, error] {
	return func(yield func(block.Final, error) bool) {
		c.fetchKeysOnce(ctx)
		var below block.Hash // hash of the last block yielded
		for next := max(from, 1); next <= to; {
			var got []block.Final
			err := c.tryPeers(ctx, names, func(ctx context.Context, s *source) (err error) {
				got, err = c.fetchVerified(ctx, s, req, next, to, below)
				return err
			})
			if err != nil {
				yield(block.Final{}, fmt.Errorf("fetch block %d: %w", next, err))
				return
			}
			for _, f := range got {
				if !yield(f, nil) {
					return
				}
				below = f.Block.Hash()
				next++
			}
		}
	}
}

// fetchVerified fetches a range of blocks from one peer and verifies them. If an error occurs after at least one valid
// block, it records the peer's failure and returns the valid blocks without an error.
func (c *Client) fetchVerified(
	ctx context.Context, s *source, req blockRequest, from, to block.Height, below block.Hash,
) (got []block.Final, err error) {
	err = s.fetchBlocks(ctx, req, from, to, func(f block.Final) error {
		if err := c.verifyBlock(ctx, s, f, below); err != nil {
			return err
		}
		below = f.Block.Hash()
		got = append(got, f)
		return nil
	})
	if len(got) > 0 && err != nil {
		c.recordResult(ctx, s, err)
		return got, nil
	}
	return got, err
}

// verifyBlock checks a block's chain ID and signature, and that it does not conflict with the trusted block. If below
// is non-zero, it must be the block's parent hash.
func (c *Client) verifyBlock(ctx context.Context, s *source, f block.Final, below block.Hash) (err error) {
	h := &f.Block.Header
	signed := false
	if h.ChainID == c.cfg.ChainID && (c.cfg.Genesis.IsZero() || h.Genesis == c.cfg.Genesis) {
		signed, err = c.verifyWithKeyRefresh(ctx, s, f)
	}
	switch {
	case err != nil:
		return err
	case !signed:
		return protocolViolation("block %d is not signed by this chain's processor key", h.Height)
	case !below.IsZero() && h.Parent != below, h.Height == 1 && !c.cfg.Genesis.IsZero() && h.Parent != c.cfg.Genesis:
		return protocolViolation("block %d does not link to its parent", h.Height)
	}
	if err := c.cfg.Trusted.Check(h.Height, f.Block.Hash()); err != nil {
		return protocolViolation("%w", err)
	}
	return nil
}
