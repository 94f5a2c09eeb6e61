package replica_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
)

// TestPersistChain verifies that a replica's latest block survives a power failure once PersistChain has returned. It
// also shows that the call is necessary: without it, the same block is lost.
func TestPersistChain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newCluster(t, 1)
		disk := vfs.NewCrashableMem()
		cfg := w.config("replica")
		cfg.Machine.Disk = disk
		r := w.start(cfg)
		// readAfterCrash reads a signed block from a crashed copy of the disk, as `recover start --from` does.
		readAfterCrash := func(h block.Height) error {
			dir, err := blockstore.OpenReader(disk.CrashClone(vfs.CrashCloneCfg{}), cfg.DataDir)
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = dir.Close() }() // the copy is discarded
			_, err = dir.Final(h)
			return err
		}

		// Let the background sync finish, so that the next one is not yet due.
		w.pay()
		time.Sleep(2 * time.Second)
		paid := w.pay().Height
		if _, err := r.WaitHeight(t.Context(), paid); err != nil {
			t.Fatal(err)
		}
		if readAfterCrash(paid) == nil {
			t.Fatalf("block %d was already durable, so the test shows nothing", paid)
		}
		if err := r.PersistChain(); err != nil {
			t.Fatal(err)
		}
		if err := readAfterCrash(paid); err != nil {
			t.Errorf("read block %d after a crash: %v", paid, err)
		}
	})
}
