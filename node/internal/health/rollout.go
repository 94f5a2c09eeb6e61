package health

import (
	"errors"
	"fmt"

	"github.com/baton-ha/baton/node/api"
)

// ErrBadRelease means that the voters run different releases, and that one of those releases is failing. Waiting does
// not help: the evidence expires after a few minutes, but the release is as bad as before.
var ErrBadRelease = errors.New("another release is failing")

// checkRollout returns an error that wraps [ErrBadRelease] if member id is a healthy voter, and a voter with another
// release has crashed or refuses blocks. That halts a rolling upgrade while the previous release can still serve. The
// nodes with the failing release may stop, so that they can be rolled back.
func checkRollout(c *api.Cluster, id string) error {
	m, _ := FindMember(c, id)
	if _, crashed := findCrash(m); crashed || m.Diverged || !m.Voter || !IsResponding(m) {
		return nil
	}
	for _, other := range c.Members {
		if !other.Voter || other.Version == m.Version {
			continue
		}
		// The report of a silent voter counts too, because a node that keeps crashing is silent most of the time.
		p, failing := findCrash(other)
		// If two releases compute different results, each refuses the other's blocks, and only the majority's results
		// are committed. The minority must remain free to stop, or the refusals of healthy nodes would block its
		// rollback.
		if !failing && countVoters(c, m.Version) >= c.Quorum {
			p, failing = FindProblem(other.Problems, api.ReasonNondeterminism)
		}
		if failing {
			return fmt.Errorf("%w: this node runs %s, and %s, which runs %s, reports: %s", ErrBadRelease, m.Version,
				FormatMember(other.ID, other.Addr), other.Version, p.Text)
		}
	}
	return nil
}

// findCrash returns a problem from m's report that shows that its process has recently died or hung. A kill counts,
// because that is how a release that exhausts the memory dies.
func findCrash(m api.ClusterMember) (api.Problem, bool) {
	return FindProblem(m.Problems, api.ReasonCrashed, api.ReasonHandler, api.ReasonKilled)
}

// countVoters returns the number of voters that last reported the given release.
func countVoters(c *api.Cluster, release string) (n int) {
	for _, m := range c.Members {
		if m.Voter && m.Version == release {
			n++
		}
	}
	return n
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
