package replica_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-ha/baton/config/settings"
)

// A replica executes blocks during a download to measure how fast it replays. It cannot write checkpoints meanwhile, so
// after enough key rotations, each of which requires a checkpoint, it waits for the download to end. The install must
// not in turn wait for that block.
func TestInstallWhileBlockWaitsForCheckpoint(t *testing.T) {
	const rotations = 8 // more than the checkpoint queue holds
	synctest.Test(t, func(t *testing.T) {
		w := newCluster(t, 1)
		cfg := w.config("replica1")
		cfg.Sync.Mode = settings.ModeBlock // the only download is the one that this test starts
		r := w.start(cfg)
		w.pay()
		w.ready(r)
		deps := r.FullNode().CatchupDeps()
		deps.Follower.SetSnapshotPending(true)
		for range rotations {
			w.rotateKey()
		}
		time.Sleep(time.Second) // checkpoints are written in the background
		offer, err := deps.Snapshots.LatestOffer(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		writer, snapshot, err := deps.Snapshots.Transfer(t.Context(), deps.Store, offer)
		if err != nil {
			t.Fatal(err)
		}
		defer writer.Close()
		before, want := r.State().Height(), snapshot.Final.Block.Header.Height
		deps.Follower.SetSnapshotPending(false)
		time.Sleep(time.Second)
		if got := r.State().Height(); got <= before || got >= want {
			t.Fatalf("the replica is at height %d, want it to wait between %d and %d", got, before, want)
		}
		deps.Follower.SetSnapshotPending(true)
		if err := deps.Follower.ReplaceChain(t.Context(), snapshot); err != nil || r.State().Height() != want {
			t.Errorf("height %d and error %v after the install, want height %d", r.State().Height(), err, want)
		}
	})
}
