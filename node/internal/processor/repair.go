package processor

import (
	"errors"
	"fmt"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/catchup/fastsync"
	"github.com/baton-ha/baton/node/internal/execution"
	"github.com/baton-ha/baton/node/internal/membership"
	"github.com/baton-ha/baton/node/internal/transport/peer"
	"github.com/baton-ha/baton/node/internal/transport/peerapi"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/driver"
)

// restoreOrRepair restores the chain from the store. If a corrupt block prevents that, it fetches the block from peers
// and tries again. All of this happens before the node takes part in elections or replication.
func (n *Node) restoreOrRepair(cfg execution.Config) (*execution.RestoredChain, error) {
	repaired := map[block.Height]bool{}
	for {
		restored, err := execution.Restore(cfg)
		corruption, ok := errors.AsType[*blockstore.CorruptionError](err)
		if !ok || blockstore.IsStateCorruption(err) || repaired[corruption.Height] ||
			corruption.Height > n.store.Committed().Height {
			return restored, err
		}
		repaired[corruption.Height] = true
		if err := n.repairBeforeStart(corruption); err != nil {
			return nil, err
		}
	}
}

// repairBeforeStart replaces a corrupt block with a copy from another member, using a temporary peer link.
func (n *Node) repairBeforeStart(corruption *blockstore.CorruptionError) error {
	n.log.Warn().Err(corruption).Msg("a block required for startup is corrupt; fetching it from the other nodes")
	link, err := n.startRepairLink()
	if err != nil {
		return err
	}
	genesis, hashErr := n.store.TrustedHash(0)
	if hashErr != nil {
		genesis = block.Hash{} // block 0 is corrupt too; the missing block can be verified by its own hash
	}
	members := fastsync.NewMembers(link)
	blocks := n.fullNode.NewSyncClient(genesis, connectedPeers{link, members, n.cfg.Sync.Sources})
	n.fullNode.Repairer.Connect(nil, blocks)
	client := peerapi.NewClient(link, storedCluster{n.store}, n.metrics.malformed)
	n.fullNode.Repairer.SetMembers(repairMembers{client: client})
	if !n.fullNode.Repairer.RepairNow(n.fullNode.Context(), corruption) {
		err = errors.Join(corruption, n.fullNode.Repairer.Failure())
	}
	members.Close()
	return errors.Join(err, link.Close())
}

// storedCluster implements peerapi.Cluster before the election has started, by reading the cluster id from the store.
type storedCluster struct{ s *blockstore.Store }

func (c storedCluster) ClusterID() core.ClusterID {
	hs, _ := driver.DecodeState(c.s.Election()) // on error, the members refuse requests that require the cluster id
	return hs.ClusterID
}

// startRepairLink starts a temporary peer link that serves no requests. It connects to the members of the stored
// configuration, using their current keys. The caller must close it.
func (n *Node) startRepairLink() (*peer.Link, error) {
	link, err := peer.New(n.cfg.PeerLink(), peer.NoopHandler{}, n.fullNode.Logger("peer"))
	if err != nil {
		return nil, fmt.Errorf("peer link: %w", err)
	}
	hs, _ := driver.DecodeState(n.store.Election()) // on error, fall back to the node's initial contacts
	if err := membership.NewPeerList(n.cfg.PeerLink(), n.storedPeers, link, n.log).Start(hs.Cfg); err != nil {
		return nil, errors.Join(err, link.Close())
	}
	link.Start()
	return link, nil
}
