package recovery

import (
	"fmt"
	"path/filepath"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/consensus/keyring"
	"github.com/baton-ha/baton/node/internal/transport/peer"
	"github.com/baton-ha/baton/node/settings"
)

// Config has the settings of a node that a recovery needs. node.Config.Recovery returns it.
type Config struct {
	settings.Sections
	ID          string
	ChainID     string
	DataDir     string
	MetaDir     string // directory of the marker and the report; "" keeps neither
	SocketDir   string // directory of the admin socket; "" serves none
	Disk        blockstore.FS
	Executor    *chain.Executor
	Signers     block.Signers // of the genesis file
	Keys        *keyring.Ring // nil for a replica, which can only call Show
	GossipAddr  string        // host:port of this node's election for the others
	MinElection time.Duration // shortest election timeout
	Peer        peer.Config
	Logger      zerolog.Logger
}

func (c *Config) openStore() (*blockstore.Store, error) {
	return blockstore.Open(blockstore.Options{
		Dir: c.DataDir, FS: c.Disk, Logger: c.Logger, CacheBytes: int64(c.Limits.StoreCacheBytes),
	})
}

// self returns this node as the others reach it.
func (c *Config) self() Node {
	self := c.Peer.Self()
	n := Node{ID: c.ID, GossipAddr: c.GossipAddr, PeerAddr: self.Addr}
	copy(n.Key[:], self.PublicKey)
	return n
}

// ReportFile returns the path of the file with the report of this node's last recovery.
func (c *Config) ReportFile() string { return filepath.Join(c.MetaDir, c.ID+".recovery.txt") }

// report replaces the report file.
func (c *Config) report(text string) error {
	if c.MetaDir == "" {
		return nil
	}
	err := c.Disk.MkdirAll(c.MetaDir, 0o700)
	if err == nil {
		err = blockstore.ReplaceFile(c.Disk, c.ReportFile(), time.Now().UTC().Format(time.RFC3339)+"\n"+text)
	}
	if err != nil {
		return fmt.Errorf("write the report: %w", err)
	}
	return nil
}
