package replication

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/raftify/core"
)

// A node catches up even if the blocks without a certificate do not fit in one response.
func TestFetchSpansResponses(t *testing.T) {
	zero := block.New(block.Header{}, nil)
	branch := func(salt byte, n int) []*block.Block { return slices.Insert(extend(zero, salt, n), 0, zero) }
	good, other, long := branch(1, 14), branch(2, 20), branch(1, maxBodies+10)
	for _, tt := range []struct {
		name      string
		own, want []*block.Block
		// peer returns the chain from which a peer serves the nth fetch, or nil if it does not respond. Peer 3 is asked
		// first. By default, all peers have the wanted chain.
		peer    func(id core.NodeID, n int) []*block.Block
		cached  int // number of unrelated blocks in the cache
		fetches int
	}{
		{name: "empty chain", own: good[:1], want: good, fetches: 4},
		{name: "uncommitted prefix", own: good[:10], want: good, fetches: 4},
		{name: "uncommitted branch", own: other[:10], want: good, fetches: 4},
		{name: "cache is emptied", own: good[:1], want: good, cached: maxBodies - 2, fetches: 5},
		{name: "more than the cache holds", own: good[:1], want: long, fetches: 2 * (maxBodies/4 + 3)},
		{
			name: "peer on a longer branch", own: good[:1], want: good, fetches: 12,
			peer: func(id core.NodeID, _ int) []*block.Block { return chainIf(id == "3", other, good) },
		},
		{
			name: "peer on a shorter branch", own: good[:1], want: good, fetches: 7,
			peer: func(id core.NodeID, _ int) []*block.Block { return chainIf(id == "3", other[:7], good) },
		},
		{
			name: "only peer switches branches", own: good[:1], want: good, fetches: 7,
			peer: func(id core.NodeID, n int) []*block.Block {
				return chainIf(id == "3", chainIf(n == 1, other, good), nil)
			},
		},
		{
			name: "lost responses", own: good[:1], want: good, fetches: 10,
			peer: func(id core.NodeID, n int) []*block.Block { return chainIf(id == "3" && n%3 == 1, good, nil) },
		},
	} {
		for _, role := range []string{"follower", "winner"} {
			t.Run(tt.name+"/"+role, func(t *testing.T) {
				c := follower(t, tt.own, 0, 1, 3)
				for _, b := range extend(zero, 3, tt.cached) {
					c.cacheBody(b)
				}
				for _, b := range tt.want {
					c.executed[b.Hash()] = true
				}
				target := tt.want[len(tt.want)-1]
				if role == "follower" {
					c.Committed(at(0), certificateOf(target, 2))
				} else {
					c.status.Role = core.RoleLeader
					c.Elected(at(0), 3, []core.Report{
						{From: "2", Attachment: c.Report()},
						{From: "3", Attachment: encodePosition(Position{2, refOf(target)}, false)},
					})
				}
				for n := 1; n <= tt.fetches && len(c.out.Fetches) > 0; n++ {
					f, chain := c.Ready().Fetches[0], tt.want
					if tt.peer != nil {
						chain = tt.peer(f.Peer, n)
					}
					blocks, err := serveFourBlocks(chain, f)
					c.Fetched(c.now, f.ID, blocks, err)
					c.now = at(time.Duration(n) * c.opt.MinElection / 4) // past the delay of a retry
					c.scheduleSync()
				}
				if c.Tip() != refOf(target) {
					t.Errorf("the tip is %v after %d fetches, want %v", c.Tip(), tt.fetches, refOf(target))
				}
			})
		}
	}
}

// A node prefers a peer with certificates to caching a long history that has none.
func TestFetchLeavesPeerWithoutCertificates(t *testing.T) {
	zero := block.New(block.Header{}, nil)
	chain := slices.Insert(extend(zero, 1, 2*maxBodies), 0, zero)
	c := follower(t, chain[:1], 0, 1, 3)
	c.Committed(at(0), certificateOf(chain[len(chain)-1], 2))
	first := c.Ready().Fetches[0]
	for f := first; f.Peer == first.Peer; f = c.Ready().Fetches[0] {
		blocks, err := serveFourBlocks(chain, f)
		c.Fetched(c.now, f.ID, blocks, err)
		if len(c.bodies) > maxBodies {
			t.Fatalf("cached %d blocks without asking another peer", len(c.bodies))
		}
	}
}

func chainIf(condition bool, then, otherwise []*block.Block) []*block.Block {
	if condition {
		return then
	}
	return otherwise
}

// serveFourBlocks responds to f with at most four blocks and no certificates, or with an error if chain is nil.
func serveFourBlocks(chain []*block.Block, f Fetch) (out []CertifiedBlock, err error) {
	if chain == nil {
		return nil, errors.New("unreachable")
	}
	for h := int(f.From); h < len(chain) && len(out) < 4; h++ {
		out = append(out, CertifiedBlock{Block: chain[h]})
	}
	return out, nil
}
