package health

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/baton-ha/baton/node/api"
)

// reportTTL is how long a member's health report remains valid. Members are polled every second.
const reportTTL = 5 * time.Second

// HasFreshReport reports whether a member's last health report is recent enough to rely on.
func HasFreshReport(m api.ClusterMember) bool {
	return m.ReportAgeMs >= 0 && m.ReportAgeMs <= reportTTL.Milliseconds()
}

// IsResponding reports whether a member responds both to election messages and to status requests.
func IsResponding(m api.ClusterMember) bool { return m.Alive && !m.Unreachable && HasFreshReport(m) }

// IsDown reports whether a member responds to neither election messages nor status requests.
func IsDown(m api.ClusterMember) bool { return !m.Alive && (m.Unreachable || !HasFreshReport(m)) }

// Resilience describes which failures a cluster can survive. [Assess] computes it.
type Resilience struct {
	// Voters is the number of voters, and Quorum is the size of their majority.
	Voters, Quorum int
	// Alive is the number of voters that exchange election messages and have a data directory. They can elect a
	// leader, but some of them may be unable to store its blocks.
	Alive int
	// Unavailable lists the voters that cannot be relied on to acknowledge the next block.
	Unavailable []UnavailableVoter
	// UnderReplicated lists the ranges of retained blocks that have fewer than Quorum copies, in ascending order.
	UnderReplicated []ReplicatedRange
}

// UnavailableVoter is a voter that does not count towards the majority.
type UnavailableVoter struct {
	api.ClusterMember
	// Reason completes a sentence that starts with the voter's name, for example "has not caught up".
	Reason string
}

// The verdict explains these reasons in its text or in the members' problems, so they need no note of their own.
const (
	reasonSilent   = "does not respond"
	reasonEmpty    = "has an empty data directory"
	reasonReported = "reports: " // followed by the text of a problem
)

// Assess decides which failures the cluster c can survive. The verdict, the metrics and every check that guards an
// operator's action rely on it. A check assesses the cluster as it would be after the action.
//
// A voter counts only if the leader sees it acknowledge blocks. That is not sufficient: the voter must also report no
// problem that is about to stop it, and be connected to the other voters that count. Every responding member, including
// a learner, counts as a copy of the blocks that it stores.
func Assess(c *api.Cluster) Resilience {
	r := Resilience{Quorum: c.Quorum, UnderReplicated: findUnderReplicated(c)}
	var fit []api.ClusterMember
	for _, m := range c.Members {
		if !m.Voter {
			continue
		}
		r.Voters++
		reason := unfitReason(c, m)
		if reason == "" {
			fit = append(fit, m)
		} else {
			r.Unavailable = append(r.Unavailable, UnavailableVoter{m, reason})
		}
		if m.Alive && reason != reasonEmpty {
			r.Alive++
		}
	}
	if !c.Settling {
		r.Unavailable = append(r.Unavailable, findUnlinked(fit, c.Leader)...)
	}
	return r
}

// Available returns the number of voters that can be relied on to acknowledge the next block.
func (r Resilience) Available() int { return r.Voters - len(r.Unavailable) }

// responding returns the number of voters that [Resilience.describeUnavailable] lists as neither silent nor empty. It
// can be lower than Alive, which considers only election messages.
func (r Resilience) responding() int {
	n := r.Voters
	for _, v := range r.Unavailable {
		if v.Reason == reasonSilent || v.Reason == reasonEmpty {
			n--
		}
	}
	return n
}

// StopsTolerated returns how many more nodes can stop without halting the chain. It is negative if fewer than a
// majority of the voters are alive.
func (r Resilience) StopsTolerated() int {
	return max(r.Available()-r.Quorum, min(r.Alive-r.Quorum, 0))
}

// DiskLossesTolerated returns how many more nodes can lose their disks without halting the chain or losing a block that
// a majority of the voters should retain. It is never negative.
func (r Resilience) DiskLossesTolerated() int {
	disks := r.StopsTolerated()
	for _, blocks := range r.UnderReplicated {
		disks = min(disks, len(blocks.Holders)-1)
	}
	return max(disks, 0)
}

// String describes the resilience for an operator, for example "4 of 5 voters, 1 more may fail".
func (r Resilience) String() string {
	switch stops, disks := r.StopsTolerated(), r.DiskLossesTolerated(); {
	case stops < 0:
		return fmt.Sprintf("%d of %d voters responding, %d needed", r.responding(), r.Voters, r.Quorum)
	case r.Available() < r.Quorum:
		return fmt.Sprintf("%d voters, but fewer than a majority are healthy", r.Voters)
	case len(r.UnderReplicated) == 0:
		return fmt.Sprintf("%d of %d voters, %s more may fail", r.Available(), r.Voters, formatCount(stops))
	case disks > 1:
		return fmt.Sprintf("%d of %d voters, %d more may stop, %d disks may be lost", r.Available(), r.Voters, stops,
			disks)
	default:
		return fmt.Sprintf("%d of %d voters, %s more may stop, %s disk may be lost", r.Available(), r.Voters,
			formatCount(stops), formatCount(disks))
	}
}

