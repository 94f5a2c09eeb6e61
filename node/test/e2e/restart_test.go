package e2e

import (
	"fmt"
	"testing"
	"time"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/localnet"
)

// All processes of the cluster are killed repeatedly while payments are running. No acknowledged payment may be lost,
// because a majority has written it to disk.
func TestNothingIsLostWhenAllNodesAreKilledAtOnce(t *testing.T) {
	long(t)
	r := newTestCluster(t, 6)
	for range 5 {
		r.awaitAcks(30)
		before := r.watcher.Height()
		localnet.Kill(r.Nodes...)
		restarted := time.Now()
		r.ok(localnet.Start(r.Nodes...))
		t.Logf("acknowledged again after %v", r.awaitFirst(restarted))
		r.awaitHigher(before)
	}
	r.settle()
	r.stopAndVerify()
}

// All nodes are killed, and the leader loses its disk. The followers' disks contain every acknowledged payment.
func TestNothingIsLostWithTheLeadersDisk(t *testing.T) {
	long(t)
	r := newTestCluster(t, 4)
	r.awaitVoters(3)
	r.awaitAcks(30)
	r.finishPayments()
	leader := r.killed(3, true)[0]
	r.removeData(leader)
	r.restart(r.Nodes...)
	r.awaitAgreement(r.watcher.Status(leader.Index).Term)
	r.awaitReady()
	r.settle()
}

// After SIGTERM the leader transfers leadership and exits with status 0. Clients notice only a pause.
func TestTerminatedLeaderTransfers(t *testing.T) {
	long(t)
	r := newTestCluster(t, 6)
	var height client.Height
	for range 2 {
		r.awaitAcks(20)
		n, term := r.awaitLeader(0)
		asked := time.Now()
		took, err := n.Terminate(r.ctx, patience)
		if err != nil {
			t.Error(err)
		}
		gap := r.awaitFirst(asked)
		next, _ := r.awaitLeader(term)
		t.Logf("%s ended after %v, %s leads, first new payment acknowledged after %v, longest pause %v",
			n.ID, took, next.ID, gap, r.load.LongestPause(asked, asked.Add(gap)))
		if next == n {
			t.Errorf("%s leads and was ended", n.ID)
		}
		height = r.watcher.Height()
		started := time.Now()
		r.ok(n.Start())
		r.await(fmt.Sprintf("%s to reach height %d", n.ID, height), func() bool {
			s := r.watcher.Status(n.Index)
			return s.Up && s.At.After(started) && s.Height >= height && s.Leader != ""
		})
	}
	r.settle()
}

// A restarted cluster continues with the next block of the same chain, and with the next nonces.
func TestRestartContinuesFromTheLastBlock(t *testing.T) {
	long(t)
	r := newTestCluster(t, 4)
	r.awaitAcks(30)
	before := r.settle()
	r.stopAndVerify()

	r.ok(localnet.Start(r.Nodes...))
	r.ok(r.watcher.AwaitSameHeight(r.ctx, patience))
	r.awaitLeader(0)
	if h := r.watcher.Height(); h != before.Height {
		t.Errorf("height was %d before the restart and is %d after it", before.Height, h)
	}
	if got := r.settle(); *got != *before {
		t.Errorf("the chain was %+v before the restart and is %+v after it", before, got)
	}
	c, err := r.Client(0)
	r.ok(err)
	payment := client.Transfer{To: config.PublicKey(r.load.Accounts[1].Key), Amount: "1"}
	receipt, err := c.NewSender(r.load.Accounts[0].Key).Transfer(r.ctx, "after the restart", payment)
	r.ok(err)
	r.ok(receipt.Reason)
	next, err := c.Block(r.ctx, receipt.Height)
	r.ok(err)
	if next.ParentHash != before.TipHash {
		t.Errorf("block %d does not continue the chain of height %d", next.Height, before.Height)
	}
	r.stopAndVerify()
}
