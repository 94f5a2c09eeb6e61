package node

import (
	"encoding/json"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/raftify/core"
)

// NewConfig converts a node's validated files into a [Config]. The caller must still set the logger and the
// application.
//
// The sections defined in package settings are copied whole. Any other config key must be copied explicitly here, or
// it has no effect on the node.
func NewConfig(files *config.Node) Config {
	c, paths := files.Config, files.Config.Paths()
	cfg := DefaultConfig()
	cfg.ID = c.ID
	cfg.DataDir = paths.DataDir
	cfg.MetaDir = paths.MetaDir
	cfg.Genesis = files.Genesis
	cfg.ProcessorKey = files.ProcessorKey
	cfg.ProcessorKeyFrom = files.ProcessorKeyFrom
	cfg.UpgradeTo = c.Upgrade.To
	cfg.BackedUp = c.Backup.To != ""
	cfg.BackupRecipient = c.Backup.Recipient
	cfg.LeadLast = c.Lead == config.LeadLast
	cfg.AppSection, cfg.AppKey = json.RawMessage(c.App), files.AppKey
	cfg.Sections = c.Sections()
	cfg.API.Certificate = files.TLS
	cfg.API.ValidTokens = files.Tokens
	cfg.Token = files.Token

	r := &cfg.Raftify
	r.ID = core.NodeID(c.ID)
	r.Peers = c.GossipPeers()
	r.BindAddr = c.Raftify.BindAddr
	r.BindPort = c.Raftify.BindPort
	r.AdvertiseAddr = c.Raftify.AdvertiseAddr
	r.MaxNodes, r.Expect = c.Raftify.MaxNodes, c.Raftify.Expect
	r.Performance = c.Raftify.Performance
	r.DemoteAfter = c.Raftify.KickAfter.Std()
	r.LogLevel = c.Raftify.LogLevel
	timing := c.RaftTiming()
	r.Timing = &timing

	cfg.Peer.ID = c.ID
	cfg.Peer.Listen = c.Peer.Listen
	cfg.Peer.Key = files.NodeKey
	cfg.Peer.QueueFrames = c.Limits.PeerQueue
	for _, p := range c.Peer.Peers {
		key, _ := config.ParsePublicKey(p.PublicKey)
		if p.ID == c.ID && c.Peer.Advertise != "" {
			p.Addr = c.Peer.Advertise
		}
		cfg.Peer.Peers = append(cfg.Peer.Peers, Peer{ID: p.ID, Addr: p.Addr, PublicKey: key})
	}
	return cfg
}
