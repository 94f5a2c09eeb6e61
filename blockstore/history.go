package blockstore

import (
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/baton-ha/baton/blockstore/block"
)

// Range is a range of block heights that includes both First and Last.
type Range struct{ First, Last block.Height }

// Contains reports whether h is within the range.
func (r Range) Contains(h block.Height) bool { return r.First <= h && h <= r.Last }

// String formats the range like "1 to 500".
func (r Range) String() string { return fmt.Sprintf("%d to %d", r.First, r.Last) }

// history describes which blocks and events above genesis are stored. After two snapshot installs it may look like
// this:
//
//	genesis | pruned | detached | gap | detached | gap | base ... tip
//
// Only the blocks from the base upward are known to be ancestors of the tip. A detached range could belong to a fork
// that a disaster recovery abandoned, so the store hides it until the gap above it is filled and the hashes link.
//
// Published summaries share the slices, so methods must not modify them in place.
type history struct {
	base     block.Height    // see Store.Base
	detached []detachedRange // in ascending order
	// eventGaps lists the heights whose events are unknown, in ascending order. Events are backfilled separately from
	// blocks, and a block without events has no record, so the gaps cannot be derived from what is stored.
	eventGaps []Range
}

// detachedRange is a range of signed blocks that was the end of the chain before a snapshot install.
type detachedRange struct {
	Range
	lastHash block.Hash
}

// DetachedRanges returns the ranges of signed blocks below [Store.Base] that snapshot installs have kept, in ascending
// order. Reads treat these blocks, their receipts and their events as pruned, until [Store.PrependBlocks] has filled
// the gap above a range.
func (s *Store) DetachedRanges() []Range { return s.summary.Load().history.detachedRanges() }

func (hi *history) detachedRanges() (ranges []Range) {
	for _, d := range hi.detached {
		ranges = append(ranges, d.Range)
	}
	return ranges
}

// isBelowBase reports whether block h is below the base. Genesis is always visible.
func (hi *history) isBelowBase(h block.Height) bool { return h > 0 && h < hi.base }

// gapStart returns the first height of the gap that ends just below the base.
func (hi *history) gapStart() block.Height {
	if n := len(hi.detached); n > 0 {
		return hi.detached[n-1].Last + 1
	}
	return 1
}

// moveBase makes b the block at the base. If b is the child of the highest detached block, that range becomes part of
// the chain again, and the base moves to its start.
func (hi *history) moveBase(b *block.Block) {
	hi.base = b.Header.Height
	if top := len(hi.detached) - 1; top >= 0 && hi.detached[top].lastHash == b.Header.Parent {
		hi.base = hi.detached[top].First
		hi.detached = hi.detached[:top]
	}
}

// dropBelow records that the blocks below h have been pruned.
func (hi *history) dropBelow(h block.Height) {
	hi.base = max(hi.base, h)
	hi.detached = slices.DeleteFunc(slices.Clone(hi.detached), func(d detachedRange) bool { return d.Last < h })
	if len(hi.detached) > 0 {
		hi.detached[0].First = max(hi.detached[0].First, h)
	}
	hi.addEventGap(Range{1, h - 1}) // a longer retention period may bring these blocks back
}

// addEventGap adds a gap, and merges it with the gaps that it overlaps or touches.
func (hi *history) addEventGap(gap Range) {
	var below, above []Range
	for _, g := range hi.eventGaps {
		switch {
		case g.Last+1 < gap.First:
			below = append(below, g)
		case g.First > gap.Last+1:
			above = append(above, g)
		default:
			gap = Range{min(gap.First, g.First), max(gap.Last, g.Last)}
		}
	}
	hi.eventGaps = slices.Concat(below, []Range{gap}, above)
}

// closeEventGaps records that the events of all blocks from height h upward are known.
func (hi *history) closeEventGaps(h block.Height) {
	hi.eventGaps = slices.DeleteFunc(slices.Clone(hi.eventGaps), func(g Range) bool { return g.First >= h })
	if top := len(hi.eventGaps) - 1; top >= 0 {
		hi.eventGaps[top].Last = min(hi.eventGaps[top].Last, h-1)
	}
}

// lastEventGap returns the highest gap in the events, or the zero Range if there is none.
func (hi *history) lastEventGap() Range {
	if n := len(hi.eventGaps); n > 0 {
		return hi.eventGaps[n-1]
	}
	return Range{}
}

func (g *group) setHistory(hi history) {
	invariant(hi.base <= g.next.checkpoint.Height && hi.base <= g.next.commit.Height,
		"base %d above the checkpoint at %d or the commit at %d", hi.base, g.next.checkpoint.Height,
		g.next.commit.Height)
	invariant(hi.valid(), "ranges are out of order in %+v", hi)
	g.next.history = hi
	g.set([]byte(metaBase), hi.encode())
}

// valid reports whether each list contains disjoint ranges in ascending order, with all detached blocks below the base.
func (hi *history) valid() bool {
	for _, ranges := range [][]Range{hi.detachedRanges(), hi.eventGaps} {
		var last block.Height
		for _, r := range ranges {
			if r.First <= last || r.Last < r.First {
				return false
			}
			last = r.Last
		}
	}
	return hi.gapStart()-1 < max(hi.base, 1)
}

// Sizes within an encoded history. See doc.go for the layout.
const (
	historyHeaderBytes = 8 + 4
	rangeBytes         = 8 + 8
	detachedBytes      = rangeBytes + block.HashBytes
)

func (hi *history) encode() []byte {
	b := binary.BigEndian.AppendUint32(encodeUint64(uint64(hi.base)), uint32(len(hi.detached)))
	for _, d := range hi.detached {
		b = append(d.append(b), d.lastHash[:]...)
	}
	for _, gap := range hi.eventGaps {
		b = gap.append(b)
	}
	return b
}

func decodeHistory(b []byte) (history, error) {
	if len(b) < historyHeaderBytes {
		return history{}, errMalformedRecord
	}
	hi := history{base: block.Height(binary.BigEndian.Uint64(b))}
	size := uint64(binary.BigEndian.Uint32(b[8:])) * detachedBytes
	b = b[historyHeaderBytes:]
	if size > uint64(len(b)) || len(b[size:])%rangeBytes != 0 {
		return history{}, errMalformedRecord
	}
	for d := range slices.Chunk(b[:size], detachedBytes) {
		hi.detached = append(hi.detached, detachedRange{decodeRange(d), block.Hash(d[rangeBytes:])})
	}
	for gap := range slices.Chunk(b[size:], rangeBytes) {
		hi.eventGaps = append(hi.eventGaps, decodeRange(gap))
	}
	if !hi.valid() {
		return history{}, errMalformedRecord
	}
	return hi, nil
}

func (r Range) append(b []byte) []byte {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(b, uint64(r.First)), uint64(r.Last))
}

func decodeRange(b []byte) Range {
	return Range{block.Height(binary.BigEndian.Uint64(b)), block.Height(binary.BigEndian.Uint64(b[8:]))}
}
