package scenario

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/chain"
)

// binary is the path of this test binary, which runs as baton in other processes.
var binary = os.Args[0]

// testCluster is a running test cluster with payment traffic.
type testCluster struct {
	*testing.T
	*run
	ctx context.Context
}

// newTestCluster starts a three-node cluster. When the test ends, the cluster is stopped and the nodes' logs are
// checked.
func newTestCluster(t *testing.T, users int) *testCluster {
	t.Helper()
	const nodes = 3
	ctx := t.Context()
	r := &run{
		opts: Options{
			Program: config.Program{Name: "baton"}, Binary: binary, App: chain.Ledger(), Nodes: nodes,
			Clients: users,
		},
		screen: &Screen{Out: t.Output()}, report: &Report{}, dir: t.TempDir(),
	}
	r.screen.begin()
	if err := r.startCluster(ctx); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		r.close()
		if err := r.Err(); err != nil {
			t.Error(err)
		}
		for _, line := range r.logErrors() {
			t.Log(line)
		}
		assertNoRace(t, r.dir, nodes)
	})
	if err := r.load.Start(ctx, r.Genesis.ChainID, r.URLs()); err != nil {
		t.Fatal(err)
	}
	return &testCluster{T: t, run: r, ctx: ctx}
}

// assertNoRace checks that the nodes' logs contain no race detector reports.
func assertNoRace(t *testing.T, dir string, nodes int) {
	t.Helper()
	logs, err := filepath.Glob(filepath.Join(dir, "*", "log"))
	if err != nil || len(logs) != nodes {
		t.Errorf("logs are %v, %v", logs, err)
	}
	for _, path := range logs {
		data, err := os.ReadFile(path)
		if err != nil {
			t.Error(err)
		}
		assertCleanLog(t, path, string(data))
	}
}

func (r *testCluster) ok(err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}

// awaitAcks waits for n more acknowledged payments.
func (r *testCluster) awaitAcks(n int64) {
	r.Helper()
	want := r.load.Acks() + n
	r.ok(r.await(r.ctx, fmt.Sprintf("%d acknowledged payments", want), func() bool {
		return r.load.Acks() >= want
	}))
}

// settle stops the traffic, waits until all nodes have the same tip, and audits them. Any finding fails the test.
func (r *testCluster) settle() *Report {
	r.Helper()
	r.ok(r.finishPayments(r.ctx))
	r.ok(r.watcher.AwaitSameHeight(r.ctx, waitTimeout))
	nodes, err := r.Sources()
	r.ok(err)
	got := &Report{}
	r.ok(r.audit(r.ctx, got, nodes, r.load.Ops()))
	if len(got.Problems) > 0 || !got.ChainsMatch {
		r.Errorf("one chain: %v; problems: %q", got.ChainsMatch, got.Problems)
	}
	for _, c := range got.Chains {
		if int64(c.Transactions) != r.load.Acks() || c.Signatures != int(c.Height) {
			r.Errorf("the clients have %d receipts, and a chain is %+v", r.load.Acks(), c)
		}
	}
	if _, both := r.watcher.Terms(); len(both) > 0 {
		r.Errorf("%q", both)
	}
	return got
}

func assertCleanLog(t *testing.T, path, text string) {
	t.Helper()
	for _, bad := range []string{"DATA RACE", "panic:", "fatal error:", "invariant"} {
		if i := strings.Index(text, bad); i >= 0 {
			t.Errorf("%s: %.3000s", path, text[i:])
		}
	}
}
