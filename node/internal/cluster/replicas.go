package cluster

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
)

const (
	// replicaTTL is how long a replica is remembered after its last report, so that a restart does not hide it.
	replicaTTL = time.Minute
	// maxReplicas is how many replicas a node remembers. It equals the connection limit of sync.listen.
	maxReplicas = 256
)

// replicaKey identifies a replica. The ID alone does not, because copies of a replica may share one config. The key
// also contains the address that the report came from, so a client on another machine cannot overwrite a direct report.
// Relayed reports lack that protection: a client with the monitor scope can send the relay a report with another
// replica's ID and address, and the relay forwards it under the same key as the real report.
type replicaKey struct{ id, addr, via string }

func replicaKeyOf(r api.Replica) replicaKey { return replicaKey{r.ID, r.Addr, r.Via} }

func compareReplicas(a, b api.Replica) int {
	return cmp.Or(cmp.Compare(a.ID, b.ID), cmp.Compare(a.Addr, b.Addr), cmp.Compare(a.Via, b.Via))
}

// trackedReplica is the latest report from one replica.
type trackedReplica struct {
	versions []string
	chain    *ReplicaChain
	at       time.Time
}

// ReplicaTracker remembers which application versions and chains the replicas have recently reported to this node. The
// zero value is ready to use, and is safe for concurrent use.
type ReplicaTracker struct {
	mu            sync.Mutex
	replicas      map[replicaKey]trackedReplica
	overflowUntil time.Time // when the last dropped report would have expired
	warmUntil     time.Time // see ExpectReports
}

// ExpectReports records that the node has just started to accept reports, and that the running replicas may take up to
// d to send their first report.
func (t *ReplicaTracker) ExpectReports(d time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.warmUntil = time.Now().Add(d)
}

// Record stores a replica's report, unless a newer report is already stored. If the tracker is full, it drops reports
// from unknown replicas, so that a flood of forged reports cannot evict a real replica.
func (t *ReplicaTracker) Record(r api.Replica, chain *ReplicaChain) {
	if r.ReportAgeMs < 0 || r.ReportAgeMs >= replicaTTL.Milliseconds() {
		return
	}
	now, key := time.Now(), replicaKeyOf(r)
	at := now.Add(-time.Duration(r.ReportAgeMs) * time.Millisecond)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.expire(now)
	if t.replicas == nil {
		t.replicas = map[replicaKey]trackedReplica{}
	}
	switch old, known := t.replicas[key]; {
	case !known && len(t.replicas) >= maxReplicas:
		t.overflowUntil = now.Add(replicaTTL)
	case !at.Before(old.at):
		t.replicas[key] = trackedReplica{versions: r.CodeVersions, chain: chain, at: at}
	}
}

func (t *ReplicaTracker) expire(now time.Time) {
	maps.DeleteFunc(t.replicas, func(_ replicaKey, r trackedReplica) bool { return now.Sub(r.at) >= replicaTTL })
}

// List returns the replicas that have reported within the last [replicaTTL], sorted by ID.
func (t *ReplicaTracker) List() adminapi.ReplicaList {
	now := time.Now()
	t.mu.Lock()
	defer t.mu.Unlock()
	t.expire(now)
	list := adminapi.ReplicaList{Overflow: now.Before(t.overflowUntil)}
	if now.Before(t.warmUntil) {
		list.WarmupMs = t.warmUntil.Sub(now).Milliseconds()
	}
	for key, r := range t.replicas {
		list.Replicas = append(list.Replicas, api.Replica{
			ID: key.id, Addr: key.addr, Via: key.via, CodeVersions: r.versions,
			ReportAgeMs: now.Sub(r.at).Milliseconds(),
		})
	}
	slices.SortFunc(list.Replicas, compareReplicas)
	return list
}

// Reports returns the same replicas as List, in the form in which a node passes their reports on.
func (t *ReplicaTracker) Reports() (reports []ReplicaReport) {
	replicas := t.List().Replicas
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, r := range replicas {
		addr, _, _ := strings.Cut(r.Addr, "%") // an IPv6 zone has no meaning on another machine
		if tracked, known := t.replicas[replicaKeyOf(r)]; known {
			reports = append(reports, ReplicaReport{
				ID: r.ID, Versions: r.CodeVersions, Chain: tracked.chain, Addr: addr, AgeMs: r.ReportAgeMs,
			})
		}
	}
	return reports
}

// MergeReplicaLists merges the members' responses to [adminapi.TopicReplicas], and keeps the latest report from each
// replica. It also returns the IDs of the members that did not send a list.
func MergeReplicaLists(members []adminapi.Inspection) (all adminapi.ReplicaList, silent []string) {
	latest := map[replicaKey]api.Replica{}
	for _, member := range members {
		var list adminapi.ReplicaList
		if member.Error != "" || json.Unmarshal(member.Result, &list) != nil {
			silent = append(silent, member.ID)
			continue
		}
		all.Overflow = all.Overflow || list.Overflow
		all.WarmupMs = max(all.WarmupMs, list.WarmupMs)
		for _, r := range list.Replicas {
			key := replicaKeyOf(r)
			if old, known := latest[key]; !known || r.ReportAgeMs < old.ReportAgeMs {
				latest[key] = r
			}
		}
	}
	all.Replicas = slices.SortedFunc(maps.Values(latest), compareReplicas)
	return all, silent
}
