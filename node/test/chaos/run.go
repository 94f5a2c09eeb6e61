package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/localnet"
	"github.com/baton-ha/baton/node/localnet/checker"
	"github.com/baton-ha/baton/node/localnet/load"
	"github.com/baton-ha/baton/node/test/chaos/internal/cluster"
	"github.com/baton-ha/baton/node/test/chaos/internal/fabric"
	"github.com/baton-ha/baton/node/test/chaos/internal/nemesis"
	"github.com/baton-ha/baton/node/test/chaos/internal/report"
	"github.com/baton-ha/baton/node/test/chaos/internal/sandbox"
	"github.com/baton-ha/baton/node/test/sim/histories"
)

// run executes all tests inside the sandbox and writes the report. It returns the worst result of any cluster.
func run(ctx context.Context, s *settings) (checker.Result, error) {
	if err := os.MkdirAll(s.out, 0o755); err != nil {
		return checker.Fail, err
	}
	out, err := exec.CommandContext(ctx, s.binary, "version").Output()
	if err != nil {
		return checker.Fail, fmt.Errorf("%s version: %w", s.binary, err)
	}
	// The binary is copied, because a build during the run could replace it.
	program := filepath.Join(s.out, "baton-under-test")
	if err := copyBinary(s.binary, program); err != nil {
		return checker.Fail, err
	}
	s.binary = program
	res := &report.Result{
		Result: checker.Pass, Version: strings.TrimSpace(string(out)), Machine: describeMachine(),
		Began: time.Now().Format(time.RFC3339),
		Seed:  s.seed, Command: s.command,
	}
	fmt.Printf("%s\nrepeat the run with: %s\n", res.Version, res.Command)
	for i, n := range s.nodes {
		part, err := testCluster(ctx, s, i, n)
		if err != nil {
			return checker.Fail, err
		}
		if err := part.WriteText(os.Stdout); err != nil {
			return checker.Fail, err
		}
		res.Clusters = append(res.Clusters, part)
		res.Result = checker.Worst(res.Result, part.Result)
		if ctx.Err() != nil {
			break
		}
	}
	if err := errors.Join(
		res.WriteJSON(filepath.Join(s.out, "report.json")),
		res.WriteHTML(filepath.Join(s.out, "report.html")),
		res.WritePlot(filepath.Join(s.out, "usage.svg")),
	); err != nil {
		return checker.Fail, fmt.Errorf("write the report: %w", err)
	}
	if s.summary != "" {
		if err := res.WriteSummary(s.summary); err != nil {
			return checker.Fail, fmt.Errorf("write the summary: %w", err)
		}
	}
	if res.Result == checker.Pass && !s.keep {
		if err := os.Remove(program); err != nil {
			return checker.Fail, err
		}
	}
	fmt.Printf("\n%s; report in %s\n", report.Word(res.Result), filepath.Join(s.out, "report.html"))
	return res.Result, nil
}

// describeMachine describes this machine's core count and load average at the start of the run.
func describeMachine() string {
	text := fmt.Sprintf("%d cores", runtime.NumCPU())
	if b, err := os.ReadFile("/proc/loadavg"); err == nil {
		text += ", load average at the start " + strings.Join(strings.Fields(string(b))[:3], " ")
	}
	return text
}

func copyBinary(from, to string) error {
	data, err := os.ReadFile(from)
	if err != nil {
		return err
	}
	if err := os.Remove(to); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return os.WriteFile(to, data, 0o755)
}

// testbed is one cluster under test with its load, its network and its hosts.
type testbed struct {
	s      *settings
	dir    string
	load   *load.Load
	cl     *cluster.Cluster
	fabric *fabric.Fabric
	watch  *localnet.Watcher
	world  *nemesis.World
	hosts  []*sandbox.Host // one for each processor, followed by the clients' host
	soak   *soak           // nil without --soak
	aged   agedChain
	fund   map[string]uint64 // the balances at genesis
}

const (
	members = 3
	readers = 2
	// diskBytes is the size of each node's disk. The disk is a tmpfs, so it uses memory only for the data stored on it.
	diskBytes = 4 << 30
	// clientsHost is the last octet of the clients' IP address. Nodes are numbered from 1.
	clientsHost = 100
	// recoveryLimit is how long a cluster may take to recover after all faults are healed. It is long because a busy
	// machine can pause for seconds.
	recoveryLimit = 90 * time.Second
)

