package health

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
)

// This file compares the history that the members store with the history that they should retain.

// noHeight is greater than the height of any block.
const noHeight = block.Height(math.MaxInt64)

// NewStoredHistory converts a store's inventory. It does not set the retention fields.
func NewStoredHistory(in blockstore.Inventory) api.StoredHistory {
	return api.StoredHistory{Base: max(in.Base, 1), Detached: in.Detached}
}

// blockHolders is a set of members from which a node can fetch old blocks.
type blockHolders []api.ClusterMember

// holdersOf returns the responding members of c that store blocks, except for the member named without. Unresponsive
// members do not count, because they may never return.
func holdersOf(c *api.Cluster, without string) blockHolders {
	return slices.DeleteFunc(slices.Clone(c.Members), func(m api.ClusterMember) bool {
		return m.ID == without || !IsResponding(m) || m.Empty || m.Base == 0
	})
}

// servedRanges returns the ranges of blocks that the holders serve. The highest range is left open, because the reports
// differ in age, and the latest blocks are protected by replication.
func (hs blockHolders) servedRanges() (ranges block.HeightSet) {
	var top block.Height
	for _, m := range hs {
		top = max(top, m.Base)
	}
	for _, m := range hs {
		r := block.HeightRange{From: m.Base, To: m.Height}
		if m.Base == top {
			r.To = noHeight
		}
		ranges = ranges.Union(r)
	}
	return ranges
}

// storedRanges returns the ranges that the holders serve, and their detached ranges.
func (hs blockHolders) storedRanges() block.HeightSet {
	ranges := hs.servedRanges()
	for _, m := range hs {
		ranges = ranges.Union(m.Detached...)
	}
	return ranges
}

// retentionHeightOf returns the lowest height within the retention period of a node. The node's own estimate is too low
// if its report is old, or if it lacks the blocks around that height. A holder whose period is at least as long
// corrects it.
func (hs blockHolders) retentionHeightOf(local api.StoredHistory) block.Height {
	from := max(local.RetainsFrom, 1)
	for _, m := range hs {
		if cmp.Or(m.RetentionMs, math.MaxInt64) >= cmp.Or(local.RetentionMs, math.MaxInt64) {
			from = max(from, m.RetainsFrom)
		}
	}
	return from
}

// lowestRetainedHeight returns the lowest height within the retention period of any holder.
func (hs blockHolders) lowestRetainedHeight() block.Height {
	from := noHeight
	for _, m := range hs {
		from = min(from, hs.retentionHeightOf(m.StoredHistory))
	}
	return from
}

// heightsFrom returns the range of all heights from h on.
func heightsFrom(h block.Height) block.HeightRange { return block.HeightRange{From: h, To: noHeight} }

// heightAbove returns the first height above the given ascending ranges, or 0 if there are none.
func heightAbove(ranges []block.HeightRange) block.Height {
	if len(ranges) == 0 {
		return 0
	}
	return ranges[len(ranges)-1].To + 1
}

// formatBlockRanges formats ranges for an operator, for example "blocks 1 to 9, 20 to 29".
func formatBlockRanges(ranges block.HeightSet) string {
	const maxRanges = 4
	if len(ranges) > maxRanges {
		return fmt.Sprintf("%d ranges of blocks between %d and %d", len(ranges), ranges[0].From, heightAbove(ranges)-1)
	}
	texts := make([]string, len(ranges))
	for i, r := range ranges {
		texts[i] = r.String()
	}
	return "blocks " + strings.Join(texts, ", ")
}

// missingRanges returns the blocks within the retention period that no holder stores.
func (hs blockHolders) missingRanges() block.HeightSet {
	if len(hs) == 0 {
		return nil
	}
	return hs.storedRanges().Gaps(heightsFrom(hs.lowestRetainedHeight()))
}

// detectMissingHistory returns a problem if no responding member stores some blocks within the retention period,
// unless an operator has accepted exactly that loss.
func detectMissingHistory(c *api.Cluster) (api.Problem, bool) {
	missing := holdersOf(c, "").missingRanges()
	if len(missing) == 0 || heightAbove(missing) == c.BlocksLostBelow {
		return api.Problem{}, false
	}
	return NewProblem(api.ReasonHistoryMissing, "no responding member stores %s", formatBlockRanges(missing)), true
}

// PermanentLoss returns the height that follows the latest block within the retention period that no member stores. It
// returns an error if there is no such block, or if an unresponsive member may still store the missing blocks.
func PermanentLoss(c *api.Cluster) (below block.Height, _ error) {
	missing := holdersOf(c, "").missingRanges()
	if len(missing) == 0 {
		return 0, errors.New("no history within the retention period is missing")
	}
	if silent := slices.DeleteFunc(slices.Clone(c.Members), IsResponding); len(silent) > 0 {
		return 0, fmt.Errorf("an unresponsive member may store %s: first start, replace or remove %s",
			formatBlockRanges(missing), formatMembers(silent))
	}
	return heightAbove(missing), nil
}

