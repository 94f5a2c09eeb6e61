package fastsync

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
)

// Offer describes a state snapshot that peers can serve. The client has already verified its block's chain identity,
// its signature and its link to the trusted block.
type Offer struct {
	// Final is the block that produced the offered state. Its CTerm is the highest commit certificate term reported by
	// a member, or 0. Terms reported by non-members are ignored.
	Final block.Final
	// TipHeight is the highest signed height that any peer reported.
	TipHeight block.Height
	// Peers are the names of the peers that have the state, sorted.
	Peers []string

	exact bool // Transfer must not fall back to a newer state
}

// maxSharedLag is how many blocks a state may lag behind the latest offered state and still be preferred because
// several peers can serve it.
const maxSharedLag = 1000

// offerTimeout is the timeout for requesting a peer's list of states.
const offerTimeout = 10 * time.Second

// candidateState is a state that at least one peer has.
type candidateState struct {
	signedHeader
	peers []string
}

// ErrNoSnapshot is returned when at least one peer has responded, but none offers a state. This is normal until a new
// chain has reached its first checkpoint.
var ErrNoSnapshot = errors.New("no peer offers a snapshot")

// LatestOffer returns an offer for the latest state that peers can serve, preferring a slightly older state if that is
// available from several peers. It fails if no peer can serve a state or the chain has forked, and can also return
// ErrNoSnapshot, ErrUntrusted or the context's error.
func (c *Client) LatestOffer(ctx context.Context) (Offer, error) { return c.offer(ctx, 0, 0) }

// OfferAt returns an offer for the state at the given height. If no peer has that state, it falls back to the closest
// state below, from which the caller can replay blocks, and then to the closest state above. If a trusted block is
// configured, OfferAt never returns a state above both height and the trusted block, because the skipped blocks would
// be neither executed nor trusted. It returns the same errors as LatestOffer.
func (c *Client) OfferAt(ctx context.Context, height block.Height) (Offer, error) {
	return c.offer(ctx, max(height, 1), 0)
}

// ErrNotStoredYet is returned by OfferAtLeast when all states that the peers have stored are too old.
var ErrNotStoredYet = errors.New("no peer has a recent enough snapshot yet: " +
	"run `block export --state` on a running processor to create one")

var errPeerDiskFull = errors.New("the peer's disk is full")

// OfferAtLeast is like OfferAt(ctx, at), or like LatestOffer if at is 0, but ignores states below height. If the peers
// have no such state, it asks those that are members to store one, and returns ErrNotStoredYet. If the members
// that respond all lack the disk space, it returns their refusal instead.
func (c *Client) OfferAtLeast(ctx context.Context, height, at block.Height) (Offer, error) {
	o, err := c.offer(ctx, at, height)
	if !errors.Is(err, ErrNotStoredYet) {
		return o, err
	}
	var (
		requests sync.WaitGroup
		accepted atomic.Bool
		refusal  atomic.Pointer[error]
	)
	for _, s := range c.currentSources() {
		if !s.Member {
			continue
		}
		requests.Go(func() { // other errors are ignored, because the next call asks again
			if a, err := s.request(ctx, pathStates, nil, fmt.Sprint(uint64(height)), 0); err == nil {
				a.Close()
				accepted.Store(true)
			} else if errors.Is(err, errPeerDiskFull) {
				refusal.Store(new(fmt.Errorf("request a snapshot from %s: %w", s.Name, err)))
			}
		})
	}
	requests.Wait()
	if refused := refusal.Load(); refused != nil && !accepted.Load() {
		return Offer{}, *refused
	}
	return Offer{}, err
}

func (c *Client) offer(ctx context.Context, at, least block.Height) (Offer, error) {
	o, err := c.findOffer(ctx, at, least)
	if err != nil {
		return Offer{}, fmt.Errorf("find a snapshot: %w", err)
	}
	o.exact = at > 0
	return o, nil
}

func (c *Client) findOffer(ctx context.Context, at, least block.Height) (Offer, error) {
	all, tip, err := c.collectCandidates(ctx, at)
	if err != nil {
		return Offer{}, err
	}
	all = slices.DeleteFunc(all, func(cand *candidateState) bool { return cand.Height < least })
	if len(all) == 0 && least > 0 && tip >= least {
		return Offer{}, ErrNotStoredYet
	}
	if len(all) == 0 && least == 0 && tip > 0 {
		return Offer{}, fmt.Errorf("%w: %w", ErrNoSnapshot, c.noPeerError())
	}
	if limit := max(at, c.cfg.Trusted.Height); at > 0 && c.cfg.Trusted.Height > 0 && len(all) > 0 {
		oldest := all[len(all)-1].Height
		if all = slices.DeleteFunc(all, func(cand *candidateState) bool { return cand.Height > limit }); len(all) == 0 {
			return Offer{}, fmt.Errorf("%w: the oldest snapshot is at height %d, above the trusted block %d",
				errNoPeer, oldest, c.cfg.Trusted.Height)
		}
	}
	var untrusted error
	for len(all) > 0 {
		i := chooseState(all, at)
		o, err := c.verifyCandidate(ctx, all[i])
		if err == nil {
			o.TipHeight = tip
			return o, nil
		}
		if ctx.Err() != nil {
			return Offer{}, err
		}
		if errors.Is(err, ErrUntrusted) {
			untrusted = err
		}
		all = slices.Delete(all, i, i+1)
	}
	if untrusted != nil {
		return Offer{}, untrusted
	}
	return Offer{}, c.noPeerError()
}