// groups returns the number of account groups. Each account has only one payment in flight at a time, so a soak run
// needs more groups to sustain its higher rate.
func (s *settings) groups() int {
	if s.soak {
		return 16
	}
	return 8
}

// testCluster runs load and faults on one cluster, and returns its verdicts and measurements.
func testCluster(ctx context.Context, s *settings, i, nodes int) (*report.Run, error) {
	seed := s.seed + uint64(i)
	b := &testbed{s: s, dir: filepath.Join(s.out, fmt.Sprintf("nodes%d", nodes))}
	if err := errors.Join(os.RemoveAll(b.dir), os.MkdirAll(b.dir, 0o755)); err != nil {
		return nil, err
	}
	// Each cluster gets its own network, 10.99.i.0/24.
	if err := b.setUp(ctx, seed, nodes, i); err != nil {
		return nil, errors.Join(err, b.close(""))
	}
	r, err := b.test(ctx, seed)
	if err != nil {
		return nil, errors.Join(err, b.close(""))
	}
	r.Evaluate()
	keep := ""
	if r.Result != checker.Pass || s.keep {
		keep = b.dir
	}
	if err := b.close(keep); err != nil {
		return nil, err
	}
	if keep == "" {
		if err := os.RemoveAll(b.dir); err != nil {
			return nil, err
		}
	} else {
		r.Dir = b.dir
	}
	return r, nil
}

// setUp creates the hosts, the network and the cluster, and starts all nodes.
func (t *testbed) setUp(ctx context.Context, seed uint64, nodes, i int) error {
	addr := func(k int) netip.Addr { return netip.AddrFrom4([4]byte{10, 99, byte(i), byte(k)}) }
	var devices []*sandbox.Device
	for k := range nodes {
		h, err := sandbox.NewHost(addr(k + 1))
		if err != nil {
			return err
		}
		t.hosts = append(t.hosts, h)
		devices = append(devices, h.Device())
	}
	own, err := sandbox.LocalHost(addr(clientsHost))
	if err != nil {
		return err
	}
	t.hosts = append(t.hosts, own)
	t.fabric = fabric.New(seed, t.s.rtt, nodes, append(devices, own.Device())...)
	clients := load.Config{
		Groups: t.s.groups(), Members: members, Readers: readers, Rate: t.s.rate, DefaultTimeouts: true, Seed: seed,
		Bursts: concurrentBatches,
	}
	var replicaHost *sandbox.Host
	if t.s.soak {
		clients.Bursts = warmUpAccounts
		replicaHost = own
	}
	t.load = load.New(clients)
	t.fund = t.load.Fund()
	if t.s.age > 0 {
		t.fund[block.KeyOf(agedSender()).String()] = 2 * maxAge
	}
	var env []string
	if t.s.rule != "" {
		env = append(env, "BATON_BREAK="+t.s.rule, "BATON_MUTANT="+t.s.rule)
	}
	if t.cl, err = cluster.New(ctx, cluster.Options{
		Binary: t.s.binary, Dir: t.dir, Hosts: t.hosts[:nodes], Fund: t.fund, DiskBytes: diskBytes,
		ElectionTimeout: t.s.election, Env: env,
		Versions: versions(), ReplicaHost: replicaHost,
	}); err != nil {
		return err
	}
	if t.s.soak {
		if t.soak, err = newSoak(ctx, t.cl, t.s.accounts); err != nil {
			return err
		}
	}
	if t.s.age > 0 {
		if err := t.aged.generate(ctx, t.cl, t.s.age); err != nil {
			return fmt.Errorf("age the cluster: %w; logs are in %s", err, t.dir)
		}
	}
	return localnet.Start(t.allNodes()...)
}

func (t *testbed) allNodes() []*localnet.Node { return slices.Concat(t.cl.Roles, t.cl.Cluster.Nodes) }

// nodeNames maps the host and port of each node's API to the node's ID.
func (t *testbed) nodeNames() map[string]string {
	names := map[string]string{}
	for _, n := range t.allNodes() {
		names[strings.TrimPrefix(n.URL, "http://")] = n.ID
	}
	return names
}

// versions returns the application version names that the nodes support, latest first. There are more of them than a
// run can use up with upgrades.
func versions() []string {
	var all []string
	for i := range 500 {
		all = append(all, fmt.Sprintf("%s-%d", chain.LedgerVersion, 500-i))
	}
	return append(all, chain.LedgerVersion)
}

