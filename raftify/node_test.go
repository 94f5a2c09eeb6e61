package raftify

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/driver"
)

func (c *cluster) wantVoters(want int) {
	c.t.Helper()
	if got := c.nodes[c.active()].driver.Status().Cfg.Voters(); len(got) != want {
		c.t.Fatalf("the voters are %v, want %d", got, want)
	}
}

// In this rolling restart, each node calls Leave before the previous node has become a voter again.
func TestRollingRestartWithLeave(t *testing.T) {
	inCluster(t, "abc", func(t *testing.T, c *cluster) {
		c.start(work, c.ids...)
		c.active()
		for _, id := range c.ids {
			if err := c.nodes[id].Leave(t.Context()); err != nil {
				t.Fatalf("%s: %v", id, err)
			}
			c.close(id)
			c.start(work, id)
			c.after(400 * time.Millisecond)
		}
		c.wantVoters(3)
	})
}

func TestLeaveToOneVoterRequiresOption(t *testing.T) {
	inCluster(t, "abc", func(t *testing.T, c *cluster) {
		leave := func(id string, want error, voters int, options ...LeaveOption) {
			if err := c.nodes[id].Leave(t.Context(), options...); !errors.Is(err, want) {
				t.Fatalf("%s: %v, want %v", id, err, want)
			}
			c.wantVoters(voters)
		}
		c.start(work, c.ids...)
		c.active()
		leave("a", nil, 2)
		leave("b", ErrSingleVoter, 2)
		leave("c", ErrSingleVoter, 2)
		leave("b", nil, 1, AllowSingleVoter)
		leave("c", ErrSingleVoter, 1, AllowSingleVoter)
	})
}

func TestLastNodeDoesNotLead(t *testing.T) {
	inCluster(t, "abc", func(t *testing.T, c *cluster) {
		c.start(work, c.ids...)
		c.active()
		c.close("a", "b")
		if id, _ := c.after(settle); id != "" {
			t.Errorf("%s runs the job", id)
		}
		c.wantLog("no leader: an election needs a majority")
		if err := c.nodes["c"].Leave(t.Context()); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Leave without a leader: %v", err)
		}
	})
}

func TestSingleNodeDirIsRejectedInCluster(t *testing.T) {
	inCluster(t, "a", func(t *testing.T, c *cluster) {
		c.start(work, "a")
		c.active()
		c.close("a")
		c.ids = []string{"a", "b", "c"}
		if _, err := c.open("a"); !errors.Is(err, driver.ErrClusterMismatch) {
			t.Fatal(err)
		}
	})
}

func TestClusterGrows(t *testing.T) {
	inCluster(t, "abcde", func(_ *testing.T, c *cluster) {
		all := c.ids
		c.ids = all[2:]
		c.start(work, c.ids...)
		c.wantVoters(3)
		c.ids = all
		c.close(all...)
		c.start(work, all...)
		c.wantVoters(5)
	})
}

func TestFlappingLinkKeepsTheLeader(t *testing.T) {
	inCluster(t, "abc", func(t *testing.T, c *cluster) {
		c.start(work, c.ids...)
		leader := c.active()
		_, before := c.after(0)
		for i := range 10 {
			c.cut([]string{leader}, c.others(leader)[:1], i%2 == 0)
			if id, turns := c.after(2 * time.Second); id != leader || turns != before {
				t.Fatalf("%q runs the job, after %d more leaderships", id, turns-before)
			}
		}
	})
}

func TestPartitionOfFive(t *testing.T) {
	inCluster(t, "abcde", func(t *testing.T, c *cluster) {
		c.start(work, c.ids...)
		old := c.active()
		small := []string{old, c.others(old)[0]}
		c.cut(small, c.others(old)[1:], true)
		next := c.active()
		for _, id := range small {
			if s := c.nodes[id].Status(); s.State != "pre_candidate" || s.Leader != "" {
				t.Errorf("on the small side: %+v", s)
			}
		}
		c.cut(c.ids, c.ids, false)
		if c.active() != next || c.nodes[old].Status().Leader != next {
			t.Errorf("%s does not lead all nodes after the partition", next)
		}
	})
	// A leader also gives up its role when its lease expires and stops its job. Without a job, only the quorum check
	// can make it step down.
	inCluster(t, "abcde", func(t *testing.T, c *cluster) {
		c.start(nil, c.ids...)
		for _, n := range c.nodes {
			n.driver.SetFitness(core.Fit)
		}
		onlyLeader := func() string {
			c.after(settle)
			leaders := slices.DeleteFunc(slices.Clone(c.ids), func(id string) bool { return c.nodes[id].Status().State != "leader" })
			if len(leaders) != 1 {
				t.Fatalf("the leaders are %v, want exactly one", leaders)
			}
			return leaders[0]
		}
		old := onlyLeader()
		majority := c.others(old)[1:]
		c.cut([]string{old, c.others(old)[0]}, majority, true)
		if next := onlyLeader(); !slices.Contains(majority, next) {
			t.Errorf("%s leads, want one of %v", next, majority)
		}
	})
}