// collectCandidates collects the states that the peers offer, sorted by descending height. It also returns the highest
// signed height that any peer reported.
func (c *Client) collectCandidates(
	ctx context.Context, at block.Height,
) (out []*candidateState, tip block.Height, err error) {
	byHeight := map[block.Height]*candidateState{}
	var forked error
	add := func(h signedHeader) *candidateState {
		have := byHeight[h.Height]
		if have == nil {
			have = &candidateState{signedHeader: h}
			have.cterm = 0 // set below to the highest term reported by a member
			byHeight[h.Height] = have
		}
		if have.hash != h.hash {
			forked = fmt.Errorf("%w: height %d has hashes %v and %v", errForked, h.Height, have.hash, h.hash)
		}
		return have
	}
	lists, err := c.fetchStateLists(ctx, at)
	// A retired key may have leaked, so ignore states signed with it unless the caller asked for a specific height
	// (internals/keys.md K3).
	oldest := block.Height(0)
	if at == 0 {
		oldest = c.signers(c.cfg.Genesis).Latest().From
	}
	for name, got := range lists {
		if got.tip != nil && got.tip.Height >= oldest {
			tip = max(tip, got.tip.Height)
			add(*got.tip)
		}
		for _, h := range got.list {
			if h.Height >= oldest {
				have := add(h)
				have.cterm = max(have.cterm, h.cterm)
				have.peers = append(have.peers, name)
			}
		}
	}
	if err := errors.Join(err, forked); err != nil {
		return nil, 0, err
	}
	for _, cand := range byHeight {
		if len(cand.peers) > 0 {
			slices.Sort(cand.peers)
			out = append(out, cand)
		}
	}
	slices.SortFunc(out, func(a, b *candidateState) int { return cmp.Compare(b.Height, a.Height) })
	return out, tip, nil
}

// fetchStateLists returns each peer's verified list of states, keyed by peer name. Signatures are checked only after
// all peers have reported their key rotations.
func (c *Client) fetchStateLists(ctx context.Context, at block.Height) (map[string]stateList, error) {
	var requests sync.WaitGroup
	var mu sync.Mutex
	responses := map[*source]stateList{}
	for _, s := range c.currentSources() {
		if s.backoffRemaining(time.Now()) > 0 {
			continue
		}
		requests.Go(func() {
			limited, cancel := context.WithTimeout(ctx, offerTimeout)
			defer cancel()
			got, err := s.fetchStates(limited, &c.cfg, at)
			if err == nil {
				err = c.fetchKeys(limited, s, c.cfg.Genesis)
			}
			if err == nil {
				mu.Lock()
				responses[s] = got
				mu.Unlock()
			}
			c.recordResult(ctx, s, err)
		})
	}
	requests.Wait()
	lists, signers := map[string]stateList{}, c.signers(c.cfg.Genesis)
	for s, got := range responses {
		if err := got.verify(signers); err != nil {
			c.recordResult(ctx, s, err)
		} else {
			lists[s.Name] = got
		}
	}
	return lists, ctx.Err()
}

// chooseState returns the index of the best candidate for height at, or of the best recent candidate if at is 0. The
// candidates must be sorted by descending height.
func chooseState(all []*candidateState, at block.Height) int {
	if at > 0 {
		i := slices.IndexFunc(all, func(cand *candidateState) bool { return cand.Height <= at })
		if i < 0 {
			return len(all) - 1
		}
		return i
	}
	for i, cand := range all {
		if cand.Height+maxSharedLag < all[0].Height {
			break
		}
		if len(cand.peers) > 1 {
			return i
		}
	}
	return 0
}

// verifyCandidate checks a candidate against the trusted block, fetches the candidate's block and returns the resulting
// offer.
func (c *Client) verifyCandidate(ctx context.Context, cand *candidateState) (Offer, error) {
	if err := c.checkTrustedBlock(ctx, cand); err != nil {
		return Offer{}, err
	}
	o := Offer{Peers: cand.peers}
	err := c.tryPeers(ctx, cand.peers, func(ctx context.Context, s *source) error {
		return s.fetchBlocks(ctx, blockRequest{path: pathBlocks}, cand.Height, cand.Height, func(f block.Final) error {
			if f.Block.Hash() != cand.hash {
				return protocolViolation("block %d has hash %v, expected %v", cand.Height, f.Block.Hash(), cand.hash)
			}
			o.Final = block.Final{Block: f.Block, Signature: cand.sig, Events: f.Events, CTerm: cand.cterm}
			return nil
		})
	})
	return o, err
}
