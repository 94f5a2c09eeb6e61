package main

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/merkle"
	"github.com/baton-ha/baton/cmd/launch"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/scripts/bench/internal/load"
)

// Values of --only.
const (
	onlyCopy    = "copy"
	onlyLatency = "latency"
)

// syncOptions are the flags of `bench sync`.
type syncOptions struct {
	accounts string
	only     string
	mbits    int
	rounds   int
	latency  latencyOptions
}

// runSync measures how long the transfer of a state takes, and how much it slows down the transactions of a cluster.
func runSync(ctx context.Context, bed *testbed, args []string) error {
	var o syncOptions
	fs := bed.flags("bench sync", 17800)
	fs.StringVar(&o.accounts, "accounts", "100000,1000000", "numbers of accounts, separated by commas")
	fs.StringVar(&o.only, "only", "",
		"copy: measure only the duration of a sync; latency: measure only the transaction latency of a cluster")
	fs.IntVar(&o.mbits, "mbits", 1000, "copy: speed of the link in megabits per second; 0 means no limit")
	fs.IntVar(&o.rounds, "rounds", 3, "copy: number of rounds; the report has their medians")
	fs.StringVar(&o.latency.baton, "baton", "bin/baton", "latency: baton binary to measure")
	fs.StringVar(&o.latency.before, "before", "", "latency: second baton binary, measured in the same rounds")
	fs.IntVar(&o.latency.rounds, "latency-rounds", 6, "latency: number of rounds")
	fs.DurationVar(&o.latency.window, "window", 6*time.Second,
		"latency: duration of one measurement; a sync that runs at its end is completed")
	fs.IntVar(&o.latency.clients, "clients", 2, "latency: number of clients of each node")
	fs.DurationVar(&o.latency.pause, "pause", 20*time.Millisecond,
		"latency: pause of each client between two transactions")
	fs.IntVar(&o.latency.rate, "rate", config.DefaultConfig().Sync.Rate, "latency: sync.rate of each node")
	if err := bed.open(fs, args); err != nil {
		return err
	}
	switch {
	case !slices.Contains([]string{"", onlyCopy, onlyLatency}, o.only):
		return fmt.Errorf("--only %q: want %s or %s", o.only, onlyCopy, onlyLatency)
	case o.rounds < 1 || o.latency.rounds < 1:
		return errors.New("--rounds and --latency-rounds must be above 0")
	case o.latency.clients < 1 || o.latency.clients*nodes > load.Accounts:
		return fmt.Errorf("--clients %d: want 1 to %d", o.latency.clients, load.Accounts/nodes)
	}
	for text := range strings.SplitSeq(o.accounts, ",") {
		n, err := strconv.Atoi(text)
		if err != nil || n < 100 {
			return fmt.Errorf("--accounts %q: want numbers of at least 100", text)
		}
		home := filepath.Join(bed.dir, text)
		if o.only != onlyLatency {
			if err := benchSync(ctx, bed.launcher, &o, home, n); err != nil {
				return err
			}
		}
		if o.only != onlyCopy {
			if err := o.latency.run(ctx, bed, home, n); err != nil {
				return err
			}
		}
	}
	return nil
}

// transferStats is the report of one process that fetches data.
type transferStats struct {
	Seconds float64
	Bytes   uint64 // bytes sent over the network
	Nodes   uint64
	PeakKiB int     // peak memory
	CPU     float64 // CPU time in seconds
}

