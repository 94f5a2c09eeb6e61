package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"time"

	"github.com/baton-ha/baton/config/settings"
)

type options struct {
	accounts   string
	txs        int
	slice      int
	blocks     int
	genesis    int
	dir        string
	cold       bool
	cache      int64
	stateCache int64
	blockTxs   int
	child      int
	profile    string
}

func main() {
	var o options
	flag.StringVar(&o.accounts, "accounts", "10000,1000000",
		"comma-separated numbers of accounts; each size is compared with the first")
	flag.IntVar(&o.txs, "txs", 200_000, "number of transactions for each size")
	flag.IntVar(&o.slice, "slice", 20_000, "number of transactions that one size executes in a turn")
	flag.IntVar(&o.blocks, "blocks", 0, "instead, measure a node's startup time with this many stored blocks")
	flag.IntVar(&o.genesis, "genesis", 0, "instead, measure a node's startup time with this many genesis accounts")
	flag.StringVar(&o.dir, "dir", "", "directory for the stores (default: the directory for temporary files)")
	limits := settings.Default().Limits
	flag.Int64Var(&o.cache, "cache-mb", int64(limits.StoreCacheBytes>>20),
		"size of the store's cache in MiB")
	flag.Int64Var(&o.stateCache, "state-cache-mb", int64(limits.StateCacheBytes>>20),
		"size of the state's cache in MiB")
	flag.BoolVar(&o.cold, "cold", false, "start the measurement with empty caches")
	flag.IntVar(&o.blockTxs, "block-txs", 500, "number of transactions in a block")
	flag.StringVar(&o.profile, "profile", "",
		"write CPU profiles to files with this name, followed by the number of accounts")
	flag.IntVar(&o.child, "child", 0, "measure one size in this process, with commands from standard input")
	flag.Parse()
	if err := run(context.Background(), o); err != nil {
		fmt.Fprintln(os.Stderr, "bench-state:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, o options) error {
	switch {
	case o.child > 0:
		return measure(ctx, o, o.child)
	case o.blocks > 0:
		return start(ctx, o)
	case o.genesis > 0:
		return startGenesis(ctx, o)
	}
	return compare(ctx, o)
}

// result contains the measurements for one state size.
type result struct {
	FillSeconds, PeakMB, StoreMB, CacheMB                    float64
	DiskPerTx, LogPerTx, MarkPerTx, FlushPerTx, CompactPerTx float64
	ProofBytes, ProveMicros, CheckMicros, ReadsPerTx         float64
}

func secondsSince(t time.Time) float64 { return time.Since(t).Seconds() }
