package recovery

import (
	"context"
	"fmt"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/cluster"
)

// Origin describes the cluster that has made a backup. A recovery from that backup asks its addresses (PROTOCOL F6).
type Origin struct {
	Genesis block.Hash `json:"genesis"`
	Cluster block.Hash `json:"cluster"`
	// Members has the node keys and the revocations.
	Members cluster.StoredPeers `json:"members"`
	// Addresses are the peer addresses of the members, and of the earlier clusters of the chain.
	Addresses []string `json:"addresses"`
}

// AskOrigin returns the origin for a backup of the running node.
func AskOrigin(ctx context.Context, cfg Config) (Origin, error) {
	r := newClient(&cfg).exchange(ctx, cfg.Peer.Listen, nil)
	if r.Status == nil {
		return Origin{}, fmt.Errorf("%s at %s: %s", cfg.ID, r.Addr, r.Error)
	}
	members, err := cfg.peersFile().Read() // it has the addresses at which the members were reached last
	addresses := union(r.Status.Addresses, peerAddrs(members))
	return Origin{Genesis: r.Status.Genesis, Cluster: r.Status.Cluster, Members: members, Addresses: addresses}, err
}
