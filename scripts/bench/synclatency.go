package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/baton-ha/baton/cmd/launch"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/scripts/bench/internal/load"
)

// latencyOptions are the flags for the latency of a cluster while new nodes sync.
type latencyOptions struct {
	baton, before   string
	rounds, clients int
	rate            int
	window, pause   time.Duration
	accounts        int
}

// Situations that are compared. New nodes, and a server outside the cluster, would run on other machines. So they have
// the lowest CPU priority. Their use of the disk affects both situations with a sync alike.
const (
	noSync          = "no sync"
	syncFromCluster = "sync from the cluster"
	syncFromOthers  = "sync from elsewhere"
)

// lowPriority returns the start of a command line that gives a process the lowest CPU priority.
func lowPriority() []string { return []string{"nice", "-n", "19"} }

// sample has the measurements of one window.
type sample struct {
	observation
	syncs []time.Duration
	bytes uint64 // bytes of state in all syncs
}

// target is a cluster that is measured.
type target struct {
	o          *latencyOptions
	name       string
	binary     []string
	home       string
	s          *system
	syncConfig string              // config file for new nodes
	sources    map[string][]string // URLs from which new nodes sync, by situation
	nonces     []uint64
	samples    map[string][]sample // by situation; noSync has two samples for each round
}

// run measures the transaction latency of a cluster with n accounts in each situation.
func (o latencyOptions) run(ctx context.Context, bed *testbed, home string, n int) error {
	o.accounts = n
	defer bed.stopSystems()
	var all []*target
	for _, t := range []*target{
		{name: "baton", binary: strings.Fields(o.baton)},
		{name: "before", binary: strings.Fields(o.before)},
	} {
		if len(t.binary) == 0 {
			continue
		}
		t.o = &o
		t.home = filepath.Join(home, t.name)
		t.samples = map[string][]sample{}
		server, err := t.start(ctx, bed)
		if err != nil {
			return fmt.Errorf("%s: %w", t.name, err)
		}
		defer stopProcess(server)
		all = append(all, t)
	}
	order := []string{syncFromCluster, syncFromOthers}
	for range o.rounds {
		for _, t := range all {
			for _, situation := range slices.Concat([]string{noSync}, order, []string{noSync}) {
				if err := t.window(ctx, situation); err != nil {
					return fmt.Errorf("%s, %s: %w", t.name, situation, err)
				}
			}
		}
		slices.Reverse(order)
		slices.Reverse(all)
	}
	slices.SortFunc(all, func(a, b *target) int { return len(a.name) - len(b.name) })
	for _, t := range all {
		if err := t.s.check(ctx, t.nonces); err != nil {
			return err
		}
		t.print()
	}
	return nil
}

// start starts the cluster, creates the accounts, and starts a server outside the cluster that has the same chain.
func (t *target) start(ctx context.Context, bed *testbed) (server *launch.Process, err error) {
	files := config.InitOptions{Out: filepath.Join(t.home, "cluster"), Fund: funds()}
	if t.s, err = bed.addBaton(t.name, strings.Join(t.binary, " "), files); err != nil {
		return nil, err
	}
	if err := t.writeSyncConfig(); err != nil {
		return nil, err
	}
	t.sources = map[string][]string{}
	for i, addr := range t.s.addrs() {
		listen := fmt.Sprint("127.0.0.1:", netip.MustParseAddrPort(addr).Port()+1)
		if err := t.s.Nodes[i].Configure("", "sync", map[string]any{"listen": listen, "rate": t.o.rate}); err != nil {
			return nil, err
		}
		t.sources[syncFromCluster] = append(t.sources[syncFromCluster], "http://"+listen)
	}
	if err := t.s.start(ctx); err != nil {
		return nil, err
	}
	if t.nonces, err = load.Fill(ctx, chainID, t.s.addrs(), t.o.accounts); err != nil {
		return nil, err
	}
	for len(t.nonces) < nodes*t.o.clients {
		t.nonces = append(t.nonces, 0)
	}
	folder := filepath.Join(t.home, "elsewhere")
	if err := t.waitForCheckpoint(ctx, folder); err != nil {
		return nil, err
	}
	server, t.sources[syncFromOthers], err = startServe(bed.launcher, lowPriority(), folder, t.o.rate*8/1e6, nodes)
	return server, err
}

