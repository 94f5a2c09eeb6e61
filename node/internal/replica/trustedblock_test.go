package replica_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/internal/catchup"
	"github.com/baton-ha/baton/node/internal/catchup/fastsync"
	"github.com/baton-ha/baton/node/internal/replica"
)

// pinnedCluster returns a cluster with 25 blocks, and a pin for each block, indexed by height. The cluster offers no
// snapshot below block 9.
func pinnedCluster(t *testing.T) (*testCluster, []settings.Pin) {
	t.Helper()
	w := newCluster(t, 1)
	blocks := []settings.Pin{{}}
	for range 25 {
		r := w.pay()
		blocks = append(blocks, settings.Pin{Height: int(r.Height), Hash: r.BlockHash.String()})
		synctest.Wait() // so that no checkpoint is skipped
	}
	w.until("a state is offered", func() bool { return w.offersState(w.sources[0]) })
	return w, blocks
}

// TestNoStateAboveTheTrustedBlock verifies that a replica that starts from a trusted block never installs a snapshot
// above that block. If no earlier snapshot is available, it executes all blocks.
func TestNoStateAboveTheTrustedBlock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, blocks := pinnedCluster(t)
		for pin, installs := range map[int]bool{3: false, 15: true} {
			cfg := w.config("replica")
			cfg.Sync.Mode = settings.ModeFrom(3)
			cfg.Sync.Pin = blocks[pin]
			r := w.start(cfg)
			w.until("it has caught up", func() bool {
				return r.FullNode().Store.Committed().Height == 25
			})
			if err := r.CheckExecuted(25); err != nil || (r.FullNode().Final.InstallCount() > 0) != installs {
				t.Errorf("pin %d: %d installs, %v", pin, r.FullNode().Final.InstallCount(), err)
			}
		}
	})
}

// TestDirWithInstalledSnapshot verifies that a directory remembers that its state came from a snapshot, even after all
// blocks have been backfilled and the sync mode has changed.
func TestDirWithInstalledSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, blocks := pinnedCluster(t)
		cfg := w.config("replica")
		r := w.start(cfg)
		w.until("it has all blocks", func() bool {
			return r.FullNode().Store.Committed().Height == 25 && r.FullNode().Store.Base() <= 1
		})
		cfg.Sync.Mode = settings.ModeBlock
		for i, step := range []struct {
			pin  settings.Pin
			want error
		}{
			{blocks[0], catchup.ErrNotExecuted},
			{blocks[3], catchup.ErrNotExecuted},
			{settings.Pin{Height: 26, Hash: block.Hash{1}.String()}, catchup.ErrNotExecuted},
			{blocks[24], nil},
			{blocks[0], nil}, // the directory has recorded that the pin matched
		} {
			r.stop()
			cfg.Sync.Pin = step.pin
			r = w.start(cfg)
			if err := r.CheckExecuted(25); !errors.Is(err, step.want) {
				t.Errorf("step %d with pin %d: %v, want %v", i, step.pin.Height, err, step.want)
			}
		}
	})
}

func TestForeignDirectoryIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newCluster(t, 1)
		cfg := w.config("replica")
		cfg.Sync.Pin = settings.Pin{Height: 1, Hash: w.pay().BlockHash.String()}
		r := w.start(cfg)
		w.until("it has the block", func() bool { return r.FullNode().Store.Committed().Height == 1 })
		r.stop()
		open := func() error {
			r, err := replica.New(cfg)
			if err != nil {
				return err
			}
			return r.Close()
		}
		cfg.Sync.Pin.Hash = block.Hash{1}.String()
		if err := open(); !errors.Is(err, fastsync.ErrUntrusted) {
			t.Errorf("a directory without the trusted block: %v", err)
		}
		w.Stop(0)
		cfg.Sync.Pin = settings.Pin{}
		cfg.DataDir, cfg.Machine.Disk = w.node.DataDir, w.node.Machine.Disk
		if err := open(); err == nil || !strings.Contains(err.Error(), "belongs to a processor") {
			t.Errorf("a processor's directory: %v", err)
		}
	})
}

func TestUntrustedBlockStopsTheReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newCluster(t, 1)
		w.pay()
		cfg := w.config("replica")
		cfg.Sync.Mode = settings.ModeBlock
		cfg.Sync.Pin = settings.Pin{Height: 1, Hash: block.Hash{1}.String()}
		r, err := replica.New(cfg)
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		if err := r.Run(ctx); !errors.Is(err, fastsync.ErrUntrusted) {
			t.Errorf("Run returned %v", err)
		}
	})
}
