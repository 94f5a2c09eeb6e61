package lookup

import (
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/transport/peerapi"
)

// extents describes the blocks that several nodes store. The first element describes this node.
type extents []peerapi.Extent

// lowestServedHeight returns the lowest height from which some node serves each block up to this node's height.
func (e extents) lowestServedHeight() block.Height {
	return lowestContiguousHeight(e.servedHeights(), e[0].Height+1)
}

// lowestReachableHeight returns the lowest height that the nodes can serve once their backfills have finished. A
// detached range below this height can never be linked, because no node has the blocks above it.
func (e extents) lowestReachableHeight() block.Height {
	// During a snapshot install, the store's base rises before the chain's height does.
	return lowestContiguousHeight(e.servedHeights().Union(e.detachedHeights()...), max(e[0].Height+1, e[0].Base))
}

func (e extents) servedHeights() (set block.HeightSet) {
	for _, node := range e {
		set = set.Union(block.HeightRange{From: node.Base, To: node.Height})
	}
	return set
}

func (e extents) detachedHeights() (set block.HeightSet) {
	for _, node := range e {
		set = set.Union(node.Detached...)
	}
	return set
}

// lowestContiguousHeight returns the lowest height from which set contains every height below end.
func lowestContiguousHeight(set block.HeightSet, end block.Height) block.Height {
	if !set.Contains(end - 1) {
		return end
	}
	return set.RangeAt(end - 1).From
}
