package raftifytest

import (
	"testing"
	"time"

	"github.com/baton-ha/baton/raftify/core"
)

// restoreThird prepares a four-node cluster in which node 3 can be restored from a stale copy of its directory. If
// remove is set, the leader, node 1, removes node 3. Node 2 is paused before that, so it is then the only node that
// still has node 3 in its configuration. It holds the evidence that the copy is stale, and resumes when node 3 starts.
func restoreThird(t *testing.T, remove bool) *Cluster {
	t.Helper()
	c := NewCluster(Config{Seed: 1, Nodes: 4, Membership: &core.Membership{MaxVoters: 5}})
	minET := c.timing.MinElection
	until := func(what string, cond func() bool) {
		t.Helper()
		if !c.RunUntil(20*minET, cond) {
			t.Fatalf("not %s: %v", what, c.Err())
		}
	}
	until("elected", func() bool { return c.LeaseHolder() != "" })
	if c.LeaseHolder() != "1" {
		c.Do(c.LeaseHolder(), func(k *core.Core, now core.Instant) { _ = k.Transfer(now, "1") })
	}
	until("transferred", func() bool {
		return c.LeaseHolder() == "1" && c.Node("1").core.Settled(c.Node("1").Clock.Now(c.now)) == nil
	})
	c.Backup("3")
	c.Crash("3")
	c.Start("3")
	if err := c.Run(2 * time.Second); err != nil { // the others receive a statement from the new run
		t.Fatal(err)
	}
	c.Pause("2")
	if remove {
		c.Do("1", func(k *core.Core, now core.Instant) {
			if err := k.Reconfigure(now,
				core.Change{Kind: core.ChangeRemove, Member: core.Member{ID: "3"}}); err != nil {
				t.Fatal(err)
			}
		})
		until("removed", func() bool {
			_, in := c.Node("4").durable.Cfg.Member("3")
			return !in
		})
	}
	if !c.MayRestore("3") {
		t.Fatal("no node remembers the run of 3 that the copy lacks")
	}
	return c
}

// The node that holds the evidence learns of node 3's removal before it can respond to node 3. The stale copy then goes
// undetected, which is harmless because node 3 is no longer a member.
func TestRestoredDirOfRemovedMember(t *testing.T) {
	c := restoreThird(t, true)
	if w := c.findWitness(c.Node("3")); w.ID != "2" {
		t.Fatalf("the node with the evidence is %s", w.ID)
	}
	c.RestoreWithWitness("3")
	if err := c.Run(3 * c.timing.MinElection); err != nil {
		t.Error(err)
	}
	if n := c.Count["restored directory found"]; n != 0 {
		t.Errorf("the stale copy was detected %d times: this is another schedule", n)
	}
}

// A member must not run on a stale copy of its directory. If no other node can respond to it, it does run, and the
// simulator must report that.
func TestRestoredDirOfMember(t *testing.T) {
	c := restoreThird(t, false)
	c.RestoreWithWitness("3")
	if err := c.Run(3 * c.timing.MinElection); err != nil || c.Count["restored directory found"] != 1 {
		t.Errorf("the stale copy was not detected: %v", err)
	}

	c = restoreThird(t, false)
	c.RestoreWithWitness("3")
	for _, id := range []core.NodeID{"1", "2", "4"} {
		c.Net.CutBoth(id, "3")
	}
	if err := c.Run(3 * c.timing.MinElection); err == nil {
		t.Error("a member runs on a stale copy of its directory, and this is not reported")
	}
}
