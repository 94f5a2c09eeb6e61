package nemesis

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"time"

	"github.com/baton-ha/baton/node/test/chaos/internal/cluster"
)

func diskKinds() []Kind {
	return []Kind{
		{
			Name: "full-disk", Class: Disk, MinNodes: 3, Short: true,
			Text: "the leader's disk is full; the leader may exit but must not lose data", inject: fullDisk(true),
		},
		{
			Name: "full-disk-follower", Class: Disk, MinNodes: 3, Expect: KeepsLeader,
			Text: "a follower's disk is full", inject: fullDisk(false),
		},
		{
			Name: "wiped-disk", Class: Disk, MinNodes: 3, Exclusive: true, Short: true, Expect: KeepsLeader,
			Text: "a follower loses its data directory and joins again", inject: wipe,
		},
		{
			Name: "bit-rot", Class: Disk, MinNodes: 3, Exclusive: true, Expect: KeepsLeader,
			Text:   "a follower starts with flipped bits in its files; later it gets an empty disk",
			inject: flipBits(false),
		},
		{
			Name: "table-rot", Class: Disk, MinNodes: 3, Exclusive: true, inject: flipBits(true), Expect: KeepsLeader,
			Text: "a bit flips in a follower's SSTable; status must report the node once it detects the corruption",
		},
	}
}

// fullDisk fills a node's disk completely. The node may exit (R24). Heal frees the space and starts the node again.
func fullDisk(leader bool) injector {
	return func(ctx context.Context, w *World, rng *rand.Rand) (*Active, error) {
		i, err := w.reserveKillable(ctx, rng, leader)
		if err != nil {
			return nil, err
		}
		n := w.Cluster.Nodes[i]
		n.AllowExit(true)
		if err := n.FillDisk(); err != nil {
			n.AllowExit(false)
			w.release(i)
			return nil, err
		}
		return &Active{
			Targets: []string{n.ID}, Detail: "no free space on the disk of " + n.ID,
			Heal: func(ctx context.Context) error {
				defer w.release(i)
				err := n.FreeDisk()
				w.awaitDiskExit(ctx, n)
				return errors.Join(err, w.start(i))
			},
		}, nil
	}
}

// awaitDiskExit is called after a disk fault is cleared. It gives the node time to exit because of the fault, and then
// treats any further exit as unexpected. After a failed write, a node first responds to its clients, which takes a few
// seconds.
func (w *World) awaitDiskExit(ctx context.Context, n *cluster.Node) {
	wait(ctx, 500*time.Millisecond) // writes that started before may still fail
	log, _ := os.ReadFile(n.Log)
	if bytes.LastIndex(log, []byte("store: write failed")) > bytes.LastIndex(log, []byte("node started")) {
		_ = w.waitUntil(ctx, 30*time.Second, func() bool { return !n.Running() }) // a later exit counts as unexpected
	}
	n.AllowExit(false)
}

// historyTimeout is how long a disk fault waits for the other nodes to fetch all old blocks. After that, the fault is
// postponed, so that other faults can interrupt a long backfill.
const historyTimeout = 30 * time.Second

// waitForHistory waits until a majority of the cluster, not counting the victim, stores all old blocks.
// Operators must do the same before replacing a disk. A new node installs a snapshot first and fetches older blocks
// later, so replacing several disks in a row could otherwise destroy the last copy of a block.
func (w *World) waitForHistory(ctx context.Context, victim int) error {
	if w.Spared != nil {
		return nil // the spared node never loses its disk
	}
	err := w.waitUntil(ctx, historyTimeout, func() bool {
		whole := 0
		holders := w.Cluster.Nodes[victim].FullHistoryHolders(ctx)
		for i, n := range w.Cluster.Nodes {
			// The victim's view may predate the loss of a disk, so also consult the node's own status.
			if i != victim && holders[n.ID] && w.Watcher.Status(i).Base <= 1 {
				whole++
			}
		}
		if 2*whole <= len(w.Cluster.Nodes) {
			wait(ctx, 250*time.Millisecond) // to save CPU time
			return false
		}
		return true
	})
	if err != nil {
		return fmt.Errorf("%w: the other nodes do not have all old blocks: %w", ErrNoVictim, err)
	}
	return nil
}

// reserveReplaceable reserves a follower whose disk can be wiped without losing any block.
func (w *World) reserveReplaceable(ctx context.Context, rng *rand.Rand) (int, error) {
	i, err := w.reserveKillable(ctx, rng, false)
	if err != nil {
		return 0, err
	}
	if err := w.waitForHistory(ctx, i); err != nil {
		w.release(i)
		return 0, err
	}
	return i, nil
}

func wipe(ctx context.Context, w *World, rng *rand.Rand) (*Active, error) {
	i, err := w.reserveReplaceable(ctx, rng)
	if err != nil {
		return nil, err
	}
	n := w.Cluster.Nodes[i]
	n.Kill()
	if err := n.WipeData(); err != nil {
		w.release(i)
		return nil, err
	}
	return w.restartOnHeal("the data directory of "+n.ID+" is deleted", i), nil
}

// flipBits corrupts random files on a follower, or an SSTable if table is set.
func flipBits(table bool) injector {
	return func(ctx context.Context, w *World, rng *rand.Rand) (*Active, error) {
		i, err := w.reserveReplaceable(ctx, rng)
		if err != nil {
			return nil, err
		}
		n := w.Cluster.Nodes[i]
		flip := n.FlipBits
		n.Kill()
		if table {
			flip, err = n.FlipTableBit, w.writeTable(ctx, i)
		}
		n.AllowExit(true)
		where := ""
		if err == nil {
			where, err = flip(rng)
		}
		if err = errors.Join(err, w.start(i)); err != nil {
			n.AllowExit(false)
			w.release(i)
			return nil, err
		}
		return &Active{Targets: []string{n.ID}, Detail: where, Heal: func(ctx context.Context) error {
			defer w.release(i)
			if table {
				w.expectCorruption(ctx, i)
			}
			end := "the node kept running"
			if !n.Running() {
				end = "the node exited"
			}
			n.Kill()
			n.AllowExit(false)
			w.Log("          %s: %s; it gets an empty disk", n.ID, end)
			if err := n.WipeData(); err != nil {
				return fmt.Errorf("replace the disk: %w", err)
			}
			return w.start(i)
		}}, nil
	}
}

// writeTable starts a stopped node and kills it again, because starting flushes the store's write-ahead log to an
// SSTable.
func (w *World) writeTable(ctx context.Context, i int) error {
	n := w.Cluster.Nodes[i]
	defer n.Kill()
	if err := w.start(i); err != nil {
		return err
	}
	return w.waitUntil(ctx, detectionTimeout, func() bool { _, err := n.Get(ctx, "/v1/status"); return err == nil })
}
