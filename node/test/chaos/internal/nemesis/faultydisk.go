package nemesis

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"
)

// faultyDiskKinds returns the disk faults that require a binary built with the `faults` tag.
func faultyDiskKinds() []Kind {
	injected := func(_ context.Context, w *World) bool { return w.Injected }
	return []Kind{
		{
			Name: "fsync-error", Class: Disk, MinNodes: 3, Short: true, needs: injected, Expect: ReplacesLeader,
			Text:   "fsync fails on the leader, which must exit without retrying (R24)",
			inject: diskFault(true, true, "fsync-error"),
		},
		{
			Name: "write-error", Class: Disk, MinNodes: 3, Short: true, needs: injected, Expect: KeepsLeader,
			Text: "writes fail on a follower, which must exit (R24)", inject: diskFault(false, true, "write-error"),
		},
		{
			Name: "disk-hang", Class: Disk, MinNodes: 3, Short: true, needs: injected, Expect: ReplacesLeader,
			Text: "fsync blocks on the leader, which still sends heartbeats", inject: diskFault(true, false, "hang"),
		},
		{
			Name: "slow-disk", Class: Disk, MinNodes: 3, Short: true, needs: injected,
			Text: "fsync takes up to 300 ms longer on the leader", inject: diskFault(true, false, "slow"),
		},
	}
}

// diskFault injects one of the disk faults in node/test/mutants/faultmachine. If mustExit is set, the fault must make
// the node exit.
func diskFault(leader, mustExit bool, fault string) injector {
	return func(ctx context.Context, w *World, rng *rand.Rand) (*Active, error) {
		i, err := w.reserveKillable(ctx, rng, leader)
		if err != nil {
			return nil, err
		}
		n := w.Cluster.Nodes[i]
		text := fault
		if fault == "slow" {
			text += fmt.Sprintf(" %dms", 50+rng.IntN(250))
		}
		n.AllowExit(true)
		if err := n.InjectDiskFault(text); err != nil {
			n.AllowExit(false)
			w.release(i)
			return nil, err
		}
		heal := func(ctx context.Context) error {
			defer w.release(i)
			if mustExit {
				if err := w.waitUntil(ctx, exitTimeout, func() bool { return !n.Running() }); err != nil {
					w.reportViolation("R24: %s had the disk fault %q for %v and did not exit", n.ID, fault, exitTimeout)
				}
			}
			err := n.InjectDiskFault("")
			w.awaitDiskExit(ctx, n)
			return errors.Join(err, w.start(i))
		}
		a := &Active{Targets: []string{n.ID}, Detail: n.ID + ": " + text, Heal: heal}
		if mustExit {
			a.order = healAfterExit
		}
		return a, nil
	}
}

// exitTimeout is how long a node may take to notice a disk error and exit.
const exitTimeout = 30 * time.Second
