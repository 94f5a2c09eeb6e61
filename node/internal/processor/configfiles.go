package processor

import (
	"encoding/json"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/internal/recovery"
	"github.com/baton-ha/baton/node/internal/transport/peer"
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
	cfg.ChainStarted = files.ChainStarted
	if !c.IsLocal() { // a development chain starts at once
		cfg.BootstrapDelay = recovery.ContactTime
	}
	cfg.UpgradeTo = c.Upgrade.To
	cfg.BackedUp = c.Backup.To != ""
	cfg.BackupRecipient = c.Backup.Recipient
	cfg.LeadLast = c.Lead == config.LeadLast
	cfg.AppSection, cfg.AppKey = json.RawMessage(c.App), files.AppKey
	cfg.Sections = c.Sections()
	cfg.API.Certificate = files.TLS
	cfg.API.ValidTokens = files.Tokens
	cfg.Token, cfg.RootCAs = files.Token, files.RootCAs

	cfg.NodeKey = files.NodeKey
	cfg.Listen = c.Listen
	cfg.Election = c.Election
	for _, p := range c.Peers {
		key, _ := config.ParsePublicKey(p.PublicKey)
		cfg.Peers = append(cfg.Peers, peer.Peer{ID: p.ID, Addr: p.Addr, PublicKey: key})
	}
	return cfg
}
