package cluster

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/node/internal/transport/peerapi"
	"github.com/baton-ha/baton/raftify/wait"
)

const (
	genesisEvery   = 500 * time.Millisecond // how often newly connected peers are looked for
	genesisTimeout = 2 * time.Second
	genesisRetry   = 10 * time.Second // after which a peer that did not answer is asked again
)

// GenesisCheck finds peers that run another chain. Peers prove their keys to each other, not their chain: with the
// wrong genesis.json on one host everything looks healthy, but no block can be agreed on. GenesisCheck owns the result
// for each peer.
type GenesisCheck struct {
	own    peerapi.ChainIdentity
	client *peerapi.Client
	log    zerolog.Logger

	mu         sync.Mutex
	mismatches map[string]string // by peer; "" for a peer that runs the same chain
}

// NewGenesisCheck returns a check for a node that runs the chain own.
func NewGenesisCheck(own peerapi.ChainIdentity, client *peerapi.Client, log zerolog.Logger) *GenesisCheck {
	return &GenesisCheck{own: own, client: client, log: log, mismatches: map[string]string{}}
}

// Mismatch returns the difference between a peer's chain and this node's, "" if there is none or the peer has not
// answered yet.
func (g *GenesisCheck) Mismatch(peer string) string {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.mismatches[peer]
}

// Run asks each peer for its chain, once for as long as it is connected, until ctx ends.
func (g *GenesisCheck) Run(ctx context.Context) {
	retryAt := map[string]time.Time{} // zero for a peer that has answered
	for range wait.Ticks(ctx, genesisEvery, nil) {
		connected := g.client.Connected()
		maps.DeleteFunc(retryAt, func(id string, _ time.Time) bool { return !slices.Contains(connected, id) })
		for _, id := range connected {
			if at, asked := retryAt[id]; asked && (at.IsZero() || time.Now().Before(at)) {
				continue
			}
			retryAt[id] = time.Now().Add(genesisRetry)
			if g.ask(ctx, id) {
				retryAt[id] = time.Time{}
			}
		}
	}
}

// ask compares the chain of one peer and reports whether the peer answered.
func (g *GenesisCheck) ask(ctx context.Context, id string) bool {
	ctx, cancel := context.WithTimeout(ctx, genesisTimeout)
	defer cancel()
	other, err := g.client.ChainIdentity(ctx, id)
	if err != nil {
		g.log.Debug().Err(err).Str("peer", id).Msg("cannot compare the chain of a peer")
		return false
	}
	mismatch := compareChains(g.own, id, other)
	g.mu.Lock()
	g.mismatches[id] = mismatch
	g.mu.Unlock()
	return true
}

// compareChains returns the difference for an operator, "" if there is none.
func compareChains(own peerapi.ChainIdentity, peer string, other peerapi.ChainIdentity) string {
	const advice = "no block can be agreed on with it: give both the same genesis.json"
	switch {
	case own == other:
		return ""
	case own.ChainID != other.ChainID:
		return fmt.Sprintf("%s runs another chain: its chain id is %q, this node's is %q; %s", peer, other.ChainID,
			own.ChainID, advice)
	default:
		return fmt.Sprintf(
			"%s has another genesis.json with the same chain id: its genesis block is %v, this node's is %v; %s",
			peer, other.Genesis, own.Genesis,
			advice+", with the block0 section that `config check` prints on a node that has blocks")
	}
}
