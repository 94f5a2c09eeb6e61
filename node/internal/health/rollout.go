package health

import (
	"errors"
	"fmt"
	"slices"

	"github.com/baton-ha/baton/node/api"
)

// ErrBadRelease means that the voters run different releases, and that one of those releases is failing. Waiting does
// not help: the evidence expires after a few minutes, but the release is as bad as before.
var ErrBadRelease = errors.New("the voters run different releases, and one is failing")

// checkRollout returns an error that wraps [ErrBadRelease] if member id is a healthy voter, and another release has
// crashed or disagrees with its release. That halts a rolling upgrade while the previous release can still serve. The
// nodes with the failing release may stop, so that they can be rolled back.
func checkRollout(c *api.Cluster, id string) error {
	m, _ := FindMember(c, id)
	if _, crashed := findCrash(m); crashed || m.Diverged || !m.Voter || !IsResponding(m) {
		return nil
	}
	var voters, others []api.ClusterMember // others run a different release than m
	for _, v := range c.Members {
		if !v.Voter || v.Version == "" { // a voter that has never reported has no known release
			continue
		}
		if voters = append(voters, v); v.Version != m.Version {
			others = append(others, v)
		}
	}
	// The report of a silent voter counts too, because a node that keeps crashing is silent most of the time.
	for _, v := range others {
		if p, crashed := findCrash(v); crashed {
			return badReleaseError(v, p)
		}
	}
	// If two releases compute different results, the followers refuse the leader's block, so a refusal does not show
	// which release is wrong. Only the majority's results are committed. We therefore protect the majority, and leave
	// the minority free to roll back.
	if len(others) == 0 || len(voters)-len(others) < c.Quorum {
		return nil
	}
	for _, v := range voters {
		// A refusal within m's release does not count, because the other release may be the fix for it.
		refusedOther := slices.ContainsFunc(others, func(other api.ClusterMember) bool {
			return other.Version == v.RefusedVersion
		})
		p, refuses := FindProblem(v.Problems, api.ReasonNondeterminism)
		if refuses && (v.Version != m.Version || refusedOther) {
			return badReleaseError(v, p)
		}
	}
	return nil
}

func badReleaseError(m api.ClusterMember, p api.Problem) error {
	return fmt.Errorf("%w: %s, which runs %s, reports: %s", ErrBadRelease, FormatMember(m.ID, m.Addr), m.Version,
		p.Text)
}

// findCrash returns a problem from m's report that shows that its process has recently died or hung. A kill counts,
// because that is how a release that exhausts the memory dies.
func findCrash(m api.ClusterMember) (api.Problem, bool) {
	return FindProblem(m.Problems, api.ReasonCrashed, api.ReasonHandler, api.ReasonKilled)
}

// IsRollbackSafe reports whether the nodes of c can be restarted with another release even though [CheckStop] fails.
// Such a restart may interrupt the service, but it loses no data unless a node's files are corrupt or have been
// deleted: the running process may then hold the last copy of some blocks.
func IsRollbackSafe(c *api.Cluster) bool {
	for _, m := range c.Members {
		if _, corrupt := FindProblem(m.Problems, api.ReasonCorrupt); corrupt {
			return false
		}
	}
	return true
}
