package e2e

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/config/provision"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/localnet"
	"github.com/baton-ha/baton/node/localnet/checker"
	"github.com/baton-ha/baton/node/localnet/load"
)

const (
	startBalance = 1_000_000_000
	pollInterval = 40 * time.Millisecond
	pollTimeout  = 2 * time.Second
	// checkpointBlocks is the default checkpoint interval. It is low so that even a short chain has checkpoints.
	checkpointBlocks = "200"
)

// testCluster is a cluster of processes on loopback, whose clients send payments until the test calls finishPayments
// or settle.
type testCluster struct {
	*testing.T
	*localnet.Cluster
	ctx     context.Context
	app     chain.App
	watcher *localnet.Watcher
	load    *load.Load
}

// newTestCluster starts a three-node cluster. When the test ends, the cluster is stopped and the nodes' logs are
// checked.
func newTestCluster(t *testing.T, users int) *testCluster {
	t.Helper()
	return newTestClusterOf(t, 3, users)
}

// newTestClusterOf is like newTestCluster, but with the given number of nodes.
func newTestClusterOf(t *testing.T, nodes, users int) *testCluster {
	t.Helper()
	r := &testCluster{
		T: t, ctx: t.Context(), app: chain.Ledger(),
		load: load.New(load.Config{Groups: 1, Members: users, Seed: rand.Uint64(), Balance: startBalance}),
	}
	for try := 1; ; try++ {
		r.create(nodes)
		err := r.Guard(r.ctx, func(ctx context.Context) error {
			if err := localnet.Start(r.Nodes...); err != nil {
				return err
			}
			return r.watcher.Await(ctx, patience, "a leader and ready nodes", r.isReady)
		})
		if err == nil {
			break
		}
		r.close()
		// Another program may have taken one of the ports since we selected them.
		if try == 3 || !strings.Contains(err.Error(), "address already in use") {
			t.Fatal(err)
		}
	}
	t.Cleanup(func() {
		r.close()
		if err := r.Err(); err != nil {
			t.Error(err)
		}
		for _, n := range r.Nodes {
			r.checkLog(n)
		}
	})
	r.ok(r.load.Start(r.ctx, r.Genesis.ChainID, r.URLs()))
	return r
}

// create selects ports and writes the files of the cluster. It starts no node.
func (r *testCluster) create(nodes int) {
	r.Helper()
	base, err := localnet.FindPorts(r.ctx, nodes)
	r.ok(err)
	files := provision.InitOptions{
		Out: r.TempDir(), Nodes: nodes, BasePort: base, ChainVersion: r.app.Version, Apps: []chain.App{r.app},
		Fund: map[string]map[string]string{},
	}
	for key, amount := range r.load.Fund() {
		files.Fund[key] = map[string]string{chain.NativeAsset: fmt.Sprint(amount)}
	}
	r.Cluster = localnet.NewCluster()
	r.ok(r.Init(config.Program{Name: "baton"}, os.Args[:1], files))
	interval := config.EnvName("state.checkpoint_blocks")
	for _, n := range r.Nodes {
		n.Env = append(batonEnv(), interval+"="+cmp.Or(os.Getenv(interval), checkpointBlocks))
	}
	r.watcher = r.Watch(pollInterval, pollTimeout)
}

func (r *testCluster) close() {
	r.Close()
	r.watcher.Close()
}

// checkLog fails the test if a node's log shows a crash or a data race. It copies other errors to the test's log.
func (r *testCluster) checkLog(n *localnet.Node) {
	r.Helper()
	data, err := os.ReadFile(n.Log)
	if err != nil {
		r.Error(err)
	}
	text := string(data)
	for _, bad := range []string{"DATA RACE", "panic:", "fatal error:", "invariant"} {
		if i := strings.Index(text, bad); i >= 0 {
			r.Errorf("%s: %.3000s", n.Log, text[i:])
		}
	}
	for line := range strings.Lines(text) {
		if strings.Contains(line, " ERR ") || strings.Contains(line, " FTL ") {
			r.Logf("%s: %s", n.ID, strings.TrimSpace(line))
		}
	}
}

