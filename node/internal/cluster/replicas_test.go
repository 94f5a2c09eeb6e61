package cluster

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-ha/baton/node/api"
)

func replicaReport(id, addr string, age time.Duration, versions ...string) api.Replica {
	return api.Replica{ID: id, Addr: addr, CodeVersions: versions, ReportAgeMs: age.Milliseconds()}
}

// A flood of forged reports must not use unbounded memory, evict a real replica, or go unnoticed.
func TestReplicaFlood(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var tracker ReplicaTracker
		tracker.Record(replicaReport("real", "10.0.0.4", 0, "1"), nil)
		for i := range 10 * maxReplicas {
			tracker.Record(replicaReport(fmt.Sprint("forged", i), "10.0.0.9", 0, "2"), nil)
		}
		list := tracker.List()
		kept := slices.ContainsFunc(list.Replicas, func(r api.Replica) bool { return r.ID == "real" })
		if len(list.Replicas) != maxReplicas || !kept || !list.Overflow {
			t.Errorf("%d replicas, real replica kept: %t, overflow: %t; want %d, true, true", len(list.Replicas), kept,
				list.Overflow, maxReplicas)
		}

		time.Sleep(replicaTTL / 2)
		tracker.Record(replicaReport("real", "10.0.0.4", 0, "1"), nil)
		time.Sleep(replicaTTL / 2)
		if list := tracker.List(); len(list.Replicas) != 1 || list.Overflow {
			t.Errorf("after the flood: %+v, want only the real replica", list)
		}
	})
}
