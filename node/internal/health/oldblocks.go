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

// NewStoredHistory converts a store's inventory. It sets neither the oldest events nor the retention.
func NewStoredHistory(in blockstore.Inventory) api.StoredHistory {
	convert := func(ranges []blockstore.Range) (out []api.HeightRange) {
		for _, r := range ranges {
			out = append(out, api.HeightRange{From: r.First, To: r.Last})
		}
		return out
	}
	return api.StoredHistory{Base: max(in.Base, 1), Detached: convert(in.Detached), EventGaps: convert(in.EventGaps)}
}

// blockFilter selects which of a node's blocks count. Events are backfilled separately, so a block may lack them.
type blockFilter bool

const (
	allBlocks  blockFilter = false
	withEvents blockFilter = true
)

// filter returns the parts of a node's block ranges that count.
func (f blockFilter) filter(node api.StoredHistory, ranges ...api.HeightRange) (out []api.HeightRange) {
	if f == allBlocks {
		return ranges
	}
	for _, r := range ranges {
		out = append(out, uncoveredRanges(r.From, r.To, node.EventGaps)...)
	}
	return out
}

// blockHolders is a set of members from which a node can fetch old blocks.
type blockHolders []api.ClusterMember

// holdersOf returns the responding members of c that store blocks, except for the member named without. Unresponsive
// members do not count, because they may never return.
func holdersOf(c *api.Cluster, without string) blockHolders {
	return slices.DeleteFunc(slices.Clone(c.Members), func(m api.ClusterMember) bool {
		return m.ID == without || !isResponding(m) || m.Empty || m.Base == 0
	})
}

func isResponding(m api.ClusterMember) bool { return m.Alive && HasFreshReport(m) }

// servedRanges returns the ranges of blocks that the holders serve. The highest range is left open, because the reports
// differ in age, and the latest blocks are protected by replication.
func (hs blockHolders) servedRanges(c blockFilter) (ranges []api.HeightRange) {
	var top block.Height
	for _, m := range hs {
		top = max(top, m.Base)
	}
	for _, m := range hs {
		r := api.HeightRange{From: m.Base, To: m.Height}
		if m.Base == top {
			r.To = noHeight
		}
		ranges = append(ranges, c.filter(m.StoredHistory, r)...)
	}
	return ranges
}

// storedRanges returns the ranges that the holders serve, and their detached ranges.
func (hs blockHolders) storedRanges(c blockFilter) []api.HeightRange {
	ranges := hs.servedRanges(c)
	for _, m := range hs {
		ranges = append(ranges, c.filter(m.StoredHistory, m.Detached...)...)
	}
	return ranges
}

