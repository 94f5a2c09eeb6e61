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
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

const (
	genesisInterval   = 500 * time.Millisecond // how often to check for newly connected peers
	genesisTimeout    = 2 * time.Second
	genesisRetryDelay = 10 * time.Second // delay before retrying a peer that did not respond
)

// GenesisChecker detects peers that run a different chain, and remembers the result for each peer. The peer handshake
// verifies only keys, so a host with the wrong genesis.json would otherwise look healthy although it can never agree
// on a block.
type GenesisChecker struct {
	local  peerapi.ChainIdentity
	client *peerapi.Client
	log    zerolog.Logger

	mu         sync.Mutex
	mismatches map[string]string // by peer; "" for a peer that runs the same chain
}

// NewGenesisChecker returns a GenesisChecker that compares each peer's chain with local.
func NewGenesisChecker(local peerapi.ChainIdentity, client *peerapi.Client, log zerolog.Logger) *GenesisChecker {
	return &GenesisChecker{local: local, client: client, log: log, mismatches: map[string]string{}}
}

// Mismatch describes how a peer's chain differs from this node's chain. It returns "" if they match or the peer has
// not responded yet.
func (g *GenesisChecker) Mismatch(peer string) string {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.mismatches[peer]
}

// Run checks each peer's chain identity once per connection, until ctx is canceled.
func (g *GenesisChecker) Run(ctx context.Context) {
	retryAt := map[string]time.Time{} // the zero time means that the peer has responded
	for range wait.Ticks(ctx, genesisInterval, nil) {
		connected := g.client.Connected()
		maps.DeleteFunc(retryAt, func(id string, _ time.Time) bool { return !slices.Contains(connected, id) })
		for _, id := range connected {
			if at, asked := retryAt[id]; asked && (at.IsZero() || time.Now().Before(at)) {
				continue
			}
			retryAt[id] = time.Now().Add(genesisRetryDelay)
			if g.checkPeer(ctx, id) {
				retryAt[id] = time.Time{}
			}
		}
	}
}

// checkPeer compares one peer's chain with this node's chain, and reports whether the peer responded.
func (g *GenesisChecker) checkPeer(ctx context.Context, id string) bool {
	ctx, cancel := context.WithTimeout(ctx, genesisTimeout)
	defer cancel()
	other, err := g.client.ChainIdentity(ctx, id)
	if err != nil {
		g.log.Debug().Err(err).Str("peer", id).Msg("failed to get the peer's chain identity")
		return false
	}
	mismatch := compareChains(g.local, id, other)
	g.mu.Lock()
	g.mismatches[id] = mismatch
	g.mu.Unlock()
	return true
}

// compareChains describes the difference between two chain identities for an operator, or returns "" if they are
// equal.
func compareChains(local peerapi.ChainIdentity, peer string, other peerapi.ChainIdentity) string {
	const advice = "install the same genesis.json on both nodes"
	switch {
	case local == other:
		return ""
	case local.ChainID != other.ChainID:
		return fmt.Sprintf("%s runs a different chain: its chain id is %q, this node's is %q; %s", peer, other.ChainID,
			local.ChainID, advice)
	default:
		return fmt.Sprintf(
			"%s has a different genesis.json with the same chain id: its genesis block is %v, this node's is %v; %s",
			peer, other.Genesis, local.Genesis,
			advice+", with the block0 section that `config check` prints on a node that has blocks")
	}
}
