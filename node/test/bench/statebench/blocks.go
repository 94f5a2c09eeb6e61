package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/baton-ha/baton/blockstore"
)

// blockSizes are the numbers of transactions in the blocks that [timeBlocks] alternates between.
var blockSizes = [...]int{512, 32}

// measureBlocks times the blocks on the leader, and afterwards on a follower that starts from a copy of the leader's
// store. The follower has its own executor and state cache, so it has seen none of the signatures.
func measureBlocks(ctx context.Context, l *leader) (err error) {
	l.perTx = 1
	o := l.options
	o.dir += "-follower"
	defer func() { err = errors.Join(err, os.RemoveAll(o.dir)) }()
	if err := errors.Join(l.store.Close(), os.CopyFS(o.dir, os.DirFS(l.dir)), l.openStore()); err != nil {
		return err
	}
	if err := timeBlocks(ctx, l, "leader"); err != nil {
		return err
	}
	// Release the leader's memory, which would count towards the follower's peak.
	l.state, l.executor = nil, nil
	if err := errors.Join(l.store.Close(), l.openStore()); err != nil {
		return err
	}
	follower, err := newLeader(o)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, follower.store.Close()) }()
	follower.upstream = l.store
	return timeBlocks(ctx, follower, "follower")
}

// timeBlocks prints the median elapsed time to execute a block of each size, and the peak memory.
func timeBlocks(ctx context.Context, l *leader, role string) error {
	if err := measureStart(ctx, l); err != nil {
		return err
	}
	var elapsed [len(blockSizes)][]time.Duration
	err := l.executeUntil(ctx, func() bool {
		done := int(l.state.Height())
		if done > 0 {
			size := (done - 1) % len(blockSizes)
			elapsed[size] = append(elapsed[size], l.elapsed)
		}
		l.blockTxs = blockSizes[done%len(blockSizes)]
		// Wait for the previous block's write, which would compete for the cores. executeUntil reports a failure.
		return l.store.Write(blockstore.Batch{}) != nil || done == l.blocks*len(blockSizes)
	})
	if err != nil {
		return err
	}
	for i, times := range elapsed {
		slices.Sort(times)
		fmt.Printf("%s, block of %d transfers: %d us\n", role, blockSizes[i], times[len(times)/2].Microseconds())
	}
	u, err := readUsage(l)
	fmt.Printf("%s, peak memory: %d MiB\n", role, u.peakKiB>>10)
	return err
}