func (r *testCluster) ok(err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}

func (r *testCluster) await(what string, ready func() bool) {
	r.Helper()
	r.ok(r.watcher.Await(r.ctx, patience, what, ready))
}

// awaitLeader waits for a leader whose term is greater than after.
func (r *testCluster) awaitLeader(after uint64) (n *localnet.Node, term uint64) {
	r.Helper()
	r.await("a leader", func() bool {
		n, term = r.watcher.LeaderAfter(after)
		return n != nil
	})
	return n, term
}

// isReady reports whether there is a leader, and /readyz returns 200 on every node.
func (r *testCluster) isReady() bool {
	ctx, cancel := context.WithTimeout(r.ctx, pollTimeout)
	defer cancel()
	for _, n := range r.Nodes {
		if _, err := n.Get(ctx, "/readyz"); err != nil {
			return false
		}
	}
	return r.watcher.Leader() != nil
}

func (r *testCluster) awaitReady() {
	r.Helper()
	r.await("all nodes to be ready", r.isReady)
}

// awaitAcks waits for n more acknowledged payments.
func (r *testCluster) awaitAcks(n int64) {
	r.Helper()
	want := r.load.Acks() + n
	r.await(fmt.Sprintf("%d acknowledged payments", want), func() bool { return r.load.Acks() >= want })
}

// awaitHigher waits until a node reports a height above h.
func (r *testCluster) awaitHigher(h client.Height) {
	r.Helper()
	r.await(fmt.Sprintf("a height above %d", h), func() bool { return r.watcher.Height() > h })
}

// awaitFirst waits until a payment sent later than after is acknowledged, and returns the time elapsed since after.
func (r *testCluster) awaitFirst(after time.Time) time.Duration {
	r.Helper()
	r.await("the acknowledgement of a new payment", func() bool { return !r.load.FirstAck(after).IsZero() })
	return r.load.FirstAck(after).Sub(after)
}

// finishPayments stops the traffic and waits for the payments in flight. Each must get a correct response.
func (r *testCluster) finishPayments() {
	r.Helper()
	ctx, cancel := context.WithTimeout(r.ctx, patience)
	defer cancel()
	if r.load.Finish(ctx); ctx.Err() != nil {
		r.Fatalf("wait for the last payments: %v", ctx.Err())
	}
	if violations := r.load.Violations(); len(violations) > 0 {
		r.Fatalf("%q", violations)
	}
}

// settle stops the traffic, waits until all nodes have the same tip, and audits them against the clients' receipts. Any
// finding fails the test. It returns a summary of the chain.
func (r *testCluster) settle() *checker.Summary {
	r.Helper()
	r.finishPayments()
	r.ok(r.watcher.AwaitSameHeight(r.ctx, patience))
	var nodes []checker.Source
	for _, n := range r.Nodes {
		c, err := client.New([]string{n.URL}, client.Options{HTTP: r.HTTP})
		r.ok(err)
		nodes = append(nodes, checker.Source{ID: n.ID, Client: c})
	}
	ctx, cancel := context.WithTimeout(r.ctx, time.Duration(len(nodes))*patience)
	defer cancel()
	chains, verdicts, err := checker.CheckChains(ctx, r.Genesis, nodes, r.app)
	r.ok(err)
	balances, err := chains.CheckBalances(ctx, r.load.Fund(), nodes)
	r.ok(err)
	ops := r.load.Ops()
	verdicts = append(verdicts, balances, chains.CheckReceipts(ops, nil),
		chains.CheckOrder(ops, r.load.Accounts, r.load.Fund()))
	for _, v := range verdicts {
		if len(v.Violations) > 0 {
			r.Errorf("%q", v.Violations)
		}
	}
	if chains.ForkAt != 0 {
		r.Errorf("the chains fork at height %d", chains.ForkAt)
	}
	for _, c := range chains.Nodes {
		if int64(c.Transactions) != r.load.Acks() || c.Signatures != int(c.Height) {
			r.Errorf("the clients have %d receipts, and a chain is %+v", r.load.Acks(), c)
		}
	}
	if _, both := r.watcher.Terms(); len(both) > 0 {
		r.Errorf("%q", both)
	}
	return chains.Nodes[0]
}

