package blockstore

import (
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"slices"
	"sort"

	"github.com/cockroachdb/pebble/v2"
)

// A table is worth rewriting once at least 1/minPrunedShare of its state nodes are pruned.
const minPrunedShare = 4

// nodeSpan is a number of state nodes, or of their deletions, whose ids are between first and last inclusive.
type nodeSpan struct{ first, last, count uint64 }

// nodeTable describes a table file that contains state nodes.
type nodeTable struct {
	nodeSpan
	bytes  uint64
	pruned float64 // estimated share of the nodes that are pruned, from 0 to 1
}

// ReclaimState returns the space of pruned state nodes to the file system. Pebble does that only in response to later
// writes, which may never come after a purge, and cannot come on a full disk.
//
// Pruned nodes are scattered among the others, so their tables must be compacted. Under a steady load, Pebble would
// soon do that by itself with fewer writes. ReclaimState therefore does nothing until pruned nodes take up half a
// memtable and, unless the disk is full, more space than the remaining nodes. It decides that from metadata in memory.
//
// ReclaimState blocks until it is done or ctx is canceled, but does not delay checkpoints or other writes. If the disk
// lacks room for a compaction, it returns [ErrNoRoom], and a later call continues the work.
func (s *Store) ReclaimState(ctx context.Context, diskFull bool) error {
	tables, err := s.nodeTables()
	if err != nil {
		return fmt.Errorf("reclaim the space of pruned states: %w", err)
	}
	var all, pruned uint64
	for _, t := range tables {
		all += t.bytes
	}
	tables = slices.DeleteFunc(tables, func(t nodeTable) bool { return t.pruned*minPrunedShare < 1 })
	for _, t := range tables {
		pruned += uint64(t.pruned * float64(t.bytes))
	}
	if pruned < s.opts.memTableBytes/2 || !diskFull && pruned < all/2 {
		return nil
	}
	// Start with the tables that need the least room and free the most.
	slices.SortStableFunc(tables, func(a, b nodeTable) int { return cmp.Compare(b.pruned, a.pruned) })
	for _, t := range tables {
		if err := s.compactNodes(ctx, t.nodeSpan); err != nil {
			return fmt.Errorf("reclaim the space of pruned states: %w", err)
		}
	}
	return nil
}

// compactNodes moves the deletions in a span of ids down to the nodes that they delete.
func (s *Store) compactNodes(ctx context.Context, span nodeSpan) error {
	// Compact may flush the memtable first. Unlike the compaction itself, a flush cannot be aborted.
	if err := cmp.Or(ctx.Err(), s.CheckRoom(0)); err != nil {
		return err
	}
	return s.runUnlessFailed(func() error {
		return s.db.Compact(ctx, seqKey(spaceNode, span.first), seqKey(spaceNode, span.last+1), false)
	})
}

// nodeTables lists the tables that contain state nodes, and estimates how many of their nodes are pruned.
func (s *Store) nodeTables() ([]nodeTable, error) {
	levels, err := s.db.SSTables(pebble.WithKeyRangeFilter([]byte{spaceNode}, []byte{spaceNode + 1}))
	if err != nil {
		return nil, err
	}
	var runs [][]nodeTable
	deletions := s.background.unflushedDeletions()
	for level, infos := range levels {
		for i, info := range infos {
			if i == 0 || level == 0 { // only the tables of level 0 can overlap each other
				runs = append(runs, nil)
			}
			first, last := nodeIDNear(info.Smallest.UserKey), nodeIDNear(info.Largest.UserKey)
			stats := info.TableStats // zero until Pebble has loaded them in the background
			if nodes := stats.NumEntries - stats.NumDeletions; nodes > 0 {
				run := &runs[len(runs)-1]
				*run = append(*run, nodeTable{nodeSpan: nodeSpan{first, last, nodes}, bytes: info.Size})
			}
			// A deletion stays in the last level only while a snapshot needs the node. Pebble drops both afterwards.
			if stats.NumDeletions > 0 && level < len(levels)-1 {
				deletions = append(deletions, nodeSpan{first, last, stats.NumDeletions})
			}
		}
	}
	estimatePruned(runs, deletions)
	return slices.Concat(runs...), nil
}

// estimatePruned sets the pruned share of each table, on the assumption that a span of deletions is spread evenly over
// the tables that it overlaps. The tables in each run must be disjoint and in ascending order.
func estimatePruned(runs [][]nodeTable, deletions []nodeSpan) {
	for _, d := range deletions {
		var nodes uint64
		for _, run := range runs {
			for _, t := range overlapping(run, d) {
				nodes += t.count
			}
		}
		for _, run := range runs {
			tables := overlapping(run, d)
			for i, t := range tables {
				tables[i].pruned = min(1, t.pruned+float64(d.count)/float64(nodes))
			}
		}
	}
}

// overlapping returns the part of a run that overlaps span. It searches, because a terabyte of state has over 100,000
// tables, and thousands of spans of deletions.
func overlapping(run []nodeTable, span nodeSpan) []nodeTable {
	run = run[sort.Search(len(run), func(i int) bool { return run[i].last >= span.first }):]
	return run[:sort.Search(len(run), func(i int) bool { return run[i].first > span.last })]
}

// nodeIDNear returns the id in a state node's key. For any other key, such as the end of a range deletion, it returns
// the closest id, which is always below the maximum of a uint64.
func nodeIDNear(key []byte) uint64 {
	switch {
	case len(key) == 9 && key[0] == spaceNode:
		return binary.BigEndian.Uint64(key[1:])
	case len(key) > 0 && key[0] > spaceNode:
		return 1 << 63
	}
	return 0
}