// BackfillRemaining returns the number of old blocks that a member or replica has yet to fetch from the members of c.
// Blocks that the members cannot supply do not count.
func BackfillRemaining(c *api.Cluster, local api.StoredHistory) (blocks block.Height) {
	hs := holdersOf(c, "")
	if len(hs) == 0 || local.Base == 0 {
		return 0
	}
	stored := block.NewHeightSet(local.Detached...).Union(heightsFrom(local.Base))
	// The backfill follows hash links downwards, so it ends at the first block that nobody has.
	lost := hs.storedRanges().Union(stored...).Gaps(heightsFrom(1))
	for _, gap := range stored.Gaps(heightsFrom(max(hs.retentionHeightOf(local), heightAbove(lost)))) {
		blocks += gap.To - gap.From + 1
	}
	return blocks
}

// MayBackfill reports whether a node may still obtain, from the members of c, blocks that it lacks within its retention
// period. It returns false once all members respond and have nothing left to supply.
func MayBackfill(c *api.Cluster, local api.StoredHistory) bool {
	silent := slices.ContainsFunc(c.Members, func(m api.ClusterMember) bool { return !IsResponding(m) })
	return len(holdersOf(c, "")) == 0 || silent || BackfillRemaining(c, local) > 0
}

// backfillNotes returns a note for each of the given nodes that is backfilling, or has a gap that it cannot fill.
func backfillNotes(c *api.Cluster, nodes []api.ClusterMember) (notes []string) {
	for _, m := range nodes {
		if !HasFreshReport(m) {
			continue
		}
		name := FormatMember(m.ID, m.Addr)
		if remaining := BackfillRemaining(c, m.StoredHistory); remaining > 0 {
			notes = append(notes, fmt.Sprintf("%s is backfilling; blocks remaining: %d", name, remaining))
		} else if len(m.Detached) > 0 && heightAbove(m.Detached) < m.Base {
			gap := block.HeightRange{From: heightAbove(m.Detached), To: m.Base - 1}
			notes = append(notes, fmt.Sprintf("%s cannot serve its older blocks, because it lacks blocks %v", name,
				gap))
		}
	}
	return notes
}

// CheckHistoryRedundant returns an error if member id may hold the last copy of some blocks, judged by its last report
// (see [UniqueHistory]). If node c.Node has received no report since it started, CheckHistoryRedundant assumes that the
// member retains the whole chain.
func CheckHistoryRedundant(c *api.Cluster, id string) error {
	m, found := FindMember(c, id)
	if !found {
		return nil
	}
	if m.ReportAgeMs < 0 {
		if unique := UniqueHistory(c, id, WorstCaseHistory(), c.Height); unique != "" {
			return fmt.Errorf("%s has not reported since %s started, and may be the only member that stores %s: "+
				"start %[1]s first", id, c.Node, unique)
		}
	} else if unique := UniqueHistory(c, id, m.StoredHistory, m.Height); unique != "" {
		return fmt.Errorf("only %s stores %s: keep %[1]s running until another member has a copy", id, unique)
	}
	return nil
}

// WorstCaseHistory returns the most that a node could store and retain. An accepted loss does not limit this, because
// the node may store blocks below the lost range.
func WorstCaseHistory() api.StoredHistory { return api.StoredHistory{Base: 1} }

// UniqueHistory describes the blocks that would be lost with the data directory of the member or replica id, which
// contains local and ends at the given height. It returns "" if the other responding members store everything that
// either they or that node should retain.
//
// The node's own detached ranges count, but another member's detached range does not replace blocks that the node
// serves (PROTOCOL R28).
func UniqueHistory(c *api.Cluster, id string, local api.StoredHistory, height block.Height) string {
	if local.Base == 0 {
		return ""
	}
	// A member that is shutting down may be about to lose its data directory too.
	hs := slices.DeleteFunc(holdersOf(c, id), func(m api.ClusterMember) bool { return m.Stopping })
	from := min(hs.lowestRetainedHeight(), hs.retentionHeightOf(local))
	detached := block.NewHeightSet(local.Detached...).Subtract(hs.storedRanges()...)
	// Another member's detached range is no substitute for blocks that are being served, because it may never link.
	served := hs.servedRanges().Gaps(block.HeightRange{From: local.Base, To: height})
	unique := detached.Union(served...).Subtract(block.HeightRange{To: from - 1})
	if len(unique) == 0 {
		return ""
	}
	return formatBlockRanges(unique)
}
