package upgrade

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/internal/cluster"
	"github.com/baton-ha/baton/node/internal/health"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

// maxNamedReplicas is how many replicas a refusal or a warning names.
const maxNamedReplicas = 10

// MemberInspector queries all members, including this node, about a topic.
type MemberInspector interface {
	Inspect(ctx context.Context, topic adminapi.Topic) []adminapi.Inspection
}

// ReplicaProblems returns a description of each replica that has recently reported a binary without version, and a
// warning for each member that did not respond. If a member has only just started, it first waits a few seconds for the
// replicas to report to that member. It returns an error only if ctx is done.
//
// Any client can forge a report, so the result must never delay an upgrade that is already proposed
// (internals/execution.md U15).
func (u *Coordinator) ReplicaProblems(
	ctx context.Context, version string,
) (problems, warnings []string, err error) {
	list, silent := u.collectReplicas(ctx)
	if list.WarmupMs > 0 && wait.Sleep(ctx, time.Duration(list.WarmupMs)*time.Millisecond) {
		list, silent = u.collectReplicas(ctx)
	}
	if err := ctx.Err(); err != nil {
		return nil, nil, fmt.Errorf("check the replicas: %w", err)
	}
	outdated := replicasWithout(list.Replicas, version)
	for _, r := range outdated[:min(len(outdated), maxNamedReplicas)] {
		problems = append(problems, health.FormatOutdatedReplica(r, version))
	}
	if more := len(outdated) - maxNamedReplicas; more > 0 {
		problems = append(problems, fmt.Sprintf("version %s is also missing on %d more", version, more))
	}
	if list.Overflow {
		problems = append(problems, health.TooManyReplicas)
	}
	for _, id := range silent {
		warnings = append(warnings, fmt.Sprintf(
			"member %s did not list its replicas, so replicas that follow only that member were not checked", id))
	}
	return problems, warnings, nil
}

// outdatedReplicas returns the values of [api.Upgrade.OutdatedReplicas] and [api.Upgrade.TooManyReplicas] for st.
func (u *Coordinator) outdatedReplicas(ctx context.Context, st *statemachine.State) ([]api.Replica, bool) {
	if p := st.Proposal(); p != nil {
		list, _ := u.collectReplicas(ctx)
		return replicasWithout(list.Replicas, p.Version), list.Overflow
	}
	ranges := st.Versions()
	if len(ranges) == 1 {
		return nil, false // the chain has never switched, so it has left no replica behind
	}
	// A replica that contains only future versions is an observer, which needs no other binary (internals/execution.md
	// U4).
	isObserver := func(r api.Replica) bool {
		return !slices.ContainsFunc(ranges, func(v statemachine.VersionRange) bool {
			return slices.Contains(r.CodeVersions, v.Version)
		})
	}
	list, _ := u.collectReplicas(ctx)
	return slices.DeleteFunc(replicasWithout(list.Replicas, st.ChainVersion()), isObserver), list.Overflow
}

func replicasWithout(replicas []api.Replica, version string) (outdated []api.Replica) {
	for _, r := range replicas {
		if !slices.Contains(r.CodeVersions, version) {
			outdated = append(outdated, r)
		}
	}
	return outdated
}

// collectReplicas asks all members for their replicas; see [cluster.MergeReplicaLists].
func (u *Coordinator) collectReplicas(ctx context.Context) (all adminapi.ReplicaList, silent []string) {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	return cluster.MergeReplicaLists(u.cfg.Members.Inspect(ctx, adminapi.TopicReplicas))
}
