package health

import (
	"github.com/baton-ha/baton/node/api"
)

// DetectFullQuorum returns a problem if the next block could not be committed without a voter whose disk is below its
// reserve. The leader must then refuse new transactions, although its own disk may have room. A follower acknowledges
// blocks until its disk is completely full, and cannot start again after that (PROTOCOL R24).
//
// A minority of full voters does not stop the chain, as long as the other voters form a working majority.
func DetectFullQuorum(c *api.Cluster) (api.Problem, bool) {
	var full []api.ClusterMember
	withRoom := 0
	// Without a recent list from the leader, assume that every live voter acknowledges, rather than refuse wrongly.
	leader, _ := FindMember(c, c.Leader)
	acksUnknown := !HasFreshReport(leader) || leader.State != api.StateLeader
	for _, m := range c.Members {
		_, isFull := FindProblem(m.Problems, api.ReasonDiskFull)
		switch {
		case !m.Voter || !m.Alive:
		case isFull:
			full = append(full, m)
		case acksUnknown || isAcknowledging(c, m):
			withRoom++
		}
	}
	if len(full) == 0 || withRoom >= c.Quorum {
		return api.Problem{}, false
	}
	return NewProblem(api.ReasonDiskFull, "no majority has room for new blocks, because free space is below the "+
		"reserve on %s", formatMembers(full)), true
}
