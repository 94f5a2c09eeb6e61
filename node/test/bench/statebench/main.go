// Command statebench measures what a transfer costs with a large state. It does a leader's work in one process, without
// the network: it parses and executes transactions, stores blocks, write sets and events, writes checkpoints and
// prunes. It never pauses or forces a garbage collection during a measurement, and it waits for the compactions that
// the measurement has caused. It runs only on Linux.
//
//	make bench NAME=state                                           # a million accounts and the default settings
//	make bench NAME=state BENCHFLAGS='--accounts 5000000'
//	make bench NAME=state BENCHFLAGS='--row-bytes 100'              # update the JSON rows of a map instead
//	make bench NAME=state BENCHFLAGS='--prune --transfers 9000000'  # show whether disk use levels off
//	make bench NAME=state BEFORE=COMMIT                             # run an earlier commit at the same time
//
// Flushes, checkpoints and compactions are rare and large, so compare only runs that span several checkpoints.
//
// With --blocks, it instead measures the elapsed time to build a block, and to apply it on a follower. That requires an
// idle machine, so an earlier commit then takes turns with the current one:
//
//	make bench NAME=state BENCHFLAGS='--blocks 100' BEFORE=COMMIT ROUNDS=3
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"runtime/debug"
	"runtime/pprof"
)

type options struct {
	dir, profile       string
	accounts, rowBytes int
	warm, transfers    int
	perTx, blockTxs    int
	blocks, cacheMiB   int
	prune              bool
}

func main() {
	var o options
	flag.StringVar(&o.dir, "dir", os.TempDir(), "directory in which to create a temporary store")
	flag.IntVar(&o.accounts, "accounts", 1_000_000, "number of accounts, or of rows")
	flag.IntVar(&o.rowBytes, "row-bytes", 0, "update JSON rows of this size with consecutive keys, instead of accounts")
	flag.IntVar(&o.warm, "warm", 300_000, "transfers before the measurement")
	flag.IntVar(&o.transfers, "transfers", 3_000_000, "transfers to measure")
	flag.IntVar(&o.perTx, "per-tx", 64, "transfers per transaction")
	flag.IntVar(&o.blockTxs, "block-txs", 24, "transactions per block")
	flag.IntVar(&o.blocks, "blocks", 0, "instead, time this many blocks each of 512 and of 32 single transfers")
	flag.IntVar(&o.cacheMiB, "cache-mib", 0, "size of the state cache; 0 means a node's default")
	flag.BoolVar(&o.prune, "prune", false, "also prune old blocks, and print the store's size after each checkpoint")
	flag.StringVar(&o.profile, "profile", "", "write a CPU profile of the measurement to this file")
	flag.Parse()
	if err := run(o); err != nil {
		fmt.Fprintln(os.Stderr, "statebench:", err)
		os.Exit(1)
	}
}

func run(o options) (err error) {
	if min(o.accounts, o.transfers, o.perTx, o.blockTxs) < 1 {
		return errors.New("--accounts, --transfers, --per-tx and --block-txs must be positive")
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	if o.dir, err = os.MkdirTemp(o.dir, "statebench"); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(o.dir)) }()
	l, err := newLeader(o)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, l.store.Close()) }()
	if err := l.fill(ctx); err != nil {
		return fmt.Errorf("create the state: %w", err)
	}
	if o.blocks > 0 {
		return measureBlocks(ctx, l)
	}
	if err := measureStart(ctx, l); err != nil {
		return err
	}
	if err := measureTransfers(ctx, l); err != nil {
		return err
	}
	return measureReplay(ctx, l)
}

// measureStart restarts the leader, and warms its cache as a node does.
func measureStart(ctx context.Context, l *leader) error {
	if err := l.restart(); err != nil {
		return err
	}
	debug.FreeOSMemory()
	if err := resetPeakMemory(); err != nil {
		return err
	}
	start := cpuTime()
	if err := l.state.Map().Prefetch(ctx.Err); err != nil {
		return err
	}
	cached := l.state.Map().CachedBytes()
	fmt.Printf("start: %d nodes loaded in %.1f CPU s; cache %d of %d MiB, %d bytes per entry\n", l.misses.Load(),
		(cpuTime() - start).Seconds(), cached>>20, l.settings.Limits.StateCacheBytes>>20, cached/int64(l.accounts))
	return nil
}

func measureTransfers(ctx context.Context, l *leader) (err error) {
	if err := l.executeUntil(ctx, func() bool { return l.executed >= l.warm }); err != nil {
		return err
	}
	if l.profile != "" {
		file, createErr := os.Create(l.profile)
		if createErr != nil {
			return createErr
		}
		defer func() { err = errors.Join(err, file.Close()) }()
		if err := pprof.StartCPUProfile(file); err != nil {
			return err
		}
		defer pprof.StopCPUProfile()
	}
	before, err := readUsage(l)
	if err != nil {
		return err
	}
	if err := l.executeUntil(ctx, func() bool { return l.executed >= before.transfers+l.transfers }); err != nil {
		return err
	}
	after, err := readUsage(l)
	if err != nil {
		return err
	}
	after.printSince(before)
	return nil
}

// measureReplay restarts the leader just before a checkpoint is due, and applies the stored write sets with a cold
// cache.
func measureReplay(ctx context.Context, l *leader) error {
	if err := l.executeUntil(ctx, l.checkpointNearlyDue); err != nil {
		return err
	}
	root, tip := l.state.Map().Root(), l.state.Height()
	if err := l.restart(); err != nil {
		return err
	}
	start := cpuTime()
	if l.executor.RestoreMerged(l.state, tip, l.store).Map().Root() != root {
		return errors.New("the replay did not reproduce the state")
	}
	fmt.Printf("replay: %.1f CPU s for the %d transfers of a full checkpoint interval\n",
		(cpuTime() - start).Seconds(), int(tip-l.state.Height())*l.perTx*l.blockTxs)
	return nil
}
