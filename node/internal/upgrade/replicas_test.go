package upgrade

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/cluster"
	"github.com/baton-ha/baton/node/internal/health"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
	"github.com/baton-ha/baton/raftify/core"
)

func replicaReport(id, addr string, age time.Duration, versions ...string) api.Replica {
	return api.Replica{ID: id, Addr: addr, CodeVersions: versions, ReportAgeMs: age.Milliseconds()}
}

func TestReplicaProblems(t *testing.T) {
	const addr, otherAddr = "10.0.0.4", "10.0.0.5"
	listOf := func(reports ...api.Replica) adminapi.ReplicaList {
		var tracker cluster.ReplicaTracker
		for _, r := range reports {
			tracker.Record(r, nil)
		}
		return tracker.List()
	}
	outdated, upgraded := replicaReport("a", addr, 30*time.Second, "1"), replicaReport("a", addr, 0, "2", "1")
	relayed := upgraded
	relayed.Via = otherAddr
	var many []api.Replica
	for i := range maxNamedReplicas + 3 {
		many = append(many, replicaReport(fmt.Sprint("r", i), addr, 0, "1"))
	}
	const named = "replica a at 10.0.0.4 lacks version 2"
	for name, c := range map[string]struct {
		members []adminapi.ReplicaList
		count   int
		last    string // the start of the last problem
	}{
		"two members know the replica":     {[]adminapi.ReplicaList{listOf(outdated), listOf(outdated)}, 1, named},
		"the first member saw the upgrade": {[]adminapi.ReplicaList{listOf(upgraded), listOf(outdated)}, 0, ""},
		"the last member saw the upgrade":  {[]adminapi.ReplicaList{listOf(outdated), listOf(upgraded)}, 0, ""},
		"an old report arrives late":       {[]adminapi.ReplicaList{listOf(upgraded, outdated)}, 0, ""},
		"another machine uses the ID": {
			[]adminapi.ReplicaList{listOf(outdated, replicaReport("a", otherAddr, 0, "2"))}, 1, named,
		},
		"another machine claims to relay it": {[]adminapi.ReplicaList{listOf(outdated, relayed)}, 1, named},
		"a report from the future":           {[]adminapi.ReplicaList{listOf(replicaReport("a", addr, -time.Hour, "1"))}, 0, ""},
		"reports were dropped":               {[]adminapi.ReplicaList{{Overflow: true}, {}}, 1, health.TooManyReplicas},
		"many replicas": {
			[]adminapi.ReplicaList{listOf(many...)}, maxNamedReplicas + 1, "version 2 is also missing on 3 more",
		},
	} {
		n := &upgradeNode{replicas: c.members}
		got, _, err := NewCoordinator(n.config(core.Configuration{})).ReplicaProblems(t.Context(), "2")
		if err != nil || len(got) != c.count || c.count > 0 && !strings.HasPrefix(got[c.count-1], c.last) {
			t.Errorf("%s: %q, %v; want %d problems that end with %q", name, got, err, c.count, c.last)
		}
	}
}