// stopAndVerify stops all nodes with SIGTERM, and verifies their data directories. It always stops the leader first, so
// that leadership is transferred.
func (r *testCluster) stopAndVerify() {
	r.Helper()
	for running := r.survivors(); len(running) > 0; running = r.survivors() {
		next := r.watcher.Leader()
		if next == nil || !next.Running() {
			next = running[0]
		}
		_, err := next.Terminate(r.ctx, patience)
		r.ok(err)
	}
	genesis, err := checker.GenesisBlock(r.Genesis, r.app)
	r.ok(err)
	for _, n := range r.Nodes {
		report, err := blockstore.VerifyDir(nil, n.Data, new(r.Genesis.Signers()), genesis.Hash(), nil)
		r.ok(err)
		if !report.OK() {
			r.Fatalf("data directory of %s: %v", n.ID, errors.Join(report.Problems...))
		}
	}
}

// removeData deletes the data directory of a killed node. The node's worker process can briefly outlive its supervisor
// and may still be writing to the directory.
func (r *testCluster) removeData(n *localnet.Node) {
	r.Helper()
	r.ok(localnet.Await(r.ctx, patience, "an empty disk", func() (bool, error) { return true, os.RemoveAll(n.Data) }))
}

// countSnapshotInstalls returns the number of snapshots that a node has installed, according to its log.
func countSnapshotInstalls(n *localnet.Node) int {
	log, _ := os.ReadFile(n.Log) // a missing log counts as no snapshots
	return strings.Count(string(log), "installed snapshot; the local chain continues from this committed block")
}

// survivors returns the running nodes.
func (r *testCluster) survivors() (out []*localnet.Node) {
	for _, n := range r.Nodes {
		if n.Running() {
			out = append(out, n)
		}
	}
	return out
}

// awaitVoters waits until all running nodes report n voters.
func (r *testCluster) awaitVoters(n int) {
	r.Helper()
	asked := time.Now()
	running := r.survivors()
	r.await(fmt.Sprintf("%d voters", n), func() bool {
		for _, node := range running {
			v := r.watcher.Status(node.Index)
			voters := 0
			for _, m := range v.Members {
				if m.Voter {
					voters++
				}
			}
			if !v.Up || !v.At.After(asked) || voters != n {
				return false
			}
		}
		return true
	})
}

// killed kills k nodes at the same time and returns them. If leader is true, the leader is among them.
func (r *testCluster) killed(k int, leader bool) []*localnet.Node {
	r.Helper()
	first, _ := r.awaitLeader(0)
	victims := slices.DeleteFunc(r.survivors(), func(n *localnet.Node) bool { return n == first })
	if leader {
		victims = slices.Insert(victims, 0, first)
	}
	localnet.Kill(victims[:k]...)
	return victims[:k]
}

func (r *testCluster) restart(nodes ...*localnet.Node) {
	r.Helper()
	r.ok(localnet.Start(nodes...))
}

// awaitMetric waits until ok returns true for a metric of a node.
func (r *testCluster) awaitMetric(n *localnet.Node, name string, ok func(int) bool) {
	r.Helper()
	r.ok(localnet.Await(r.ctx, patience, name+" of "+n.ID, func() (bool, error) {
		value, err := n.Metric(r.ctx, name)
		return ok(value), err
	}))
}
