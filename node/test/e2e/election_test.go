package e2e

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/localnet"
)

// awaitAgreement waits until all running nodes follow the same leader, in a term above after. It returns that term.
func (r *testCluster) awaitAgreement(after uint64) (term uint64) {
	r.Helper()
	r.await("a leader that all running nodes follow", func() bool {
		var leader *localnet.Node
		leader, term = r.watcher.LeaderAfter(after)
		return leader != nil && leader.Running() && !slices.ContainsFunc(r.survivors(), func(n *localnet.Node) bool {
			s := r.watcher.Status(n.Index)
			return s.Term != term || s.Leader != leader.ID
		})
	})
	return term
}

// Nodes that start from their JSON configs elect a leader. They elect another when it dies, even if the rest of a
// minority dies with it.
func TestElection(t *testing.T) {
	long(t)
	for _, nodes := range []int{3, 5} {
		t.Run(fmt.Sprint(nodes), func(t *testing.T) {
			r := newTestClusterOf(t, nodes, 4)
			r.awaitVoters(nodes)
			term := r.awaitAgreement(0)
			dead := r.killed(nodes/2, true)
			r.awaitAgreement(term)
			r.awaitFirst(time.Now())
			r.restart(dead...)
			r.settle()
		})
	}
}

// A leader steps down when its followers die. The chain is idle, because an uncommitted block would make the commit
// watchdog depose the leader, whether or not the leader monitors its quorum.
func TestIdleLeaderStepsDownWithoutQuorum(t *testing.T) {
	long(t)
	r := newTestCluster(t, 2)
	r.awaitAcks(10)
	r.settle()
	dead := r.killed(2, false)
	leader := r.survivors()[0]
	r.await("the leader to step down", func() bool {
		s := r.watcher.Status(leader.Index)
		return s.Up && s.State != api.StateLeader
	})
	r.restart(dead...)
	r.awaitAgreement(0)
}
