package cluster

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/cluster/clustertest"
	"github.com/baton-ha/baton/node/internal/transport/peerapi"
)

// chainPeer is a fake peer that implements only ChainIdentity.
type chainPeer struct {
	peerapi.Service
	chain peerapi.ChainIdentity
}

func (p chainPeer) ChainIdentity() peerapi.ChainIdentity { return p.chain }

func TestGenesisCheck(t *testing.T) {
	local := peerapi.ChainIdentity{ChainID: "test", Genesis: block.Hash{1}}
	var link clustertest.Link
	link.Set("node2", chainPeer{chain: peerapi.ChainIdentity{ChainID: "other", Genesis: block.Hash{2}}})
	link.Set("node3", chainPeer{chain: local})
	link.Set("node4", chainPeer{chain: peerapi.ChainIdentity{ChainID: "test", Genesis: block.Hash{3}}})
	g := NewGenesisChecker(local, link.Client(), zerolog.Nop())
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), genesisInterval/2)
		defer cancel()
		g.Run(ctx)
	})
	for id, want := range map[string]string{"node2": "chain id", "node4": "genesis block"} {
		if got := g.Mismatch(id); !strings.Contains(got, want) || !strings.Contains(got, id) {
			t.Errorf("%s: %q, want the difference in the %s", id, got, want)
		}
	}
	if got := g.Mismatch("node3"); got != "" {
		t.Errorf("node3 runs the same chain: %q", got)
	}
}