func TestFollowerHasLeaderAndRegister(t *testing.T) {
	inCluster(t, "abc", func(t *testing.T, c *cluster) {
		c.start(work, "a", "b")
		c.start(nil, "c")
		var seen atomic.Value
		c.nodes["c"].OnLeader(func(id string) { seen.Store(id) })
		for range 2 {
			leader := c.active()
			if seen.Load() != leader {
				t.Errorf("OnLeader has reported %q, want %s", seen.Load(), leader)
			}
			if _, err := c.nodes[leader].UpdateRegister(t.Context(), []byte(leader)); err != nil {
				t.Fatal(err)
			}
			if got, err := c.nodes["c"].ReadRegister(t.Context()); err != nil || string(got) != leader {
				t.Errorf("register %q, %v", got, err)
			}
			c.close(leader)
		}
		if c.after(settle); seen.Load() != "" {
			t.Errorf("without a leader OnLeader has reported %q", seen.Load())
		}
	})
}

func TestHandler(t *testing.T) {
	inCluster(t, "abc", func(t *testing.T, c *cluster) {
		get := func(id, path string, code int, text string) {
			w := httptest.NewRecorder()
			c.nodes[id].ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), http.MethodGet, path, nil))
			if w.Code != code || !strings.Contains(w.Body.String(), text) {
				t.Errorf("%s of %s: %d %s, want %d %s", path, id, w.Code, w.Body, code, text)
			}
		}
		c.start(work, "a")
		c.after(settle)
		c.wantLog(`unreachable="[b@b.test:1 c@c.test:1]"`)
		get("a", "/healthz", 200, "ok")
		get("a", "/readyz", 503, "no leader")
		c.start(nil, "b", "c")
		c.active()
		get("b", "/readyz", 200, "ok")
		get("a", "/raftify/leader", 200, "ok")
		get("b", "/raftify/leader", 503, "is not the leader")
		get("b", "/raftify/leadr", 404, "/leader")
		get("b", "/raftify/", 200, `"state":"follower","leader":"a"`)
		get("a", "/status", 200, `"job_running":true`)
		get("a", "/metrics", 200, "# TYPE raftify_voters_alive gauge\nraftify_voters_alive 3\n")
		get("b", "/metrics", 200, "\nraftify_is_leader 0\n")
		c.close("a")
		get("a", "/healthz", 503, "stopped")
		get("a", "/readyz", 503, "stopped")
	})
}

// When a peer is replaced by a node with a different id, the old voter must not prevent the new node from becoming a
// voter.
func TestPeerIsReplacedByAnotherID(t *testing.T) {
	inCluster(t, "abcd", func(_ *testing.T, c *cluster) {
		c.ids = []string{"a", "b", "c"}
		c.start(work, c.ids...)
		c.active()
		c.close(c.ids...)
		c.ids = []string{"a", "b", "d"}
		c.start(work, c.ids...)
		c.after(driver.DefaultConfig().DemoteAfter)
		c.wantVoters(3)
		c.close("a")
		c.active()
	})
}

func (c *cluster) ready(id string) bool {
	w := httptest.NewRecorder()
	c.nodes[id].ServeHTTP(w, httptest.NewRequestWithContext(c.t.Context(), http.MethodGet, "/readyz", nil))
	return w.Code == http.StatusOK
}

// await advances virtual time in steps of one millisecond until the condition holds.
func (c *cluster) await(what string, holds func() bool) {
	c.t.Helper()
	for startedAt := time.Now(); !holds(); c.after(time.Millisecond) {
		if time.Since(startedAt) > settle {
			c.t.Fatalf("never: %s", what)
		}
	}
}

// loseDisks restarts nodes with empty directories.
func (c *cluster) loseDisks(ids ...string) {
	c.close(ids...)
	for _, id := range ids {
		if err := os.RemoveAll(filepath.Join(c.dir, id)); err != nil {
			c.t.Fatal(err)
		}
	}
	c.start(work, ids...)
}

func TestRollingRestartWithoutDisks(t *testing.T) {
	inCluster(t, "abc", func(_ *testing.T, c *cluster) {
		c.start(work, c.ids...)
		c.active()
		for id := range strings.SplitSeq("cbabca", "") {
			c.loseDisks(id)
			c.await(id+" is ready", func() bool { return c.ready(id) })
		}
		c.wantVoters(3)
	})
}

// A second disk is lost before the first replacement has become a voter, so no leader can be elected. The recovery
// procedure that the log describes must work, and tokens must keep increasing.
func TestLostVotes(t *testing.T) {
	inCluster(t, "abc", func(t *testing.T, c *cluster) {
		c.start(work, c.ids...)
		for range 5 {
			id := c.active()
			c.close(id)
			c.start(work, id)
		}
		c.active()
		c.loseDisks("c")
		c.await("c is a learner", func() bool { return c.nodes["c"].Status().Leader != "" })
		c.close("b")
		c.after(2 * settle)
		c.wantLog(`needs a majority of the voters" id=a unreachable=[b@b.test:1] lost_directories=[]`)
		c.loseDisks("b")
		if id, _ := c.after(settle); id != "" || c.ready("a") || c.ready("b") || c.ready("c") {
			t.Errorf("%q runs the job, or a node is ready", id)
		}
		c.wantLog(`raftify's README" id=a unreachable=[] lost_directories=[b]`)
		c.wantLog(`still have their data" id=b`)
		c.close(c.ids...)
		c.after(time.Second)
		c.log.Reset()
		c.loseDisks(c.ids...)
		c.active()
		c.wantLog("bootstrapped a new cluster")
	})
}

