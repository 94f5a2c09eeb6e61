package e2e

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/baton-ha/baton/node/localnet"
)

// wipeFollower kills a follower and deletes its data directory.
func (r *testCluster) wipeFollower() *localnet.Node {
	r.Helper()
	n := r.killed(1, false)[0]
	r.removeData(n)
	return n
}

// untilInstalled wipes a follower and runs scenario, and repeats both until the follower has installed a snapshot. It
// returns that follower. Retries are needed because the node may fetch and execute the blocks instead. It does so if
// the leader commits nothing for an election timeout (PROTOCOL R11), which can happen on a busy machine.
func (r *testCluster) untilInstalled(scenario func(n *localnet.Node)) *localnet.Node {
	r.Helper()
	const tries = 10
	for range tries {
		n := r.wipeFollower()
		before := countSnapshotInstalls(n)
		scenario(n)
		if countSnapshotInstalls(n) > before {
			return n
		}
	}
	r.Fatalf("an emptied node executed all blocks, %d times", tries)
	return nil
}

// A node whose data directory is deleted under load installs a snapshot, and eventually has the whole chain again.
func TestEmptiedNodeInstallsSnapshot(t *testing.T) {
	long(t)
	t.Setenv("BATON_STATE_CHECKPOINT_BLOCKS", "20")
	r := newTestCluster(t, 6)
	r.awaitHigher(150)
	n := r.untilInstalled(func(n *localnet.Node) {
		r.awaitAcks(30)
		began := time.Now()
		r.restart(n)
		r.awaitVoters(3)
		t.Logf("voted again after %v at height %d", time.Since(began), r.watcher.Height())
		r.awaitAcks(30)
	})
	r.settle()
	r.awaitMetric(n, "baton_base_height", whole)
	r.stopAndVerify()
}

// whole reports whether a chain whose lowest stored height is base is complete.
func whole(base int) bool { return base <= 1 }

func pruned(base int) bool { return !whole(base) }

// A node that is killed repeatedly, during and after a snapshot transfer, ends up with the same chain as the others.
func TestKilledDuringSync(t *testing.T) {
	long(t)
	t.Setenv("BATON_STATE_CHECKPOINT_BLOCKS", "20")
	r := newTestCluster(t, 6)
	r.awaitHigher(150)
	seed := rand.Uint64()
	rng := rand.New(rand.NewPCG(seed, 1))
	t.Logf("seed %d", seed)
	n := r.untilInstalled(func(n *localnet.Node) {
		for range 6 {
			r.restart(n)
			alive := time.Duration(rng.IntN(1500)) * time.Millisecond
			select {
			case <-time.After(alive): // the test is meant to kill it at an arbitrary point
			case <-r.ctx.Done():
				r.ok(r.ctx.Err())
			}
			n.Kill()
			if rng.IntN(3) == 0 {
				r.awaitAcks(30)
			}
		}
		r.restart(n)
		r.awaitVoters(3)
		r.awaitAcks(30)
	})
	r.settle()
	r.awaitMetric(n, "baton_base_height", whole)
	r.stopAndVerify()
}

// A node with an empty directory joins a cluster that has pruned most blocks, and follows the chain without them.
func TestNewNodeAmongPrunedNodes(t *testing.T) {
	long(t)
	t.Setenv("BATON_STATE_CHECKPOINT_BLOCKS", "100")
	t.Setenv("BATON_STATE_KEEP", "10") // these checkpoints hold about 1,000 blocks
	t.Setenv("BATON_UNSAFE_RETENTION_PERIOD", "1ms")
	r := newTestCluster(t, 6)
	r.awaitHigher(1300)
	n := r.wipeFollower()
	for _, o := range r.survivors() {
		r.awaitMetric(o, "baton_base_height", pruned)
	}
	began := time.Now()
	r.restart(n)
	r.awaitVoters(3)
	t.Logf("voted again after %v at height %d", time.Since(began), r.watcher.Height())
	if countSnapshotInstalls(n) == 0 {
		t.Errorf("%s installed no snapshot", n.ID)
	}
	r.awaitAcks(30)
	r.finishPayments()
	r.ok(r.watcher.AwaitSameHeight(r.ctx, patience))
	r.stopAndVerify()
}
