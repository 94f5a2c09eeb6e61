package node

import (
	"context"
	"crypto/tls"
	"fmt"
	"slices"
	"time"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/api/wire"
	"github.com/baton-ha/baton/node/peer"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/driver"
)

// ErrOtherPeers is returned by SetPeers when the peers are not those that the node was started with.
var ErrOtherPeers = driver.ErrOtherPeers

// Reload implements api.AdminBackend with Config.Reload.
func (n *Node) Reload(ctx context.Context, req wire.ReloadRequest) (wire.Reloaded, error) {
	if n.cfg.Reload == nil {
		return wire.Reloaded{}, api.NotReloadable("this node has no configuration to read again")
	}
	return n.cfg.Reload(ctx, req)
}

// SetPeers changes the addresses of the peers while the node runs: those of their links, and those of their gossip, as
// in driver.Config. It returns ErrOtherPeers, and changes nothing, if the ids or keys of the peers or this node's own
// address differ. Connections stay; a new address is used for the next one. An address that was given with `member add`
// takes precedence. Safe for concurrent use.
func (n *Node) SetPeers(links []peer.Peer, gossip []core.Peer) error {
	n.reload.Lock()
	defer n.reload.Unlock()
	old := n.peers.Configured()
	if len(old) != len(links) {
		return fmt.Errorf("set peers: %w", ErrOtherPeers)
	}
	for _, p := range links {
		i := slices.IndexFunc(old, func(q peer.Peer) bool { return q.ID == p.ID })
		if i < 0 || !old[i].PublicKey.Equal(p.PublicKey) || p.ID == n.cfg.ID && p.Addr != old[i].Addr {
			return fmt.Errorf("set peers: %s: %w", p.ID, ErrOtherPeers)
		}
	}
	if err := n.raft.SetPeers(gossip); err != nil {
		return err
	}
	n.peers.SetConfigured(slices.Clone(links))
	n.raft.Post(func(core.Instant, *core.Core) { n.peers.Refresh() })
	return nil
}

// SetGossipKeys replaces the keys of the gossip, see driver.Node.SetKeys. It returns an error before Run.
func (n *Node) SetGossipKeys(keys [][]byte) error {
	n.reload.Lock()
	defer n.reload.Unlock()
	return n.raft.SetKeys(keys)
}

// SetRateLimit changes how many requests a second the API accepts from one address, see api.Config.
func (n *Node) SetRateLimit(perSecond, burst int) { n.server.SetRateLimit(perSecond, burst) }

// SetChainLimit changes how fast the chain may grow while this node leads: Limits.ChainBytes and ChainBurst.
func (n *Node) SetChainLimit(bytesPerSecond, burst int) {
	n.growth.Set(time.Now(), bytesPerSecond, burst)
}

// SetSyncRate changes how many bytes a second this node sends to nodes that catch up, all together. 0 is no limit. The
// rate of answers that are being sent changes too.
func (n *Node) SetSyncRate(bytesPerSecond int) { n.syncServer.SetRate(int64(bytesPerSecond)) }

// SetCertificate replaces the API's certificate; api.ErrNoTLS when it was started without one.
func (n *Node) SetCertificate(cert tls.Certificate) error {
	return n.server.SetCertificate(cert)
}
