package health

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
)

// This file counts the copies of the blocks that a majority of the voters should retain.

// ReplicatedRange is a range of blocks that are all stored by the same members.
type ReplicatedRange struct {
	block.HeightRange
	// Holders lists the IDs of the members that store the blocks. It omits members that are corrupt or are shutting
	// down, so it may be empty.
	Holders []string
}

// findUnderReplicated returns the ranges of blocks that a majority of the voters should retain, and that some
// responding members store, but fewer than a quorum. Blocks without any copy are reported as missing history instead.
func findUnderReplicated(c *api.Cluster) (ranges []ReplicatedRange) {
	hs := holdersOf(c, "")
	wanted := block.HeightRange{From: hs.majorityRetentionHeight(c)}
	missing := hs.missingRanges()
	if heightAbove(missing) == c.BlocksLostBelow {
		wanted.From = max(wanted.From, c.BlocksLostBelow) // no backfill can cross a permanent gap
	}
	for _, m := range hs {
		wanted.To = max(wanted.To, m.Height)
	}
	for _, r := range block.NewHeightSet(wanted).Subtract(missing...) {
		ranges = append(ranges, ReplicatedRange{HeightRange: r})
	}
	for _, m := range c.Members {
		ranges = addHolder(ranges, m.ID, reliableCopies(c, m))
	}
	ranges = slices.DeleteFunc(ranges, func(r ReplicatedRange) bool { return len(r.Holders) >= c.Quorum })
	slices.SortFunc(ranges, func(a, b ReplicatedRange) int { return cmp.Compare(a.From, b.From) })
	return ranges
}

// addHolder splits the ranges into the parts that member id stores and the parts that it lacks, and adds the member to
// the holders of the former.
func addHolder(ranges []ReplicatedRange, id string, stored block.HeightSet) (parts []ReplicatedRange) {
	for _, r := range ranges {
		lacked := stored.Gaps(r.HeightRange)
		for _, part := range lacked {
			parts = append(parts, ReplicatedRange{part, r.Holders})
		}
		for _, part := range lacked.Gaps(r.HeightRange) {
			parts = append(parts, ReplicatedRange{part, append(slices.Clip(r.Holders), id)})
		}
	}
	return parts
}

// reliableCopies returns the blocks for which member m counts as a copy.
func reliableCopies(c *api.Cluster, m api.ClusterMember) block.HeightSet {
	// A member that is shutting down may be about to lose its data directory, and a corrupt member may have lost blocks
	// already.
	if _, corrupt := FindProblem(m.Problems, api.ReasonCorrupt); !IsResponding(m) || m.Empty || m.Stopping || corrupt {
		return nil
	}
	// The reports differ in age, so assume that a voter that keeps up has received the later blocks too.
	if m.Voter && isCaughtUp(c, m) {
		return storedBy(m).Union(heightsFrom(m.Height + 1))
	}
	return storedBy(m)
}

// storedBy returns the blocks that a member stored at the time of its report. Detached ranges are included, because
// the other members can backfill from them.
func storedBy(m api.ClusterMember) block.HeightSet {
	if m.Base == 0 {
		return nil
	}
	return block.NewHeightSet(m.Detached...).Union(block.HeightRange{From: m.Base, To: m.Height})
}

// majorityRetentionHeight returns the lowest height that is within the retention period of a majority of the voters.
// A voter that has never reported is assumed to retain the whole chain.
func (hs blockHolders) majorityRetentionHeight(c *api.Cluster) block.Height {
	var heights []block.Height
	for _, m := range c.Members {
		if m.Voter {
			heights = append(heights, hs.retentionHeightOf(m.StoredHistory))
		}
	}
	if c.Quorum == 0 || len(heights) < c.Quorum { // this node has not joined a cluster
		return noHeight
	}
	slices.Sort(heights)
	return heights[c.Quorum-1]
}

// describeCopies describes a range for an operator: who stores it, and whether the latest backup contains it.
func describeCopies(c *api.Cluster, r ReplicatedRange) string {
	holders := "no healthy member"
	if len(r.Holders) > 0 {
		holders = "only " + strings.Join(r.Holders, ", ")
	}
	saved := "no backup contains them"
	switch b := latestBackup(c); {
	case b.From == 0 || b.From > r.To || b.To < r.From:
	case b.From <= r.From && r.To <= b.To:
		saved = "the backup contains them"
	default:
		saved = "the backup contains only some of them"
	}
	return fmt.Sprintf("blocks %v have %d of %d copies (%s), and %s", r.HeightRange, len(r.Holders), c.Quorum, holders,
		saved)
}

// sortByCopies returns the ranges ordered by their number of copies, fewest first.
func sortByCopies(ranges []ReplicatedRange) []ReplicatedRange {
	return slices.SortedStableFunc(slices.Values(ranges), func(a, b ReplicatedRange) int {
		return len(a.Holders) - len(b.Holders)
	})
}

// copiesAdvice tells the operator how the under-replicated range r will get more copies.
func copiesAdvice(c *api.Cluster, r ReplicatedRange) string {
	if missing := holdersOf(c, "").missingRanges(); heightAbove(missing) > r.From {
		return "No member can backfill below the missing history. " + NewProblem(api.ReasonHistoryMissing, "").Next
	}
	return "Wait for the backfill before you remove a member, and run `baton check --wipe` before you wipe a node."
}
