package recovery

import (
	"context"
	"fmt"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/cluster"
)

// Origin describes the cluster that has made a backup. In a recovery it takes the place of that cluster's directories
// (PROTOCOL F6).
type Origin struct {
	Genesis block.Hash `json:"genesis"`
	Cluster block.Hash `json:"cluster"`
	// Members has the node keys and the revocations.
	Members cluster.StoredPeers `json:"members"`
	// Addresses are the peer addresses of the members, and of the earlier clusters of the chain.
	Addresses []string `json:"addresses"`
}

// AskOrigin returns the origin for a backup of the running node.
func AskOrigin(ctx context.Context, cfg Config) (o Origin, err error) {
	r := newClient(&cfg).exchange(ctx, cfg.Peer.Listen, nil)
	if r.Status == nil {
		return o, fmt.Errorf("%s at %s: %s", cfg.ID, r.Addr, r.Error)
	}
	o = Origin{Genesis: r.Status.Genesis, Cluster: r.Status.Cluster, Addresses: r.Status.Addresses}
	o.Members, err = cfg.peersFile().Read()
	for _, x := range o.Members.Peers {
		if !x.Removed {
			o.Addresses = union(o.Addresses, []string{x.Peer})
		}
	}
	return o, err
}

// refuseOldNodes returns ErrRefused if a node answers without one of the new node keys. Its id may be that of a new
// node, and its disk may have more blocks than the backup.
func refuseOldNodes(keys map[string]block.Key, replies []Reply) error {
	for _, r := range replies {
		if s := r.Status; s != nil && keys[s.ID] != block.Key(s.Key) {
			return fmt.Errorf("%w: the old node %s answers at %s, with blocks up to %d: recover from its disk, see "+
				"RECOVERY.md, or stop it for good", ErrRefused, s.ID, r.Addr, s.Position.Tip.Height)
		}
	}
	return nil
}