// formatCount formats n as a number, or as "no" if it is 0.
func formatCount(n int) string {
	if n == 0 {
		return "no"
	}
	return fmt.Sprint(n)
}

// unfitReason returns the reason why a member cannot be relied on to acknowledge the next block, or "" if it can.
func unfitReason(c *api.Cluster, m api.ClusterMember) string {
	// Just after the bootstrap, a voter's last report may still say that it is empty.
	forming := c.Height == 0 && c.Term <= 1 && c.Leader == ""
	if HasFreshReport(m) && m.Empty && !forming {
		return reasonEmpty
	}
	if !IsResponding(m) {
		return reasonSilent
	}
	if p, found := FindProblem(m.Problems, api.ReasonUnresponsive, api.ReasonRemoved, api.ReasonReplaced,
		api.ReasonCodeMissing, api.ReasonDiskFull, api.ReasonDiskFailing, api.ReasonDiskSlow, api.ReasonSyncStalled,
		api.ReasonCorrupt, api.ReasonProcessorKey); found {
		return reasonReported + p.Text
	}
	_, leaderless := FindProblem(m.Problems, api.ReasonNoLeader, api.ReasonNoMajority)
	switch {
	case m.Stopping:
		return "is stopping"
	case m.Diverged:
		return "has failed to reproduce a committed block: check its binary, and restart it"
	case m.Starting:
		return "has just started"
	case leaderless && m.Leader == "" && c.Leader != "":
		return "has no contact with the leader"
	case !isCaughtUp(c, m):
		return "has not caught up"
	case hasStaleConfig(c, m) && !c.Settling:
		// The leader reports a new configuration at once, but sends it only after its own fsync (PROTOCOL R14). If the
		// leader stops in between, the others hold their election with the previous voters, who may lack a majority.
		return "has not received the latest cluster configuration"
	case !isAcknowledging(c, m):
		return "is not seen to acknowledge the leader's blocks in time"
	}
	return ""
}

// isAcknowledging reports whether the leader has recently confirmed that m acknowledges its blocks. Nobody acknowledges
// anything during an election, so it returns true until the new leader has had time to report.
func isAcknowledging(c *api.Cluster, m api.ClusterMember) bool {
	if c.Leader == "" || c.Settling {
		return true
	}
	leader, _ := FindMember(c, c.Leader)
	return HasFreshReport(leader) && slices.Contains(leader.Acknowledging, m.ID)
}

// AwaitsAcknowledgement reports whether a voter in c responds to status requests, but the leader has not seen it
// acknowledge its blocks.
func AwaitsAcknowledgement(c *api.Cluster) bool {
	return slices.ContainsFunc(c.Members, func(m api.ClusterMember) bool {
		return m.Voter && !m.Unreachable && HasFreshReport(m) && !isAcknowledging(c, m)
	})
}

// isCaughtUp reports whether m has the latest blocks. No node is ready during an election, so readiness is ignored
// until the members have had time to report on the new leader.
func isCaughtUp(c *api.Cluster, m api.ClusterMember) bool {
	return !m.Syncing && (m.Ready || c.Leader == "" || c.Settling)
}

// hasStaleConfig reports whether m uses an older configuration than the node that produced c. It takes that node's
// version from its report, which includes the term and is never older than the list of members in c.
func hasStaleConfig(c *api.Cluster, m api.ClusterMember) bool {
	return slices.ContainsFunc(c.Members, func(self api.ClusterMember) bool {
		order := cmp.Or(cmp.Compare(m.ConfigTerm, self.ConfigTerm), cmp.Compare(m.ConfigVersion, self.ConfigVersion))
		return self.ID == c.Node && order < 0
	})
}

// findUnlinked discounts voters until all remaining voters can reach each other, since any of them may become the next
// leader. It starts with the voter that has the most broken links, and in a tie keeps the leader.
func findUnlinked(voters []api.ClusterMember, leader string) (discounted []UnavailableVoter) {
	for {
		worst, worstPeers := -1, []string(nil)
		for i, m := range voters {
			var peers []string
			for _, other := range voters {
				if slices.Contains(m.Unlinked, other.ID) || slices.Contains(other.Unlinked, m.ID) {
					peers = append(peers, other.ID)
				}
			}
			if len(peers) > len(worstPeers) || len(peers) == len(worstPeers) && m.ID != leader {
				worst, worstPeers = i, peers
			}
		}
		if len(worstPeers) == 0 {
			return discounted
		}
		reason := "has no working link with " + strings.Join(worstPeers, ", ")
		discounted = append(discounted, UnavailableVoter{voters[worst], reason})
		voters = slices.Delete(voters, worst, worst+1)
	}
}
