package fullnode

import (
	"context"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/node/internal/catchup"
	"github.com/baton-ha/baton/node/internal/catchup/fastsync"
	"github.com/baton-ha/baton/node/internal/consensus/keyring"
	"github.com/baton-ha/baton/node/internal/execution"
)

// DirCheck returns the error with which a node would refuse to start on the directory r. It changes nothing, so that
// it can run before the conversion of an earlier format, which cannot be undone.
type DirCheck func(ctx context.Context, r *blockstore.Reader) error

// CheckStoredChain is the part of a [DirCheck] that processors and replicas share: the genesis file, the application,
// sync.pin, and the processor key unless keys is nil. See [execution.Config.MayObserve] for mayObserve.
func (c *Config) CheckStoredChain(
	ctx context.Context, r *blockstore.Reader, keys *keyring.Ring, mayObserve bool,
) error {
	ex, err := c.NewExecutor()
	if err != nil {
		return err
	}
	if err := execution.CheckRestore(ctx, execution.Config{
		ID: c.ID, Sections: c.Sections, Keys: keys, Executor: ex, MayObserve: mayObserve,
		Logger: c.Logger, Status: c.Status,
	}, r); err != nil {
		return err
	}
	return catchup.CheckTrustedBlock(r, fastsync.TrustedBlockFromPin(c.Sync.Pin))
}

// openStore opens the data directory, and converts it if necessary. [Config.Interrupt] aborts the conversion.
func (n *Node) openStore(check DirCheck) (*blockstore.Store, error) {
	cfg := n.cfg
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	go func() {
		select {
		case <-cfg.Interrupt:
			cancel()
		case <-ctx.Done():
		}
	}()
	return blockstore.OpenOrConvert(ctx, blockstore.Options{
		Dir: cfg.DataDir, FS: cfg.Machine.Disk, CacheBytes: int64(cfg.Limits.StoreCacheBytes), OpenFiles: n.files.Store,
		Fatal: n.Fail, Logger: cfg.Logger,
	}, blockstore.Conversion{
		Check:    func(r *blockstore.Reader) error { return check(ctx, r) },
		Progress: cfg.Status,
	})
}
