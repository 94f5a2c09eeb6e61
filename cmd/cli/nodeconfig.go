package cli

import (
	"encoding/json"
	"fmt"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node"
	"github.com/baton-ha/baton/node/execution"
	"github.com/baton-ha/baton/node/peer"
	"github.com/baton-ha/baton/node/repair"
	"github.com/baton-ha/baton/raftify/core"
)

// nodeConfig returns the node's settings from its files.
func nodeConfig(files *config.Node, log zerolog.Logger) (node.Config, error) {
	c, paths := files.Config, files.Config.Paths()
	cfg := node.DefaultConfig()
	cfg.ID, cfg.DataDir, cfg.StateDir = c.ID, paths.DataDir, paths.StateDir
	cfg.Genesis, cfg.ProcessorKey, cfg.BridgeKey = files.Genesis, files.ProcessorKey, files.BridgeKey
	cfg.UpgradeTo = c.Upgrade.To
	cfg.AppSection, cfg.AppKey = json.RawMessage(c.App), files.AppKey
	cfg.Logger = log

	r := &cfg.Raftify
	r.ID = core.NodeID(c.ID)
	r.Peers = c.GossipPeers()
	r.BindAddr, r.BindPort, r.AdvertiseAddr = c.Raftify.BindAddr, c.Raftify.BindPort, c.Raftify.AdvertiseAddr
	r.MaxNodes, r.Expect = c.Raftify.MaxNodes, c.Raftify.Expect
	if len(files.GossipKeys) > 0 {
		r.Encrypt, r.EncryptAlso = files.GossipKeys[0], files.GossipKeys[1:]
	}
	r.Performance, r.DemoteAfter, r.LogLevel = c.Raftify.Performance, c.Raftify.KickAfter.Std(), c.Raftify.LogLevel
	timing := c.RaftTiming()
	r.Timing = &timing

	cfg.Peer.ID, cfg.Peer.Listen, cfg.Peer.Key = c.ID, c.Peer.Listen, files.NodeKey
	cfg.Peer.QueueFrames = c.Limits.PeerQueue
	for _, p := range c.Peer.Peers {
		key, err := config.ParsePublicKey(p.PublicKey)
		if err != nil {
			return cfg, fmt.Errorf("peer.peers: %s: %w", p.ID, err)
		}
		if p.ID == c.ID && c.Peer.Advertise != "" {
			p.Addr = c.Peer.Advertise
		}
		cfg.Peer.Peers = append(cfg.Peer.Peers, peer.Peer{ID: p.ID, Addr: p.Addr, PublicKey: key})
	}

	l := c.Limits
	cfg.API.Listen, cfg.API.Page, cfg.API.Certificate = c.API.Listen, c.API.Page, files.TLS
	cfg.RequireGenesis = c.API.RequireGenesis
	cfg.API.RateLimit, cfg.API.RateBurst, cfg.API.Hosts = c.API.RateLimit, c.API.RateBurst, c.API.Hosts
	for _, text := range c.API.Proxies {
		network, err := config.ParseNetwork(text)
		if err != nil {
			return cfg, fmt.Errorf("api.proxies: %w", err)
		}
		cfg.API.Proxies = append(cfg.API.Proxies, network)
	}
	cfg.API.MaxConns, cfg.API.MaxSubmits, cfg.API.MaxReads = l.Connections, l.OpenRequests, l.OpenReads
	cfg.API.MaxStreams, cfg.API.MaxBodyBytes = l.EventStreams, int64(l.BodyBytes)
	cfg.Limits.MaxBlockBytes, cfg.Limits.MaxBlockTxs = l.BlockBytes, l.BlockTxs
	cfg.Limits.ChainBytes, cfg.Limits.ChainBurst = l.ChainBytes, l.ChainBurst
	cfg.Limits.FreeBytes = uint64(l.FreeBytes)
	cfg.Limits.CacheBytes, cfg.Limits.StateCacheBytes = int64(l.StoreCacheBytes), int64(l.StateCacheBytes)
	cfg.Limits.CheckpointEvery, cfg.Limits.CheckpointBytes = block.Height(c.State.CheckpointBlocks),
		int64(c.State.CheckpointBytes)
	cfg.Scrub = repair.ScrubConfig{Every: c.Scrub.Interval.Std(), BytesPerSecond: c.Scrub.BytesPerSecond}
	cfg.Retention = execution.Retention{
		Checkpoints: c.State.Keep, Blocks: block.Height(c.Retention.Blocks),
		Receipts: c.Retention.Receipts.Std(),
	}
	if c.State.Archive {
		cfg.Retention.Checkpoints = 0
	}
	cfg.Limits.Pool.MaxTxs, cfg.Limits.Pool.MaxBytes = l.MempoolTxs, l.MempoolBytes
	sync, err := c.Sync.Node()
	if err != nil {
		return cfg, err
	}
	cfg.Sync = sync
	return cfg, nil
}