// writeSyncConfig writes the config file of new nodes. It lists no other node, so that a new node uses only those on
// its command line.
func (t *target) writeSyncConfig() error {
	first := t.s.Nodes[0]
	text, err := os.ReadFile(first.Config)
	if err != nil {
		return err
	}
	cfg, err := config.Program("baton").Load(first.Config)
	if err != nil {
		return err
	}
	t.syncConfig = filepath.Join(first.Dir, "reader.json")
	n := launch.Node{Config: t.syncConfig}
	cfg.Raftify.MaxNodes = 1
	cfg.Raftify.Expect = 1
	cfg.Raftify.PeerList = cfg.Raftify.PeerList[:1]
	return errors.Join(
		os.WriteFile(n.Config, text, 0o600),
		n.Configure("", "raftify", cfg.Raftify),
		n.Configure("peer", "peers", cfg.Peer.Peers[:1]),
		n.Configure("", "state_dir", "reader"), // the node's own has its peers
		n.Configure("", "sync", map[string]any{}),
	)
}

// waitForCheckpoint sends transactions until a new node can fetch a state with all accounts. It leaves that node's data
// in folder.
func (t *target) waitForCheckpoint(ctx context.Context, folder string) error {
	for {
		first, err := t.s.state(ctx)
		if err != nil {
			return err
		}
		grown := first.height + uint64(config.DefaultConfig().State.CheckpointBlocks)
		if _, err := t.s.observe(ctx, t.nonces[:nodes*t.o.clients], 0, func() error {
			return launch.Await(ctx, time.Hour, "a checkpoint", func() (bool, error) {
				st, err := t.s.state(ctx)
				return st.height >= grown || err != nil, nil // observe reports a node that does not answer
			})
		}); err != nil {
			return err
		}
		bytes, err := t.sync(ctx, folder, t.sources[syncFromCluster])
		if err != nil {
			return err
		}
		if bytes > uint64(t.o.accounts)*leafBytes {
			return nil
		}
		if err := os.RemoveAll(folder); err != nil { // this state is older than the accounts
			return err
		}
	}
}

// leafBytes is less than the size of an account in the state. The key alone has 32 bytes.
const leafBytes = 32

// window measures one window.
func (t *target) window(ctx context.Context, situation string) error {
	var syncs []time.Duration
	var bytes uint64
	var folders []string
	w, err := t.s.observe(ctx, t.nonces[:nodes*t.o.clients], t.o.pause, func() error {
		begun := time.Now()
		if situation == noSync {
			return launch.Sleep(ctx, t.o.window)
		}
		for time.Since(begun) < t.o.window {
			folder := filepath.Join(t.home, fmt.Sprint("newcomer", len(folders)))
			folders = append(folders, folder)
			start := time.Now()
			n, err := t.sync(ctx, folder, t.sources[situation])
			if err != nil {
				return err
			}
			syncs = append(syncs, time.Since(start))
			bytes = bytes + n
		}
		return nil
	})
	for _, folder := range folders {
		err = errors.Join(err, os.RemoveAll(folder))
	}
	if err != nil {
		return err
	}
	if len(w.took) == 0 {
		return errors.New("no transaction was acknowledged in the window")
	}
	t.samples[situation] = append(t.samples[situation], sample{w, syncs, bytes})
	fmt.Fprintf(os.Stderr, "%s, %s: %d transactions, p50 %.2f ms, p99 %.2f, %d syncs, load %s\n",
		t.name, situation, len(w.took), percentile(w.took, 50), percentile(w.took, 99), len(syncs), loadAverage())
	return t.s.Err()
}