// close stops all nodes and removes hosts and disks. If keep is not empty, it first copies the nodes' data directories
// there.
func (t *testbed) close(keep string) error {
	var errs []error
	if t.cl != nil {
		errs = append(errs, t.cl.Close(keep))
	}
	if t.fabric != nil {
		errs = append(errs, t.fabric.Close())
	}
	for _, h := range t.hosts {
		h.Close()
	}
	return errors.Join(errs...)
}

// test runs load and faults and returns the result with its verdicts.
func (t *testbed) test(ctx context.Context, seed uint64) (*report.Run, error) {
	// Run the final checks even if the user interrupts the fault injection.
	after := context.WithoutCancel(ctx)
	poll := 100 * time.Millisecond
	if t.soak != nil {
		if err := t.soak.warmUp(ctx, t.load); err != nil {
			return nil, fmt.Errorf("warm up: %w; logs are in %s", err, t.dir)
		}
		poll = 250 * time.Millisecond // to save CPU time
	}
	t.watch = t.cl.Watch(poll, 500*time.Millisecond)
	defer t.watch.Close()
	t.world = &nemesis.World{
		Cluster: t.cl, Watcher: t.watch, Fabric: t.fabric, Load: t.load, Home: len(t.cl.Nodes), Injected: t.s.injected,
		ElectionTimeout: cmp.Or(t.s.election, config.DefaultConfig().Election.Timeout.Std()),
		Log:             func(format string, args ...any) { fmt.Printf(format+"\n", args...) },
	}
	urls := t.cl.URLs()
	if t.soak != nil {
		t.load.ExpectPruning()
		t.world.Spared = t.soak.processor
		urls = append(urls, t.soak.replica.URL, t.soak.indexer.URL)
	}
	// A new cluster listens for an existing chain before it forms, which would count as a long wait for the clients.
	elected := func() bool { return t.watch.Leader() != nil }
	if err := t.watch.Await(ctx, recoveryLimit, "the first leader", elected); err != nil {
		return nil, fmt.Errorf("start the cluster: %w; logs are in %s", err, t.dir)
	}
	loading, stopLoading := context.WithCancel(after)
	defer stopLoading()
	if err := t.load.Start(loading, t.cl.Genesis.ChainID, urls); err != nil {
		return nil, err
	}
	if err := t.world.WaitHealthy(ctx, recoveryLimit); err != nil {
		return nil, fmt.Errorf("start the cluster: %w; logs are in %s", err, t.dir)
	}
	if err := t.aged.sampleReceipts(ctx, t.cl); err != nil {
		return nil, err
	}
	kinds := nemesis.Possible(ctx, t.world, t.s.short)
	if len(t.s.only) > 0 {
		kinds = slices.DeleteFunc(nemesis.Possible(ctx, t.world, false), func(k nemesis.Kind) bool {
			return !slices.Contains(t.s.only, k.Name)
		})
	}
	if len(kinds) == 0 {
		return nil, errors.New("none of the chosen kinds of faults is possible in a cluster of this size")
	}
	plan := nemesis.Plan{
		Seed: seed, Kinds: kinds, Duration: t.s.duration / time.Duration(len(t.s.nodes)),
		HoldMin: min(time.Second, t.s.hold/2), HoldMax: t.s.hold, Overlap: t.s.overlap,
		RecoveryLimit: t.s.timeout(recoveryLimit, recoveryPerBlock),
	}
	if t.s.short {
		plan.HoldMax = min(plan.HoldMax, 2500*time.Millisecond)
	}
	fmt.Printf("\n%d nodes, seed %d: injecting %d kinds of faults for %v\n", len(t.cl.Nodes), seed, len(kinds),
		plan.Duration)
	var out nemesis.Outcome
	if t.soak != nil {
		out = t.soakFaults(ctx, plan)
	} else {
		stopBatches := t.startBatches(ctx)
		out = nemesis.Run(ctx, t.world, plan)
		stopBatches()
	}
	end := time.Since(t.load.StartedAt)
	finishing, cancel := context.WithTimeout(after, recoveryLimit)
	t.load.Finish(finishing)
	if finishing.Err() != nil {
		out.Errors = append(out.Errors,
			fmt.Sprintf("I14: a client got no response within %v after the last fault", recoveryLimit))
	}
	cancel()
	stopLoading()
	r := &report.Run{Nodes: len(t.cl.Nodes), Seed: seed, Faults: out.Injected, Network: t.fabric.Stats()}
	r.Measure(t.load.Ops(), end, kinds)
	r.AddSlowPayments(t.load.Ops(), t.nodeNames())
	t.addObservations(r, end)
	r.Problems = append(r.Problems, out.Errors...)
	if ctx.Err() != nil {
		r.Problems = append(r.Problems, "the run was interrupted")
	}
	for _, k := range out.Never {
		r.Problems = append(r.Problems, "the fault "+k+" was never injected")
	}
	fmt.Println("checking the history and the chains")
	r.Verdicts = append([]*checker.Verdict{out.Verdict()}, t.verdicts(after, r)...)
	if t.soak != nil {
		r.Verdicts = append(r.Verdicts, t.soak.usage.Check()...)
		r.Usage = &t.soak.usage
		r.Notes = t.soak.notes
	}
	return r, nil
}

