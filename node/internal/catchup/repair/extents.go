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

// servedFrom returns the lowest height from which some node serves each block up to this node's height.
func (e extents) servedFrom() block.Height { return contiguousFrom(e.served(), e[0].Height+1) }

// reachableFrom returns the lowest height that the nodes can serve once their backfills have finished. A detached range
// below this height can never be linked, because no node has the blocks above it.
func (e extents) reachableFrom() block.Height {
	// During a snapshot install, the store's base rises before the chain's height does.
	return contiguousFrom(append(e.served(), e.detached()...), max(e[0].Height+1, e[0].Base))
}

// awaitsLink reports whether block h is in a detached range that can still be linked.
func (e extents) awaitsLink(h block.Height) bool {
	return h >= e.reachableFrom() &&
		slices.ContainsFunc(e.detached(), func(r blockstore.Range) bool { return r.Contains(h) })
}

func (e extents) served() (ranges []blockstore.Range) {
	for _, node := range e {
		ranges = append(ranges, blockstore.Range{First: node.Base, Last: node.Height})
	}
	return ranges
}

func (e extents) detached() (ranges []blockstore.Range) {
	for _, node := range e {
		ranges = append(ranges, node.Detached...)
	}
	return ranges
}

// contiguousFrom returns the lowest height from which ranges cover every height below end. It reorders ranges.
func contiguousFrom(ranges []blockstore.Range, end block.Height) block.Height {
	slices.SortFunc(ranges, func(a, b blockstore.Range) int { return cmp.Compare(b.Last, a.Last) })
	from := end
	for _, r := range ranges {
		if r.Last+1 >= from {
			from = min(from, r.First)
		}
	}
	return from
}
