package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/localnet"
	"github.com/baton-ha/baton/node/localnet/checker"
	"github.com/baton-ha/baton/node/test/chaos/internal/cluster"
)

// A soak run saves blocks twice as often as baton-backup.timer, and states ten times as often, so that more faults
// coincide with a backup.
const (
	backupInterval = 30 * time.Second
	stateInterval  = 24 * time.Second
)

// backups schedules and checks the backups of a soak run.
type backups struct {
	cl           *cluster.Cluster
	store        cluster.Backups
	runs, failed atomic.Int64
}

// runTimers emulates baton-backup.timer on each processor until ctx is done.
func (b *backups) runTimers(ctx context.Context) {
	var timers sync.WaitGroup
	for _, n := range b.cl.Nodes {
		timers.Go(func() {
			// Stagger the timers, as they would be on real machines.
			pause := backupInterval * time.Duration(n.Index) / time.Duration(len(b.cl.Nodes))
			for localnet.Sleep(ctx, pause) == nil {
				pause = backupInterval
				b.runs.Add(1)
				if n.Admin(ctx, "backup", "--scheduled", "--interval", stateInterval.String(),
					"--block-interval", backupInterval.String()) != nil {
					b.failed.Add(1) // expected during faults
				}
			}
		})
	}
	timers.Wait()
}

// checkTimers checks that the scheduled backups kept up with a chain of height tip. The restore test cannot show this,
// because saveLast makes up for any missed backups.
func (b *backups) checkTimers(tip client.Height) *checker.Verdict {
	v := checker.NewVerdict("scheduled backups continue during faults", "F7")
	saved := b.store.HighestState()
	if saved < tip/2 {
		v.Fail("the latest saved state is at height %d, but the chain is at %d", saved, tip)
	}
	if b.failed.Load() > b.runs.Load()/2 {
		v.Fail("most backup runs failed")
	}
	return v.Describe("%d runs, of which %d failed; the latest state is %d blocks behind",
		b.runs.Load(), b.failed.Load(), tip-saved)
}

// saveLast backs up the chain up to its last block. It then runs a scheduled backup on each node, which lets the node
// prune the blocks that have been saved.
func (b *backups) saveLast(ctx context.Context) error {
	err := b.cl.Nodes[0].Admin(ctx, "backup")
	for _, n := range b.cl.Nodes {
		err = errors.Join(err, n.Admin(ctx, "backup", "--scheduled"))
	}
	return err
}

// checkRestore restores the last backup onto empty disks, and compares each restored node with the chain. The old nodes
// must be stopped. If the check fails, the data directories are copied to the directory keep.
func (b *backups) checkRestore(ctx context.Context, c *checker.Chain, fund map[string]uint64, keep string,
) *checker.Verdict {
	v := checker.NewVerdict("restoring the last backup recovers the last block and all balances on each node", "F7")
	startedAt := time.Now()
	restored, err := b.cl.Restore(ctx, b.store)
	if err != nil {
		v.Fail("%v", err)
		return v
	}
	err = awaitService(ctx, restored)
	served := time.Since(startedAt)
	if err == nil {
		err = compareNodes(ctx, v, restored, c, fund)
	}
	startedAt = time.Now()
	imported := ""
	if err == nil {
		imported, err = restored.ImportBlocks(ctx, b.store)
	}
	if err == nil {
		// The node imports a block only if the next block references its hash, so if block 1 is present, all blocks
		// are.
		_, err = restored.Nodes[0].Get(ctx, "/v1/blocks/1")
	}
	if err = errors.Join(err, restored.Err()); err != nil {
		v.Fail("%v", err)
	}
	v.Describe("%d nodes served %.0f s after `restore` began; in another %.0f s %s %s", len(restored.Nodes),
		served.Seconds(), time.Since(startedAt).Seconds(), restored.Nodes[0].ID, imported)
	if v.Result != checker.Fail {
		keep = ""
	}
	if err := restored.Close(keep); err != nil {
		v.Fail("%v", err)
	}
	return v
}

// awaitService waits until all nodes of a restored cluster vote and serve clients.
func awaitService(ctx context.Context, cl *cluster.Cluster) error {
	for _, n := range cl.Nodes {
		if err := localnet.Await(ctx, recoveryLimit, "the restored "+n.ID, func() (bool, error) {
			var status api.Status
			err := n.GetJSON(ctx, recoveryLimit, "/v1/status", &status)
			voters := 0
			for _, m := range status.Members {
				if m.Voter {
					voters++
				}
			}
			if err == nil {
				_, err = n.Get(ctx, "/readyz")
			}
			return voters == len(cl.Nodes), err
		}); err != nil {
			return err
		}
	}
	return nil
}

// compareNodes checks that each node of a restored cluster agrees with the chain on the last block, the balances and
// the nonces.
func compareNodes(ctx context.Context, v *checker.Verdict, cl *cluster.Cluster, c *checker.Chain,
	fund map[string]uint64,
) error {
	for _, n := range cl.Nodes {
		// The restored cluster has already appended a block that rotates the processor key. Check that block's parent
		// hash.
		var next client.Block
		if err := localnet.Await(ctx, recoveryLimit, "the first new block on "+n.ID, func() (bool, error) {
			return true, n.GetJSON(ctx, recoveryLimit, fmt.Sprint("/v1/blocks/", c.Height+1), &next)
		}); err != nil {
			return err
		}
		if want := c.Nodes[0].TipHash; next.ParentHash != want {
			v.Fail("%s continues from block %s, not from %s", n.ID, next.ParentHash, want)
		}
	}
	nodes, err := cl.Sources()
	if err != nil {
		return err
	}
	money, err := c.CheckBalances(ctx, fund, nodes)
	if err != nil {
		return err
	}
	for _, text := range money.Violations {
		v.Fail("%s", text)
	}
	return nil
}