// verdicts runs all checks. A node that does not respond also counts as a failure.
func (t *testbed) verdicts(ctx context.Context, r *report.Run) []*checker.Verdict {
	ctx, cancel := context.WithTimeout(ctx, t.s.timeout(30*time.Minute+2*t.s.duration, checksPerBlock))
	defer cancel()
	ops := append(t.load.Ops(), t.load.BatchOps()...)
	all := []*checker.Verdict{t.checkProcesses(), t.checkLeaders()}
	failed := func(err error) []*checker.Verdict {
		v := checker.NewVerdict("all nodes return their chains", "I14")
		v.Fail("%v", err)
		return append(all, v)
	}
	if err := t.watch.AwaitSameHeight(ctx, recoveryLimit); err != nil {
		return failed(err)
	}
	all = append(all, t.checkCapabilities())
	nodes, err := t.cl.Sources()
	if err != nil {
		return failed(err)
	}
	whole := nodes // the nodes that store all blocks
	if t.soak != nil {
		replicas, err := t.soak.sources(ctx, t.watch.Height())
		if err != nil {
			return failed(err)
		}
		all = append(all, t.soak.backups.checkTimers(t.watch.Height()))
		if err := t.soak.backups.saveLast(ctx); err != nil {
			r.Problems = append(r.Problems, err.Error())
		}
		whole = replicas[:1]
		nodes = append(nodes, replicas...)
		ops = append(ops, t.soak.warmUpOps...)
	} else {
		all = append(all, t.checkBackfills(ctx))
	}
	all = append(all, checker.CheckOldestReceipts(ctx, ops, whole))
	if t.s.age > 0 {
		all = append(all, t.aged.checkReceipts(ctx, whole))
		ops = append(ops, t.aged.payments()...)
	}
	blocks, vs, err := checker.CheckChains(ctx, t.cl.Genesis, whole, chain.Renamed(chain.Ledger(), versions())...)
	if err != nil {
		return failed(err)
	}
	r.Height = uint64(blocks.Height)
	all = append(all, vs...)
	if t.soak != nil {
		all = append(all, t.soak.checkPruned(ctx, blocks), t.soak.checkIndex(ctx, blocks))
	}
	money, err := blocks.CheckBalances(ctx, t.fund, nodes)
	if err != nil {
		return failed(err)
	}
	limit := min(max(30*time.Second, time.Duration(r.Duration/10)*time.Second), 5*time.Minute)
	all = append(all, blocks.CheckReceipts(ops, t.load.Violations()), money,
		blocks.CheckOrder(ops, t.load.Accounts, t.fund),
		histories.CheckLinearizable(t.load.Ops(), t.s.groups(), members, blocks, limit))
	all = append(all, t.checkDataDirs(ctx)) // stops the nodes, which completes their traces
	if t.soak != nil {
		if err := t.soak.measureDisks(blocks); err != nil {
			r.Problems = append(r.Problems, err.Error())
		}
		all = append(all, t.soak.backups.checkRestore(ctx, blocks, t.fund, filepath.Join(t.dir, "restore")))
	}
	return append(all, t.checkTraces(blocks)...)
}

// checkProcesses checks that no process exited unexpectedly.
func (t *testbed) checkProcesses() *checker.Verdict {
	v := checker.NewVerdict("no process exited unexpectedly", "R24")
	allowed := 0
	for _, e := range t.cl.Exits() {
		if e.Allowed {
			allowed++
			continue
		}
		v.Fail("%s exited unexpectedly after %.1fs of load: %s", e.Node, e.At.Sub(t.load.StartedAt).Seconds(), e.Reason)
	}
	starts := 0
	for _, n := range t.cl.Nodes {
		starts += n.Starts()
	}
	return v.Describe("%d starts of %d nodes, %d exits because of disk faults", starts, len(t.cl.Nodes), allowed)
}

