package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/baton-ha/baton/config/provision"
	"github.com/baton-ha/baton/node/localnet"
	"github.com/baton-ha/baton/node/test/bench/internal/load"
	"github.com/baton-ha/baton/node/test/bench/internal/proc"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

// newBlocks is the number of blocks between two measured backups.
const newBlocks = 1000

// backupBench is a cluster whose backups go to a local directory.
type backupBench struct {
	*system
	baton, dir string
	rate       float64
}

// runBackup measures the cost of taking and restoring a backup, at several chain lengths.
func runBackup(ctx context.Context, bed *testbed, args []string) error {
	fs := bed.flags("bench backup", 17900)
	fs.StringVar(&bed.baton, "baton", "bin/baton", "baton binary to measure")
	accounts := fs.Int("accounts", 100_000, "number of accounts in the state")
	lengths := fs.String("blocks", "2000,30000", "comma-separated chain lengths")
	rounds := fs.Int("rounds", 5, "number of rounds at each length; the report shows their medians")
	rate := fs.Float64("rate", 200, "payments per second while latency is measured")
	if err := bed.open(fs, args); err != nil {
		return err
	}
	s, err := bed.addBaton("baton", bed.baton, provision.InitOptions{
		Out: filepath.Join(bed.dir, "baton"), Fund: funds(),
	})
	if err != nil {
		return err
	}
	b := &backupBench{system: s, baton: bed.baton, dir: bed.dir, rate: *rate}
	if err := errors.Join(b.configure(ctx), s.start(ctx)); err != nil {
		return err
	}
	s.nonces = make([]uint64, load.FillSenders)
	if err := load.Fill(ctx, chainID, s.addrs(), s.nonces, 0, *accounts); err != nil {
		return err
	}
	fmt.Printf("%d accounts, %d new blocks per backup; medians of %d rounds\n", *accounts, newBlocks, *rounds)
	fmt.Println("  blocks   CPU of a run   saved   CPU of restore   p99 without   with a run")
	for text := range strings.SplitSeq(*lengths, ",") {
		length, err := strconv.ParseUint(text, 10, 64)
		if err == nil {
			err = b.measure(ctx, length, *rounds)
		}
		if err != nil {
			return err
		}
	}
	return s.check(ctx, s.nonces)
}

func (b *backupBench) path(name string) string { return filepath.Join(b.dir, name) }

func (b *backupBench) configure(ctx context.Context) error {
	genesis := b.path("baton/genesis.json")
	recipient, _, err := b.command(ctx, "key", "backup", "--genesis", genesis, "--out", b.path("key"))
	for _, n := range b.Nodes {
		err = errors.Join(err, n.Configure("backup", "to", b.path("store")),
			n.Configure("backup", "recipient", string(bytes.TrimSpace(recipient))))
	}
	return errors.Join(err, os.Mkdir(b.path("store"), 0o700))
}

// command runs the baton binary at the same priority as baton-backup.service. It returns the output, and the CPU time
// in seconds.
func (b *backupBench) command(ctx context.Context, args ...string) (out []byte, cpu float64, err error) {
	cmd := exec.CommandContext(ctx, "nice", append([]string{"-n", "10", b.baton}, args...)...)
	cmd.Stderr = os.Stderr
	if out, err = cmd.Output(); err != nil {
		return nil, 0, fmt.Errorf("baton %s: %w", args[0], err)
	}
	return out, (cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()).Seconds(), nil
}

// measure grows the chain to the given length, measures backups of it, and prints one row of the report.
func (b *backupBench) measure(ctx context.Context, length uint64, rounds int) error {
	st, err := b.await(ctx, true)
	if err != nil {
		return err
	}
	if err := b.grow(ctx, st.leader, int(max(length, st.height)-st.height)); err != nil {
		return err
	}
	var cpu, sizes, restores, without, with []float64
	for range rounds {
		_, _, errOld := b.backUp(ctx, st.leader)
		errGrow := b.grow(ctx, st.leader, newBlocks)
		took, size, errRun := b.backUp(ctx, st.leader)
		_, restore, errRestore := b.command(ctx, "restore", "--from", b.path("store"), "--key", b.path("key"),
			"--hosts", "127.0.0.1", "--force", "listener", "--out", b.path("restored"))
		quiet, during, errLatency := b.latencies(ctx, st.leader)
		errRemove := os.RemoveAll(b.path("restored"))
		if err := errors.Join(errOld, errGrow, errRun, errRestore, errLatency, errRemove); err != nil {
			return err
		}
		cpu = append(cpu, took)
		sizes = append(sizes, float64(size)/1e6)
		restores = append(restores, restore)
		without = append(without, percentile(slices.Sorted(slices.Values(quiet)), 99))
		with = append(with, percentile(slices.Sorted(slices.Values(during)), 99))
	}
	before, after := median(without), median(with)
	fmt.Printf("  %6d   %10.2f s   %.1f MB   %12.2f s   %8.1f ms   %.1f ms, x%.2f\n",
		length, median(cpu), median(sizes), median(restores), before, after, after/before)
	return nil
}

// backUp takes one backup. It returns the combined CPU time of the command and the node in seconds, and the number of
// bytes saved.
func (b *backupBench) backUp(ctx context.Context, n *localnet.Node) (cpu float64, size int64, err error) {
	own, errStatus := status(ctx, n)
	before, errBefore := proc.Read([]int{own.PID})
	out, cpu, errRun := b.command(ctx, "backup", "--config", n.Config, "--json")
	after, errAfter := proc.Read([]int{own.PID})
	var result struct{ Bytes int64 }
	if err := errors.Join(errStatus, errBefore, errRun, errAfter, json.Unmarshal(out, &result)); err != nil {
		return 0, 0, err
	}
	use := after.Since(before)
	return cpu + use.PIDs[0]*use.Seconds, result.Bytes, nil
}

// latencies returns the latencies of payments in the seconds before a backup, and during the backup.
func (b *backupBench) latencies(ctx context.Context, leader *localnet.Node) (quiet, during []time.Duration, err error) {
	const connected, before = time.Second, 6 * time.Second
	const users = 16
	nonces := b.nonces
	b.nonces = nonces[:users]
	c, err := newClients(b.system)
	if b.nonces = nonces; err != nil {
		return nil, nil, err
	}
	defer c.close()
	var startedAt time.Time
	calls, err := c.run(ctx, b.rate, func() error {
		wait.Sleep(ctx, connected+before)
		startedAt = time.Now()
		_, _, err := b.backUp(ctx, leader)
		return err
	})
	for _, call := range calls {
		switch took := call.ended.Sub(call.startedAt); {
		case call.ended.After(startedAt):
			during = append(during, took)
		case startedAt.Sub(call.startedAt) < before:
			quiet = append(quiet, took)
		}
	}
	return quiet, during, err
}