func benchSync(ctx context.Context, l *launch.Launcher, o *syncOptions, home string, n int) error {
	source := filepath.Join(home, "source")
	stateBytes, err := makeStates(ctx, source, n)
	if err != nil {
		return fmt.Errorf("create a state of %d accounts: %w", n, err)
	}
	self, err := os.Executable()
	if err != nil {
		return err
	}
	serve, urls, err := startServe(l, nil, source, o.mbits, 1)
	if err != nil {
		return err
	}
	defer stopProcess(serve)
	fetch := func(args ...string) (m transferStats, err error) {
		cmd := exec.CommandContext(ctx, self, append([]string{"sync-fetch", urls[0]}, args...)...)
		cmd.Stderr = os.Stderr
		answer, err := cmd.Output()
		if err == nil {
			err = json.Unmarshal(answer, &m)
		}
		if err != nil {
			return m, fmt.Errorf("fetch %v: %w", args, err)
		}
		return m, nil
	}
	var plain, full, changed []transferStats
	for round := range o.rounds {
		folder := filepath.Join(home, fmt.Sprint("round", round))
		for i := range 2 {
			if (round+i)%2 == 0 {
				m, err := fetch("plain", filepath.Join(home, "plain"), strconv.FormatUint(stateBytes, 10))
				if err != nil {
					return err
				}
				plain = append(plain, m)
				continue
			}
			m, err := fetch("state", folder, "1")
			if err != nil {
				return err
			}
			full = append(full, m)
		}
		m, err := fetch("state", folder, "2")
		if err != nil {
			return err
		}
		changed = append(changed, m)
		if err := os.RemoveAll(folder); err != nil {
			return err
		}
	}
	p := medianStats(plain)
	w := medianStats(full)
	c := medianStats(changed)
	fmt.Printf("%d accounts, %.1f MB of state, link of %d Mbit/s, medians of %d rounds\n", n, float64(stateBytes)/1e6,
		o.mbits, o.rounds)
	fmt.Printf("  plain copy        %7.2f s\n", p.Seconds)
	fmt.Printf("  sync              %7.2f s   %.2f of the copy, %.2f of its bytes, %.1f s of CPU, peak memory %d MB\n",
		w.Seconds, w.Seconds/p.Seconds, float64(w.Bytes)/float64(stateBytes), w.CPU, w.PeakKiB>>10)
	fmt.Printf("  sync, 1%% changed  %7.2f s   %.3f of the bytes of the full sync (%d nodes), peak memory %d MB\n",
		c.Seconds, float64(c.Bytes)/float64(w.Bytes), c.Nodes, c.PeakKiB>>10)
	return nil
}

func medianStats(all []transferStats) transferStats {
	slices.SortFunc(all, func(a, b transferStats) int { return cmp.Compare(a.Seconds, b.Seconds) })
	m := all[len(all)/2]
	for _, other := range all {
		m.PeakKiB = max(m.PeakKiB, other.PeakKiB)
	}
	return m
}

const syncChain = "bench"

func syncKey() ed25519.PrivateKey { return ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)) }

func syncGenesis() *block.Block {
	return block.New(block.Header{ChainID: syncChain, ChainVersion: "1", StateRoot: merkle.EmptyRoot()}, nil)
}

// entry returns an account in the format of the ledger's state: a key with a prefix, the nonce and one balance.
func entry(i, round uint64) merkle.Change {
	rng := rand.New(rand.NewPCG(i, 7))
	key := append(make([]byte, 0, 33), 'a')
	for range 32 {
		key = append(key, byte(rng.Uint32()))
	}
	value := append([]byte{1, byte(round), 1, 6}, "native"...)
	return merkle.Change{Key: key, Value: fmt.Appendf(value, "%012d", rng.Uint64N(1e12)+round)}
}

// makeStates creates a store with the states of two blocks. One account of a hundred differs between them. It returns
// the total size of the first state's nodes in bytes.
func makeStates(ctx context.Context, dir string, n int) (stateBytes uint64, err error) {
	s, err := blockstore.Open(blockstore.Options{Dir: dir, Logger: zerolog.Nop()})
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, s.Close()) }()
	tip := syncGenesis()
	if err := enqueue(s, blockstore.Batch{Append: []*block.Block{tip}}); err != nil {
		return 0, err
	}
	m := merkle.Empty(s)
	for round := range uint64(2) {
		step := uint64(1)
		if round > 0 {
			step = 100
		}
		var changes []merkle.Change
		for i := uint64(0); i < uint64(n); i += step {
			if changes = append(changes, entry(i, round)); len(changes) == 50_000 {
				if m, err = m.Update(changes); err != nil {
					return 0, err
				}
				changes = changes[:0]
			}
		}
		if m, err = m.Update(changes); err != nil {
			return 0, err
		}
		m = m.Freeze()
		head := tip.Header
		if head.Height == 0 {
			head.Genesis = tip.Hash()
		}
		head.Height = head.Height + 1
		head.Parent = tip.Hash()
		head.StateRoot = m.Root()
		tip = block.New(head, nil)
		if err := enqueue(s, blockstore.Batch{
			Append: []*block.Block{tip}, Commit: &blockstore.Commit{Height: head.Height, Hash: tip.Hash()},
			Signed: []blockstore.Signed{{
				Height: head.Height, Hash: tip.Hash(),
				Signature: block.Sign(syncKey(), tip.Hash()),
			}},
		}); err != nil {
			return 0, err
		}
		if _, err := s.SaveState(ctx, m, head.Height, tip.Hash()); err != nil {
			return 0, err
		}
		if round == 0 {
			if err := m.Walk(nil, nil, func(_, enc []byte) bool {
				stateBytes += uint64(len(enc))
				return true
			}); err != nil {
				return 0, err
			}
		}
	}
	return stateBytes, nil
}

func enqueue(s *blockstore.Store, b blockstore.Batch) error {
	done := make(chan error, 1)
	s.Enqueue(b, func(err error) { done <- err })
	return <-done
}
