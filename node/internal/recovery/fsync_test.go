package recovery

import (
	"errors"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/storetest"
	"github.com/baton-ha/baton/node/internal/membership"
)

// `recover keep` must wait until its decision is durable, so it notices a failed fsync.
func TestKeepWaitsForSync(t *testing.T) {
	var broken atomic.Bool
	disk := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpFileSyncData && broken.Load() {
			return errorfs.ErrInjected
		}
		return nil
	}))
	store, err := blockstore.Open(blockstore.Options{Dir: storetest.Dir, FS: disk, MirrorBytes: 128 << 10})
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close() //nolint:errcheck // the store has failed
	a := &Agent{dir: store, store: store, client: &client{}, former: &membership.FormerAddrs{}}
	a.stored.Store(&keyList{})
	for _, fails := range []bool{false, true} {
		broken.Store(fails)
		if err := a.resolveDisputes(t.Context()); errors.Is(err, blockstore.ErrFailed) != fails {
			t.Errorf("fsync fails = %t, but the result is: %v", fails, err)
		}
	}
}