// checkBackfills waits until every node stores all blocks. A node with a gap forwards lookups to its peers, so the
// later checks would not notice what it has lost.
func (t *testbed) checkBackfills(ctx context.Context) *checker.Verdict {
	v := checker.NewVerdict("every node stores the chain from its first block", "I22")
	limit := t.s.timeout(recoveryLimit, backfillPerBlock)
	for i, n := range t.cl.Nodes {
		complete := func() bool { return t.watch.Status(i).Base <= 1 && n.FullHistoryHolders(ctx)[n.ID] }
		if err := t.watch.Await(ctx, limit, "the end of the backfill", complete); err != nil {
			v.Fail("I22: %s lacks old blocks (its blocks start at %d): %v", n.ID, t.watch.Status(i).Base, err)
		}
	}
	return v.Describe("%d nodes", len(t.cl.Nodes))
}

// checkCapabilities checks that the nodes run without capabilities, as they do under systemd. Earlier processes of a
// node were started in the same way as its current one.
func (t *testbed) checkCapabilities() *checker.Verdict {
	v := checker.NewVerdict("the nodes run without capabilities, and cannot gain any", "")
	processes := 0
	for _, n := range t.allNodes() {
		for _, pid := range cluster.PIDs(n) {
			processes++
			if err := sandbox.CheckNoCapabilities(pid); err != nil {
				v.Fail("%s: %v", n.ID, err)
			}
		}
	}
	return v.Describe("/proc/PID/status of %d processes on %d nodes", processes, len(t.allNodes()))
}

// checkLeaders checks that no two nodes claimed to be the leader of the same term.
func (t *testbed) checkLeaders() *checker.Verdict {
	v := checker.NewVerdict("at most one node claimed to be the leader in each term", "I1")
	terms, twice := t.watch.Terms()
	for _, text := range twice {
		v.Fail("I1: %s", text)
	}
	return v.Describe("%d terms with a leader", len(terms))
}

// checkTraces checks the traces that the nodes wrote.
func (t *testbed) checkTraces(c *checker.Chain) []*checker.Verdict {
	var files []string
	for _, n := range t.cl.Nodes {
		files = append(files, n.Trace)
	}
	traces, err := histories.ReadTraces(files)
	var vs []*checker.Verdict
	if err == nil {
		vs, err = histories.CheckTraces(t.cl.Genesis, []*checker.Era{{Initial: t.aged.blocks, Traces: traces}}, c)
	}
	if err != nil {
		v := checker.NewVerdict("traces", "I1 to I18")
		v.Fail("%v", err)
		return []*checker.Verdict{v}
	}
	return vs
}

// checkDataDirs stops all nodes and verifies each data directory with `baton block verify`.
func (t *testbed) checkDataDirs(ctx context.Context) *checker.Verdict {
	v := checker.NewVerdict("every data directory is intact after its node has stopped", "R24 R25")
	for _, n := range t.allNodes() {
		if _, err := n.Terminate(ctx, time.Minute); err != nil {
			v.Fail("%v", err)
		}
	}
	for _, n := range t.allNodes() {
		if _, err := t.cl.Baton(ctx, "block", "verify", "--config", n.Config); err != nil {
			v.Fail("%s: %v", n.ID, err)
		}
	}
	return v.Describe("%d directories verified with baton block verify", len(t.allNodes()))
}

// addObservations adds the watcher's samples to the report.
func (t *testbed) addObservations(r *report.Run, end time.Duration) {
	terms, _ := t.watch.Terms()
	r.LeaderChanges = max(0, len(terms)-1)
	for _, n := range t.cl.Nodes {
		r.Restarts += n.Starts() - 1
	}
	if t.s.age > 0 {
		r.Restarts -= len(t.cl.Nodes) // each node also ran once before the blocks were generated
	}
	since := func(at time.Time) float64 { return max(0, at.Sub(t.load.StartedAt).Seconds()) }
	for _, history := range t.watch.Samples() {
		spans := []report.Span{}
		for i, s := range history {
			to := end.Seconds()
			if i+1 < len(history) {
				to = since(history[i+1].At)
			}
			span := report.Span{From: since(s.At), To: to, State: "silent", Lease: s.Leads()}
			if s.Up {
				span.State = string(s.State)
				span.Term = s.Term
			}
			spans = append(spans, span)
		}
		r.Spans = append(r.Spans, spans)
	}
}
