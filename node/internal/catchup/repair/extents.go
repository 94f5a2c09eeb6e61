package repair

import (
	"cmp"
	"slices"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/transport/peerapi"
)

// extents describes the blocks that several nodes store. The first element describes this node.
type extents []peerapi.Extent

// lowestServedHeight returns the lowest height from which some node serves each block up to this node's height.
func (e extents) lowestServedHeight() block.Height {
	return lowestContiguousHeight(e.servedRanges(), e[0].Height+1)
}

// lowestReachableHeight returns the lowest height that the nodes can serve once their backfills have finished. A
// detached range below this height can never be linked, because no node has the blocks above it.
func (e extents) lowestReachableHeight() block.Height {
	// During a snapshot install, the store's base rises before the chain's height does.
	return lowestContiguousHeight(append(e.servedRanges(), e.detachedRanges()...), max(e[0].Height+1, e[0].Base))
}

// inLinkableRange reports whether block h is in a detached range that can still be linked.
func (e extents) inLinkableRange(h block.Height) bool {
	return h >= e.lowestReachableHeight() &&
		slices.ContainsFunc(e.detachedRanges(), func(r blockstore.Range) bool { return r.Contains(h) })
}

func (e extents) servedRanges() (ranges []blockstore.Range) {
	for _, node := range e {
		ranges = append(ranges, blockstore.Range{First: node.Base, Last: node.Height})
	}
	return ranges
}

func (e extents) detachedRanges() (ranges []blockstore.Range) {
	for _, node := range e {
		ranges = append(ranges, node.Detached...)
	}
	return ranges
}

// lowestContiguousHeight returns the lowest height from which ranges cover every height below end. It reorders ranges.
func lowestContiguousHeight(ranges []blockstore.Range, end block.Height) block.Height {
	slices.SortFunc(ranges, func(a, b blockstore.Range) int { return cmp.Compare(b.Last, a.Last) })
	from := end
	for _, r := range ranges {
		if r.Last+1 >= from {
			from = min(from, r.First)
		}
	}
	return from
}