// oldestEventHeight returns the height of the oldest events that a holder stores, or noHeight if there are none.
func (hs blockHolders) oldestEventHeight() block.Height {
	oldest := noHeight
	for _, m := range hs {
		oldest = min(oldest, cmp.Or(m.OldestEvents, noHeight))
	}
	return oldest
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

// uncoveredRanges returns the parts of the range [from, to] that lie outside all the given ranges, in ascending order.
func uncoveredRanges(from, to block.Height, ranges []api.HeightRange) (gaps []api.HeightRange) {
	ascending := func(a, b api.HeightRange) int { return cmp.Compare(a.From, b.From) }
	for _, r := range slices.SortedFunc(slices.Values(ranges), ascending) {
		if from < r.From && from <= to {
			gaps = append(gaps, api.HeightRange{From: from, To: min(r.From-1, to)})
		}
		from = max(from, r.To+1)
	}
	if from <= to {
		gaps = append(gaps, api.HeightRange{From: from, To: to})
	}
	return gaps
}

// heightAbove returns the first height above the given ascending ranges, or 0 if there are none.
func heightAbove(ranges []api.HeightRange) block.Height {
	if len(ranges) == 0 {
		return 0
	}
	return ranges[len(ranges)-1].To + 1
}

// formatBlockRanges formats ranges for an operator, for example "blocks 1 to 9, 20 to 29".
func formatBlockRanges(ranges []api.HeightRange) string {
	const maxRanges = 4
	if len(ranges) > maxRanges {
		return fmt.Sprintf("%d ranges of blocks between %d and %d", len(ranges), ranges[0].From, heightAbove(ranges)-1)
	}
	texts := make([]string, len(ranges))
	for i, r := range ranges {
		texts[i] = fmt.Sprintf("%d to %d", r.From, r.To)
	}
	return "blocks " + strings.Join(texts, ", ")
}

// missingRanges returns the history within the retention period that no holder stores, and a description of it.
func (hs blockHolders) missingRanges() (loss api.HistoryLoss, text string) {
	if len(hs) == 0 {
		return loss, ""
	}
	var parts []string
	from := hs.lowestRetainedHeight()
	if gaps := uncoveredRanges(from, noHeight, hs.storedRanges(allBlocks)); len(gaps) > 0 {
		from = heightAbove(gaps)
		loss.BlocksBelow = from
		parts = append(parts, formatBlockRanges(gaps))
	}
	if gaps := uncoveredRanges(from, noHeight, hs.storedRanges(withEvents)); len(gaps) > 0 {
		loss.EventsBelow = heightAbove(gaps)
		parts = append(parts, "the events of "+formatBlockRanges(gaps))
	}
	return loss, strings.Join(parts, ", or ")
}

// detectMissingHistory returns a problem if no responding member stores some history within the retention period,
// unless an operator has accepted exactly that loss.
func detectMissingHistory(c *api.Cluster) (api.Problem, bool) {
	loss, text := holdersOf(c, "").missingRanges()
	if (loss.BlocksBelow == 0 || loss.BlocksBelow == c.AcceptedLoss.BlocksBelow) &&
		(loss.EventsBelow == 0 || loss.EventsBelow == c.AcceptedLoss.EventsBelow) {
		return api.Problem{}, false
	}
	return NewProblem(api.ReasonHistoryMissing, "no responding member stores %s", text), true
}

// PermanentLoss returns the history within the retention period that no member stores. It returns an error if there is
// no such history, or if an unresponsive member may still store it.
func PermanentLoss(c *api.Cluster) (api.HistoryLoss, error) {
	loss, text := holdersOf(c, "").missingRanges()
	if loss == (api.HistoryLoss{}) {
		return loss, errors.New("no history within the retention period is missing")
	}
	if silent := slices.DeleteFunc(slices.Clone(c.Members), isResponding); len(silent) > 0 {
		return api.HistoryLoss{}, fmt.Errorf("an unresponsive member may store %s: first start, replace or remove %s",
			text, formatMembers(silent))
	}
	return loss, nil
}

// BackfillRemaining returns the number of old blocks that a member or replica has yet to fetch from the members of c,
// including blocks of which it lacks only the events. Blocks that the members cannot supply do not count.
func BackfillRemaining(c *api.Cluster, local api.StoredHistory) (blocks block.Height) {
	hs := holdersOf(c, "")
	if len(hs) == 0 || local.Base == 0 {
		return 0
	}
	blockRanges := append([]api.HeightRange{{From: local.Base, To: noHeight}}, local.Detached...)
	eventRanges := withEvents.filter(local, blockRanges...)
	// The backfill follows hash links downwards, so it ends at the first block, or the first events, that nobody has.
	blocksFrom := max(hs.retentionHeightOf(local),
		heightAbove(uncoveredRanges(1, noHeight, append(hs.storedRanges(allBlocks), blockRanges...))))
	eventsFrom := max(blocksFrom, hs.oldestEventHeight(),
		heightAbove(uncoveredRanges(1, noHeight, append(hs.storedRanges(withEvents), eventRanges...))))
	gaps := append(uncoveredRanges(blocksFrom, eventsFrom-1, blockRanges),
		uncoveredRanges(eventsFrom, noHeight, eventRanges)...)
	for _, gap := range gaps {
		blocks += gap.To - gap.From + 1
	}
	return blocks
}

// MayBackfillEvents reports whether a node may still obtain, from the members of c, events that it lacks within its
// retention period. It returns false once all members respond and have nothing left to supply.
func MayBackfillEvents(c *api.Cluster, local api.StoredHistory) bool {
	hs := holdersOf(c, "")
	silent := slices.ContainsFunc(c.Members, func(m api.ClusterMember) bool { return !isResponding(m) })
	// BackfillRemaining ignores the blocks below the oldest events, but a complete history accounts for those too.
	complete := len(uncoveredRanges(1, noHeight, hs.storedRanges(withEvents))) == 0
	return len(hs) == 0 || silent || complete || BackfillRemaining(c, local) > 0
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
		} else if gap := uncoveredRanges(heightAbove(m.Detached), m.Base-1, nil); len(m.Detached) > 0 && len(gap) > 0 {
			notes = append(notes, fmt.Sprintf("%s cannot serve its older blocks, because it lacks %s", name,
				formatBlockRanges(gap)))
		}
	}
	return notes
}

// CheckHistoryRedundant returns an error if member id may hold the last copy of blocks or events, judged by its last
// report (see [UniqueHistory]). If node c.Node has received no report since it started, CheckHistoryRedundant assumes
// that the member retains the whole chain.
func CheckHistoryRedundant(c *api.Cluster, id string) error {
	i := slices.IndexFunc(c.Members, func(m api.ClusterMember) bool { return m.ID == id })
	if i < 0 {
		return nil
	}
	m := c.Members[i]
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
func WorstCaseHistory() api.StoredHistory { return api.StoredHistory{Base: 1, OldestEvents: 1} }

// UniqueHistory describes the blocks or events that would be lost with the data directory of the member or replica id,
// which contains local and ends at the given height. It returns "" if the other responding members store everything
// that either they or that node should retain.
func UniqueHistory(c *api.Cluster, id string, local api.StoredHistory, height block.Height) string {
	if local.Base == 0 {
		return ""
	}
	// A member that is shutting down may be about to lose its data directory too.
	hs := slices.DeleteFunc(holdersOf(c, id), func(m api.ClusterMember) bool { return m.Stopping })
	from := min(hs.lowestRetainedHeight(), hs.retentionHeightOf(local))
	unique := func(c blockFilter, from block.Height) (ranges []api.HeightRange) {
		stored, served := hs.storedRanges(c), hs.servedRanges(c)
		for _, r := range c.filter(local, local.Detached...) {
			ranges = append(ranges, uncoveredRanges(max(from, r.From), r.To, stored)...)
		}
		// Another member's detached range is no substitute for blocks that are being served, because it may never link.
		for _, r := range c.filter(local, api.HeightRange{From: local.Base, To: height}) {
			ranges = append(ranges, uncoveredRanges(max(from, r.From), r.To, served)...)
		}
		return ranges
	}
	if ranges := unique(allBlocks, from); len(ranges) > 0 {
		return formatBlockRanges(ranges)
	}
	// The blocks below the node's oldest events emitted none. It cannot prove that to the others if it lacks the
	// preceding events, as after a restore, so do not wait for them to close that gap.
	if ranges := unique(withEvents, max(from, cmp.Or(local.OldestEvents, noHeight))); len(ranges) > 0 {
		return "the events of " + formatBlockRanges(ranges)
	}
	return ""
}