// All instances start once without their volumes, and then again with them. The cluster fixture checks that tokens keep
// increasing.
func TestTokensGrowWhenTheDisksReturn(t *testing.T) {
	inCluster(t, "abc", func(t *testing.T, c *cluster) {
		for _, dir := range []string{c.dir, t.TempDir(), c.dir} {
			c.dir = dir
			c.start(work, c.ids...)
			c.active()
			c.after(settle)
			c.close(c.ids...)
			c.after(time.Second)
		}
	})
}

// A leader whose owner loop is blocked still reports the state "leader" after another node has been elected. IsLeader
// must return false, because the lease has expired.
func TestIsLeader(t *testing.T) {
	inCluster(t, "abc", func(t *testing.T, c *cluster) {
		c.start(work, c.ids...)
		old := c.nodes[c.active()]
		if !old.IsLeader() {
			t.Fatal("the node that runs the job does not lead")
		}
		resume := make(chan struct{})
		defer close(resume)
		old.driver.Post(func(core.Instant, *core.Core) { <-resume })
		leads := func(id string) bool { return c.nodes[id].IsLeader() }
		c.await("another node leads", func() bool { return slices.ContainsFunc(c.others(old.Status().ID), leads) })
		if state := old.Status().State; state != "leader" || old.IsLeader() {
			t.Errorf("the old leader has the state %s, and IsLeader is %t", state, old.IsLeader())
		}
	})
}

// The target of a transfer campaigns in the very next term, even if its clock would allow a later one. The voters would
// refuse a later term until their leader stickiness has expired.
func TestTransferSkipsNoTerm(t *testing.T) {
	inCluster(t, "abc", func(t *testing.T, c *cluster) {
		c.start(work, c.ids...)
		old := c.active()
		c.after(settle)
		next := c.others(old)[0]
		c.close(next)
		c.start(work, next) // after the restart, its clock-based minimum term is far ahead
		c.after(settle)
		term := c.nodes[old].Status().Term
		if err := c.nodes[old].driver.Transfer(t.Context(), core.NodeID(next)); err != nil {
			t.Fatal(err)
		}
		if active := c.active(); active != next || c.nodes[next].Status().Term != term+1 {
			t.Errorf("%s leads in term %d, after term %d", active, c.nodes[next].Status().Term, term)
		}
	})
}

// A voter that started once without its disk no longer counts as lost after the disk is back. Otherwise the log would
// wrongly advise the operator to empty all directories.
func TestReturnedDiskIsNotLost(t *testing.T) {
	inCluster(t, "abc", func(t *testing.T, c *cluster) {
		c.start(work, c.ids...)
		c.active()
		for _, dir := range []string{t.TempDir(), c.dir} {
			c.close("b")
			c.dir = dir
			c.start(work, "b")
			c.after(200 * time.Millisecond)
		}
		c.active()
		c.close("b", "c")
		c.after(settle)
		lost := make(chan []core.NodeID)
		c.nodes["a"].driver.Post(func(now core.Instant, k *core.Core) { lost <- k.LostVoters(now) })
		if ids := <-lost; ids != nil {
			t.Errorf("%v count as lost", ids)
		}
	})
}

// Every node stops reporting a leader that has gone silent. That must not depend on campaigning, because a learner
// never campaigns, and a voter without a job campaigns late.
func TestEveryNodeForgetsASilentLeader(t *testing.T) {
	inCluster(t, "abc", func(t *testing.T, c *cluster) {
		c.start(work, "a")
		c.start(nil, "b", "c")
		c.active()
		if err := c.nodes["c"].Leave(t.Context()); err != nil {
			t.Fatal(err)
		}
		for _, want := range []string{"a", "", "a"} {
			c.cut([]string{"a"}, c.others("a"), want == "")
			c.after(3 * time.Second)
			for _, id := range c.others("a") {
				if s := c.nodes[id].Status(); s.Leader != want {
					t.Errorf("%s, a %s, has the leader %q, want %q", id, s.State, s.Leader, want)
				}
			}
		}
	})
}

// TestFiveBecomeThree shrinks a cluster by following the procedure in the documentation of Config.Peers.
func TestFiveBecomeThree(t *testing.T) {
	inCluster(t, "abcde", func(t *testing.T, c *cluster) {
		c.start(work, c.ids...)
		c.active()
		for _, id := range c.ids[3:] {
			if err := c.nodes[id].Leave(t.Context()); err != nil {
				t.Fatal(err)
			}
			c.close(id)
		}
		c.ids = c.ids[:3]
		for _, id := range c.ids {
			c.close(id)
			c.wantVoters(3)
			c.start(work, id)
			c.await(id+" is ready", func() bool { return c.ready(id) })
		}
	})
}