// sync runs `baton sync` with a new data folder. It returns the number of bytes of state that were fetched.
func (t *target) sync(ctx context.Context, folder string, sources []string) (uint64, error) {
	command := append(slices.Concat(lowPriority(), t.binary), "sync", "--json", "--config", t.syncConfig)
	for _, url := range sources {
		command = append(command, "--from", url)
	}
	cmd := exec.CommandContext(ctx, command[0], command[1:]...)
	cmd.Env = append(os.Environ(), "BATON_DATA_DIR="+folder)
	var problem bytes.Buffer
	cmd.Stderr = &problem
	out, err := cmd.Output()
	if err != nil {
		return 0, fmt.Errorf("%v: %w: %s%s", command, err, out, problem.Bytes())
	}
	var last struct {
		Phase string `json:"phase"`
		Bytes uint64 `json:"bytes"`
	}
	lines := bytes.Split(bytes.TrimSpace(out), []byte("\n"))
	if err := json.Unmarshal(lines[len(lines)-1], &last); err != nil || last.Phase != "done" {
		return 0, fmt.Errorf("%v ended with %s (%w)", command, lines[len(lines)-1], err)
	}
	return last.Bytes, nil
}

// print prints the medians of all rounds.
func (t *target) print() {
	without, begin, end := t.rounds(noSync)
	all := 0
	for _, samples := range t.samples {
		for _, w := range samples {
			all += len(w.took)
		}
	}
	fmt.Printf(
		"%s with %d accounts: transaction latency, %d clients, sync.rate %.1f MB/s, %d transactions in %d rounds; "+
			"medians of all rounds (smallest to largest)\n",
		t.name, t.o.accounts, nodes*t.o.clients, float64(t.o.rate)/1e6, all, t.o.rounds)
	t.line(noSync, without)
	t.ratios("  noise: ratio of after to before the syncs", end, begin)
	for _, situation := range []string{syncFromCluster, syncFromOthers} {
		with, _, _ := t.rounds(situation)
		t.line(situation, with)
		t.ratios("  ratio to "+noSync, with, without)
	}
	with, _, _ := t.rounds(syncFromCluster)
	other, _, _ := t.rounds(syncFromOthers)
	t.ratios("cost of serving: "+syncFromCluster+" / "+syncFromOthers, with, other)
}

// rounds returns one sample for each round. For noSync, which has two windows in each round, it also returns the first
// and the second ones.
func (t *target) rounds(situation string) (whole, first, second []sample) {
	if situation != noSync {
		return t.samples[situation], nil, nil
	}
	for pair := range slices.Chunk(t.samples[situation], 2) {
		first = append(first, pair[0])
		second = append(second, pair[1])
		both := pair[0]
		both.took = slices.Concat(both.took, pair[1].took)
		both.cores = (both.cores + pair[1].cores) / 2
		both.terms = both.terms + pair[1].terms
		whole = append(whole, both)
	}
	return whole, first, second
}

func (t *target) line(situation string, samples []sample) {
	var p50, p99, cores, seconds, rate []float64
	elections := uint64(0)
	for _, w := range samples {
		p50 = append(p50, percentile(w.took, 50))
		p99 = append(p99, percentile(w.took, 99))
		cores = append(cores, w.cores)
		elections = elections + w.terms
		total := 0.0
		for _, d := range w.syncs {
			seconds = append(seconds, d.Seconds())
			total = total + d.Seconds()
		}
		rate = append(rate, float64(w.bytes)/1e6/total)
	}
	text := ""
	if len(seconds) > 0 {
		text = fmt.Sprintf("; %d syncs of %.2f s, %.1f MB/s of state", len(seconds), median(seconds), median(rate))
	}
	fmt.Printf("%-20s p50 %6.2f ms, p99 %6.2f ms; nodes use %.2f cores, %d elections%s\n", situation, median(p50),
		median(p99), median(cores), elections, text)
}

// ratios prints the ratios of two latencies that were measured in the same round.
func (t *target) ratios(situation string, numerator, denominator []sample) {
	var of [2][]float64
	for i := range numerator {
		for k, p := range []int{50, 99} {
			of[k] = append(of[k], percentile(numerator[i].took, p)/percentile(denominator[i].took, p))
		}
	}
	fmt.Printf("%-55s p50 %.2f (%.2f to %.2f), p99 %.2f (%.2f to %.2f)\n", situation,
		median(of[0]), slices.Min(of[0]), slices.Max(of[0]), median(of[1]), slices.Min(of[1]), slices.Max(of[1]))
}
