package demo

import (
	"fmt"
	"os"
	"os/exec"
	"slices"
	"testing"
	"time"

	"github.com/baton-ha/baton/node/internal/launch"
)

// survivors returns the running nodes.
func (r *testCluster) survivors() (out []*launch.Node) {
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
	r.ok(r.await(r.ctx, fmt.Sprintf("%d voters", n), func() bool {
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
	}))
}

// killed kills k nodes at the same time and returns them. If leader is true, the leader is among them.
func (r *testCluster) killed(k int, leader bool) []*launch.Node {
	r.Helper()
	first, _, err := r.awaitLeader(r.ctx, 0)
	r.ok(err)
	victims := slices.DeleteFunc(r.survivors(), func(n *launch.Node) bool { return n == first })
	if leader {
		victims = slices.Insert(victims, 0, first)
	}
	launch.Kill(victims[:k]...)
	return victims[:k]
}

func (r *testCluster) restart(nodes ...*launch.Node) {
	r.Helper()
	r.ok(launch.Start(nodes...))
}

// Two of five nodes fail. After demote_after, the other three continue and can tolerate one more failure. All nodes
// that return become voters again, including one with an empty disk.
func TestTwoOfFiveDie(t *testing.T) {
	long(t)
	t.Setenv("BATON_ELECTION_DEMOTE_AFTER", "2s")
	r := newTestClusterOf(t, 5, 4)
	r.awaitAcks(20)
	dead := r.killed(2, false)
	r.awaitVoters(3)
	r.awaitAcks(20)
	dead = append(dead, r.killed(1, true)...)
	r.awaitAcks(20)
	r.ok(os.RemoveAll(dead[0].Data))
	r.restart(dead...)
	r.awaitVoters(5)
	r.awaitAcks(20)
	r.settle()
}

// Three of five nodes die at the same time. There is no leader, no node is demoted, and the cluster continues when one
// node returns.
func TestThreeOfFiveDieAtOnce(t *testing.T) {
	long(t)
	t.Setenv("BATON_ELECTION_DEMOTE_AFTER", "1s")
	r := newTestClusterOf(t, 5, 4)
	r.awaitAcks(20)
	dead := r.killed(3, true)
	left := r.survivors()
	if len(left) != 2 {
		t.Fatalf("%d nodes are left", len(left))
	}
	r.ok(r.await(r.ctx, "nobody to lead", func() bool {
		for _, n := range left {
			if v := r.watcher.Status(n.Index); !v.Up || v.Leader != "" || v.State == "leader" {
				return false
			}
		}
		return true
	}))
	for count := int64(-1); count != r.load.Acks(); { // wait for responses that are still in flight
		count = r.load.Acks()
		<-time.After(time.Second)
	}
	count := r.load.Acks()
	height := r.watcher.Height()
	<-time.After(3 * time.Second) // three times demote_after
	if n := r.load.Acks(); n != count {
		t.Errorf("%d payments were acknowledged by two of five", n-count)
	}
	r.awaitVoters(5)
	r.restart(dead[0])
	r.awaitAcks(20)
	r.awaitHigher(height)
	r.restart(dead[1:]...)
	r.settle()
}

// This test measures how long clients wait during leadership transfers under load.
func TestTransferUnderLoad(t *testing.T) {
	long(t)
	r := newTestCluster(t, 8)
	r.awaitAcks(50)
	var gaps []time.Duration
	refused := 0
	for len(gaps) < 10 {
		n, term, err := r.awaitLeader(r.ctx, 0)
		r.ok(err)
		asked := time.Now()
		out, err := exec.CommandContext(r.ctx, binary, "leader", "transfer", "--config",
			n.Config).CombinedOutput()
		if err != nil { // on an overloaded machine, the target may not take over in time
			if refused++; refused > 20 {
				t.Fatalf("leader transfer, %d times: %v: %s", refused, err, out)
			}
			t.Logf("leader transfer: %v: %s", err, out)
			r.awaitFirst(asked)
			continue
		}
		done := time.Now()
		next, _, err := r.awaitLeader(r.ctx, term)
		r.ok(err)
		first := r.awaitFirst(asked)
		r.awaitAcks(50)
		gap := r.load.LongestPause(asked, done.Add(100*time.Millisecond))
		gaps = append(gaps, gap)
		t.Logf("%s to %s: the command took %v, first new payment after %v, longest pause between payments %v",
			n.ID, next.ID, done.Sub(asked), first, gap)
	}
	slices.Sort(gaps)
	t.Logf("longest pause: median %v, worst %v", gaps[len(gaps)/2], gaps[len(gaps)-1])
	r.settle()
}
