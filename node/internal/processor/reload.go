package processor

import (
	"fmt"
	"slices"
	"time"

	"github.com/baton-ha/baton/node/internal/transport/adminapi"
	"github.com/baton-ha/baton/node/internal/transport/peer"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/driver"
)

// SetPeers updates the peers' addresses on a running node. It returns driver.ErrPeersChanged and changes nothing if
// this node's own entry has changed, or if the ids or keys have changed before the node has joined a cluster. Existing
// connections stay open, and a new address takes effect on the next dial. An address given with `member add` takes
// precedence. SetPeers is safe for concurrent use.
func (n *Node) SetPeers(peers []peer.Peer) error {
	n.reloadMu.Lock()
	defer n.reloadMu.Unlock()
	// Once the node is in a cluster, the list admits nobody, so any entry of another node may change.
	joined, old := n.raft.Status().Cfg.Version.Ver > 0, n.peers.Configured()
	for _, p := range slices.Concat(old, peers) {
		same := func(q peer.Peer) bool {
			return p.ID == q.ID && p.PublicKey.Equal(q.PublicKey) && (p.ID != n.cfg.ID || p.Addr == q.Addr)
		}
		if (!joined || p.ID == n.cfg.ID) && (!slices.ContainsFunc(old, same) || !slices.ContainsFunc(peers, same)) {
			return fmt.Errorf("set peers: %s: %w", p.ID, driver.ErrPeersChanged)
		}
	}
	// The election keeps the ids with which it started, and learns of other members from the cluster.
	initial := slices.Clone(n.cfg.Peers)
	for i, p := range initial {
		if j := slices.IndexFunc(peers, func(q peer.Peer) bool { return q.ID == p.ID }); j >= 0 {
			initial[i] = peers[j]
		}
	}
	if err := n.raft.SetPeers(electionPeers(initial)); err != nil {
		return err
	}
	n.peers.SetConfigured(slices.Clone(peers))
	n.raft.Post(func(core.Instant, *core.Core) { n.peers.Refresh() })
	return nil
}

// SetGrowthLimit changes Limits.GrowthRate and Limits.GrowthBurst, which limit how fast the chain may grow while this
// node is the leader.
func (n *Node) SetGrowthLimit(bytesPerSecond, burst int) {
	n.growth.Set(time.Now(), bytesPerSecond, burst)
}

// SetSyncRate limits the total number of bytes per second that this node sends to nodes that are catching up. 0 means
// unlimited. The new limit also applies to responses that are already in progress.
func (n *Node) SetSyncRate(bytesPerSecond int) { n.fullNode.Sync.SetRate(int64(bytesPerSecond)) }

// SetBackedUp changes Config.BackedUp.
func (n *Node) SetBackedUp(on bool) { n.backups.SetExpected(on) }

// SetBackupRecipient changes Config.BackupRecipient.
func (n *Node) SetBackupRecipient(recipient string) {
	n.inspector.backupKey.Store(new(adminapi.BackupKeyID(recipient)))
}
