package statesync

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
)

// Offer is a state that peers have. Its block is verified: the chain, the processor's signature, and the link to the
// trusted block.
type Offer struct {
	// Final is the block of the offered state. CTerm is the greatest term that a member reported for its certificate,
	// or 0. The terms of other peers are ignored.
	Final block.Final
	// TipHeight is the highest signed height that any peer reported.
	TipHeight block.Height
	// Peers are the names of the peers that have the state, sorted.
	Peers []string

	exact bool // another state may not replace it
}

// maxSharedLag is how many blocks an older state may be behind the newest one and still be preferred because several
// peers have it.
const maxSharedLag = 1000

// offerTimeout bounds the request for a peer's list of states.
const offerTimeout = 10 * time.Second

// candidate is a state that at least one peer has.
type candidate struct {
	signedHeader
	peers []string
}

// Newest returns the newest state that peers have. It prefers a slightly older state if several peers have that one. It
// returns ErrNoPeer, ErrUntrusted, ErrForked, or ctx's error.
func (c *Client) Newest(ctx context.Context) (Offer, error) { return c.offer(ctx, 0, 0) }

// At returns the state after the block at height, if a peer has it. Otherwise it returns the newest state below it,
// from which blocks lead to height, or else the first state above it. With a trusted block it returns no state
// that is above both: the blocks between would be neither executed nor trusted. The errors are those of Newest.
func (c *Client) At(ctx context.Context, height block.Height) (Offer, error) {
	return c.offer(ctx, max(height, 1), 0)
}

// ErrNotStoredYet is returned by AtLeast when the peers have only older states.
var ErrNotStoredYet = errors.New("no peer has stored a state that is new enough yet: " +
	"`block export --state` on a running processor stores one")

// AtLeast is At, or Newest if at is 0, for a state that is not below height. If the peers have none, it returns
// ErrNotStoredYet and asks the members among them to store one.
func (c *Client) AtLeast(ctx context.Context, height, at block.Height) (Offer, error) {
	o, err := c.offer(ctx, at, height)
	if !errors.Is(err, ErrNotStoredYet) {
		return o, err
	}
	var requests sync.WaitGroup
	for _, s := range c.currentSources() {
		if !s.Member {
			continue
		}
		requests.Go(func() { // a peer that fails is asked again with the next call
			if a, err := s.request(ctx, pathStates, nil, fmt.Sprint(uint64(height)), 0); err == nil {
				a.Close()
			}
		})
	}
	requests.Wait()
	return Offer{}, err
}

func (c *Client) offer(ctx context.Context, at, least block.Height) (Offer, error) {
	o, err := c.findOffer(ctx, at, least)
	if err != nil {
		return Offer{}, fmt.Errorf("find a state: %w", err)
	}
	o.exact = at > 0
	return o, nil
}

func (c *Client) findOffer(ctx context.Context, at, least block.Height) (Offer, error) {
	all, tip, err := c.candidates(ctx, at)
	if err != nil {
		return Offer{}, err
	}
	all = slices.DeleteFunc(all, func(cand *candidate) bool { return cand.Height < least })
	if len(all) == 0 && least > 0 && tip >= least {
		return Offer{}, ErrNotStoredYet
	}
	if limit := max(at, c.cfg.Trusted.Height); at > 0 && c.cfg.Trusted.Height > 0 && len(all) > 0 {
		oldest := all[len(all)-1].Height
		if all = slices.DeleteFunc(all, func(cand *candidate) bool { return cand.Height > limit }); len(all) == 0 {
			return Offer{}, fmt.Errorf("%w: the oldest state is that of block %d, above the trusted block %d",
				ErrNoPeer, oldest, c.cfg.Trusted.Height)
		}
	}
	var untrusted error
	for len(all) > 0 {
		i := chooseState(all, at)
		o, err := c.confirm(ctx, all[i])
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

// candidates requests the states of all peers. The result is sorted by height, highest first.
func (c *Client) candidates(ctx context.Context, at block.Height) (out []*candidate, tip block.Height, err error) {
	byHeight := map[block.Height]*candidate{}
	var forked error
	add := func(h signedHeader) *candidate {
		have := byHeight[h.Height]
		if have == nil {
			have = &candidate{signedHeader: h}
			have.cterm = 0 // only the terms of members count
			byHeight[h.Height] = have
		}
		if have.hash != h.hash {
			forked = fmt.Errorf("%w: block %d is %v and %v", ErrForked, h.Height, have.hash, h.hash)
		}
		return have
	}
	lists, err := c.stateLists(ctx, at)
	// A replaced key may have leaked. So its states count only if the caller asks for an old height (PROTOCOL K3).
	oldest := block.Height(0)
	if at == 0 {
		oldest = c.signers(c.cfg.Genesis).Newest().From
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
	slices.SortFunc(out, func(a, b *candidate) int { return cmp.Compare(b.Height, a.Height) })
	return out, tip, nil
}

// stateLists returns the verified states of all peers, by name. It verifies them when all peers have shown their keys.
func (c *Client) stateLists(ctx context.Context, at block.Height) (map[string]stateList, error) {
	var requests sync.WaitGroup
	var mu sync.Mutex
	answers := map[*source]stateList{}
	for _, s := range c.currentSources() {
		if s.pauseLeft(time.Now()) > 0 {
			continue
		}
		requests.Go(func() {
			limited, cancel := context.WithTimeout(ctx, offerTimeout)
			defer cancel()
			got, err := s.fetchStates(limited, &c.cfg, at)
			if err == nil {
				err = c.learnKeys(limited, s, c.cfg.Genesis)
			}
			if err == nil {
				mu.Lock()
				answers[s] = got
				mu.Unlock()
			}
			c.recordResult(ctx, s, err)
		})
	}
	requests.Wait()
	lists, signers := map[string]stateList{}, c.signers(c.cfg.Genesis)
	for s, got := range answers {
		if err := got.verify(signers); err != nil {
			c.recordResult(ctx, s, err)
		} else {
			lists[s.Name] = got
		}
	}
	return lists, ctx.Err()
}

// chooseState returns the index of the best candidate for a height, or of the best new one if at is 0. The candidates
// are sorted, highest first.
func chooseState(all []*candidate, at block.Height) int {
	if at > 0 {
		i := slices.IndexFunc(all, func(cand *candidate) bool { return cand.Height <= at })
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

// confirm returns the offer of a candidate after it has checked the trusted block and fetched the block.
func (c *Client) confirm(ctx context.Context, cand *candidate) (Offer, error) {
	if err := c.checkTrusted(ctx, cand); err != nil {
		return Offer{}, err
	}
	o := Offer{Peers: cand.peers}
	err := c.askInTurn(ctx, cand.peers, func(ctx context.Context, s *source) error {
		return s.blocks(ctx, blockRequest{path: pathBlocks}, cand.Height, cand.Height, func(f block.Final) error {
			if f.Block.Hash() != cand.hash {
				return protocolViolation("block %d is %v, not %v", cand.Height, f.Block.Hash(), cand.hash)
			}
			o.Final = block.Final{Block: f.Block, Signature: cand.sig, CTerm: cand.cterm}
			return nil
		})
	})
	return o, err
}
