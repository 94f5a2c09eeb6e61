package processor

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/storetest"
	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/internal/catchup"
	"github.com/baton-ha/baton/node/internal/catchup/fastsync"
	"github.com/baton-ha/baton/raftify/core"
)

// transfer wraps a catchup.SnapshotSource and replaces its Transfer method with fn.
type transfer struct {
	catchup.SnapshotSource
	fn func(ctx context.Context, states catchup.SnapshotSource, into *blockstore.Store,
		o fastsync.Offer) (*blockstore.SnapshotWriter, *blockstore.SnapshotInstall, error)
}

func (t transfer) Transfer(ctx context.Context, into *blockstore.Store, o fastsync.Offer) (*blockstore.SnapshotWriter,
	*blockstore.SnapshotInstall, error,
) {
	return t.fn(ctx, t.SnapshotSource, into, o)
}

// hangingInstaller returns an Installer whose transfer opens the store's snapshot writer and then blocks until its
// context is done.
func (n *Node) hangingInstaller() *catchup.Installer {
	deps := n.fullNode.CatchupDeps()
	deps.Snapshots = transfer{deps.Snapshots, func(ctx context.Context, _ catchup.SnapshotSource, into *blockstore.Store,
		_ fastsync.Offer,
	) (*blockstore.SnapshotWriter, *blockstore.SnapshotInstall, error) {
		w, err := into.NewSnapshotWriter(ctx)
		if err != nil {
			return nil, nil, err
		}
		defer w.Close()
		<-ctx.Done()
		return nil, nil, ctx.Err()
	}}
	return catchup.NewInstaller(n.cfg.Sync, deps)
}

// awaiting returns the node's role, and whether the replication core waits for a snapshot instead of fetching blocks.
func (n *Node) awaiting() (role core.Role, awaits bool) {
	resp := make(chan struct{})
	n.raft.Post(func(_ core.Instant, c *core.Core) {
		role, awaits = c.Status().Role, n.loop.FetchPaused()
		close(resp)
	})
	<-resp
	return role, awaits
}

// TestElectedDuringTransfer verifies that a node that is elected while it is receiving a snapshot aborts the transfer,
// builds blocks and writes checkpoints. A leader or candidate must fetch blocks even if it was waiting for a snapshot
// before.
func TestElectedDuringTransfer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		// In mode "block", the only snapshot transfer is the one that this test starts.
		c := newCluster(t, 3, func(cfg *Config) { cfg.State.CheckpointBlocks, cfg.Sync.Mode = 2, settings.ModeBlock })
		c.startAll()
		i := (c.leader() + 1) % 3
		n := c.nodes[i]
		ended := make(chan error, 1)
		go func() {
			ended <- n.hangingInstaller().Install(n.fullNode.Context(),
				fastsync.Offer{Final: block.Final{Block: n.finals.Genesis()}})
		}()
		c.until("the follower waits for a state", func() bool { _, awaits := n.awaiting(); return awaits })
		c.lead(i)
		if err := <-ended; !errors.Is(err, catchup.ErrElected) {
			t.Errorf("the transfer ended with %v", err)
		}
		n.loop.SetSnapshotPending(true) // as if it needed another snapshot
		c.until("the leader fetches blocks", func() bool {
			role, awaits := n.awaiting()
			if role == core.RoleLeader && awaits {
				t.Fatal("the leader fetches no blocks")
			}
			return role == core.RoleLeader
		})
		c.pay(i, 5)
		c.until("the leader writes a checkpoint", func() bool { cp, _ := n.store.Checkpoint(); return cp.Height > 0 })
		c.stop((i + 1) % 3)
		c.stop((i + 2) % 3)
		c.until("the node campaigns", func() bool {
			role, awaits := n.awaiting()
			if role == core.RolePreCandidate && awaits {
				t.Fatal("a node that campaigns fetches no blocks")
			}
			return role == core.RolePreCandidate
		})
	})
}

// TestInstallOnSlowDisk installs a snapshot on a slow disk while a checkpoint of the previous state is waiting to be
// written, and closes the snapshot writer before the install is durable. The installed state must remain complete, and
// the node must continue from it.
func TestInstallOnSlowDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, lead := running(t, 3, nil)
		away := (lead + 1) % 3
		c.pay(lead, 1)
		c.settled()
		c.stop(away)
		c.fresh(away)
		c.pay(lead, 35)
		c.until("a state is stored", func() bool { cp, _ := c.nodes[lead].store.Checkpoint(); return cp.Height >= 20 })
		fetched, slow := make(chan *blockstore.SnapshotWriter, 1), make(chan struct{})
		c.startWith(away, func(n *Node) {
			deps := n.fullNode.CatchupDeps()
			deps.Snapshots = transfer{
				deps.Snapshots,
				func(ctx context.Context, states catchup.SnapshotSource, into *blockstore.Store,
					o fastsync.Offer,
				) (*blockstore.SnapshotWriter, *blockstore.SnapshotInstall, error) {
					w, s, err := states.Transfer(ctx, into, o)
					if err == nil {
						into.Enqueue(blockstore.Batch{}, func(error) { <-slow }) // simulates a slow fsync
						fetched <- w
					}
					return w, s, err
				},
			}
			n.fullNode.Installer = catchup.NewInstaller(n.cfg.Sync, deps)
		})
		n := c.nodes[away]
		tr := <-fetched
		c.until("the install is queued", func() bool { return n.view.Load().Tip.Height >= 20 })
		tr.Close()
		old, saved := n.finals.State(), make(chan error, 1)
		if old.Height() != 0 {
			t.Errorf("the node shows the state of block %d before it is durable", old.Height())
		}
		go func() {
			_, err := n.store.SaveState(n.fullNode.Context(), old.Map().Freeze(), old.Height(), old.BlockHash())
			saved <- err
		}()
		close(slow)
		if err := <-saved; !errors.Is(err, blockstore.ErrSuperseded) {
			t.Errorf("the checkpoint of the state of before: %v", err)
		}
		c.caughtUp(away, 36)
		cp, _ := n.store.Checkpoint()
		if err := storetest.CheckState(n.store, cp); err != nil || cp.Height < 20 {
			t.Errorf("the state of block %d: %v", cp.Height, err)
		}
	})
}
