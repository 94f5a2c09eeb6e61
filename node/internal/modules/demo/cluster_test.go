package demo

import (
	"strings"
	"testing"
	"time"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/internal/launch"
)

func assertCleanLog(t *testing.T, path, text string) {
	t.Helper()
	for _, bad := range []string{"DATA RACE", "panic:", "fatal error:", "invariant"} {
		if i := strings.Index(text, bad); i >= 0 {
			t.Errorf("%s: %.3000s", path, text[i:])
		}
	}
}

// All processes of the cluster are killed repeatedly while payments are running. No acknowledged payment may be lost,
// because a majority has written it to disk.
func TestNothingIsLostWhenAllNodesAreKilledAtOnce(t *testing.T) {
	long(t)
	r := newTestCluster(t, 6)
	for range 5 {
		r.awaitAcks(30)
		before := r.watcher.Height()
		launch.Kill(r.Nodes...)
		restarted := time.Now()
		r.ok(launch.Start(r.Nodes...))
		t.Logf("acknowledged again after %v", r.awaitFirst(restarted))
		r.awaitHigher(before)
	}
	r.settle()
	r.ok(r.stopAll(r.ctx))
	r.ok(r.verifyDirs(r.opts.App))
}

// All nodes are killed, and the leader loses its disk. The followers' disks contain every acknowledged payment.
func TestNothingIsLostWithTheLeadersDisk(t *testing.T) {
	long(t)
	r := newTestCluster(t, 4)
	r.awaitVoters(3)
	r.awaitAcks(30)
	r.ok(r.finishPayments(r.ctx))
	leader := r.killed(3, true)[0]
	r.ok(removeData(r.ctx, leader))
	r.restart(r.Nodes...)
	r.awaitAgreement(r.watcher.Status(leader.Index).Term)
	r.ok(r.awaitReady(r.ctx, r.Nodes...))
	r.settle()
}

// After SIGTERM the leader transfers leadership and exits with status 0. Clients notice only a pause.
func TestTerminatedLeaderTransfers(t *testing.T) {
	long(t)
	r := newTestCluster(t, 6)
	var height client.Height
	for range 2 {
		r.awaitAcks(20)
		n, term, err := r.awaitLeader(r.ctx, 0)
		r.ok(err)
		asked := time.Now()
		took, err := n.Terminate(r.ctx, waitTimeout)
		if err != nil {
			t.Error(err)
		}
		gap := r.awaitFirst(asked)
		next, _, err := r.awaitLeader(r.ctx, term)
		r.ok(err)
		t.Logf("%s ended after %v, %s leads, first new payment acknowledged after %v, longest pause %v",
			n.ID, took, next.ID, gap, r.load.LongestPause(asked, asked.Add(gap)))
		if next == n {
			t.Errorf("%s leads and was ended", n.ID)
		}
		height = r.watcher.Height()
		started := time.Now()
		r.ok(n.Start())
		r.ok(r.awaitHeight(r.ctx, n, height, started))
	}
	r.settle()
}

// A restarted cluster continues with the next block of the same chain, and with the next nonces.
func TestRestartContinuesFromTheLastBlock(t *testing.T) {
	long(t)
	r := newTestCluster(t, 4)
	r.awaitAcks(30)
	before := r.settle().Chains[0]
	r.ok(r.stopAll(r.ctx))
	r.ok(r.verifyDirs(r.opts.App))

	r.ok(launch.Start(r.Nodes...))
	r.ok(r.watcher.AwaitSameHeight(r.ctx, waitTimeout))
	if _, _, err := r.awaitLeader(r.ctx, 0); err != nil {
		t.Fatal(err)
	}
	if h := r.watcher.Height(); h != before.Height {
		t.Errorf("height was %d before the restart and is %d after it", before.Height, h)
	}
	if got := r.settle().Chains[0]; *got != *before {
		t.Errorf("the chain was %+v before the restart and is %+v after it", before, got)
	}
	c, err := r.Client(0)
	r.ok(err)
	payment := client.Transfer{To: config.PublicKey(r.load.Accounts[1].Key), Amount: "1"}
	receipt, err := c.NewSender(r.load.Accounts[0].Key).Transfer(r.ctx, payment)
	r.ok(err)
	next, err := c.Block(r.ctx, receipt.Height)
	r.ok(err)
	if next.ParentHash != before.TipHash {
		t.Errorf("block %d does not continue the chain of height %d", next.Height, before.Height)
	}
	r.ok(r.stopAll(r.ctx))
	r.ok(r.verifyDirs(r.opts.App))
}
