package recovery

import (
	"context"
	"fmt"
	"path/filepath"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/internal/consensus/keyring"
	"github.com/baton-ha/baton/node/internal/execution"
	"github.com/baton-ha/baton/node/internal/pkg/progress"
	"github.com/baton-ha/baton/node/internal/server"
	"github.com/baton-ha/baton/node/internal/transport/peer"
)

// Config contains the node settings that a recovery needs. Obtain it from processor.Config.Recovery.
type Config struct {
	settings.Sections
	ID          string
	ChainID     string
	DataDir     string
	MetaDir     string // holds the high-water-mark file and the recovery report; "" disables both
	SocketDir   string // directory of the admin socket; "" disables the socket
	Disk        blockstore.FS
	Executor    *statemachine.Executor
	Signers     block.Signers // processor key and root keys from the genesis file
	Keys        *keyring.Ring // nil for a replica, which may only call Show
	MinElection time.Duration // minimum election timeout
	Peer        peer.Config
	Logger      zerolog.Logger
}

func (c *Config) storeOptions() blockstore.Options {
	return blockstore.Options{Dir: c.DataDir, FS: c.Disk, Logger: c.Logger, CacheBytes: int64(c.Limits.StoreCacheBytes)}
}

func (c *Config) serverConfig() server.Config {
	return server.Config{API: c.API, Limits: c.Limits, Net: c.Peer.Net, Machines: c.Peer.Hosts()}
}

func (c *Config) openStore() (*blockstore.Store, error) { return blockstore.Open(c.storeOptions()) }

// openOrConvert opens the data directory. It converts a directory in an earlier format if that belongs to this node,
// this binary can load its chain, and check succeeds.
func (c *Config) openOrConvert(ctx context.Context, check func(*blockstore.Reader) error) (*blockstore.Store, error) {
	report := func(text string) { progress.Reportf(ctx, "%s", text) }
	restore := execution.Config{
		ID: c.ID, Keys: c.Keys, Executor: c.Executor, Sections: c.Sections, Logger: c.Logger, Status: report,
	}
	return blockstore.OpenOrConvert(ctx, c.storeOptions(), blockstore.Conversion{
		Check: func(r *blockstore.Reader) error {
			if err := execution.CheckRestore(ctx, restore, r); err != nil {
				return err
			}
			return check(r)
		},
		Progress: report,
	})
}

// self returns this node's ID, node key and advertised address.
func (c *Config) self() Node {
	self := c.Peer.Self()
	n := Node{ID: c.ID, PeerAddr: self.Addr}
	copy(n.Key[:], self.PublicKey)
	return n
}

// ReportFile returns the path of the file that contains the report of this node's last recovery.
func (c *Config) ReportFile() string { return filepath.Join(c.MetaDir, c.ID+".recovery.txt") }

// writeReport writes text, preceded by a timestamp, to ReportFile, replacing any earlier report.
func (c *Config) writeReport(text string) error {
	if c.MetaDir == "" {
		return nil
	}
	err := blockstore.MakeDir(c.Disk, c.MetaDir)
	if err == nil {
		err = blockstore.ReplaceFile(c.Disk, c.ReportFile(), time.Now().UTC().Format(time.RFC3339)+"\n"+text)
	}
	if err != nil {
		return fmt.Errorf("write the report: %w", err)
	}
	return nil
}
