package block

import (
	"cmp"
	"fmt"
	"slices"
)

// HeightRange is the range of block heights between From and To, inclusive. It is empty if From is greater than To.
type HeightRange struct {
	From Height `json:"from"`
	To   Height `json:"to"`
}

// Contains reports whether h is within the range.
func (r HeightRange) Contains(h Height) bool { return r.From <= h && h <= r.To }

// String formats the range like "1 to 500".
func (r HeightRange) String() string { return fmt.Sprintf("%d to %d", r.From, r.To) }

// HeightSet is a set of heights, stored as ascending ranges that are not empty, and neither overlap nor touch. The zero
// value is the empty set. Methods never modify the set, and accept any ranges as arguments, in any order.
type HeightSet []HeightRange

// NewHeightSet returns the set of all heights in the given ranges.
func NewHeightSet(ranges ...HeightRange) HeightSet { return HeightSet(nil).Union(ranges...) }

// Union returns the heights that are in s or in any of the given ranges.
func (s HeightSet) Union(ranges ...HeightRange) (merged HeightSet) {
	all := slices.Concat(s, ranges)
	slices.SortFunc(all, func(a, b HeightRange) int { return cmp.Compare(a.From, b.From) })
	for _, r := range all {
		switch last := len(merged) - 1; {
		case r.From > r.To:
		case last >= 0 && max(r.From, 1)-1 <= merged[last].To: // To+1 could overflow
			merged[last].To = max(merged[last].To, r.To)
		default:
			merged = append(merged, r)
		}
	}
	return merged
}

// Subtract returns the heights in s that are in none of the given ranges.
func (s HeightSet) Subtract(ranges ...HeightRange) (rest HeightSet) {
	removed := NewHeightSet(ranges...)
	for _, r := range s {
		rest = append(rest, removed.Gaps(r)...)
	}
	return rest
}

// Gaps returns the heights within a range that are missing from s.
func (s HeightSet) Gaps(within HeightRange) (gaps HeightSet) {
	if within.From > within.To {
		return nil
	}
	for _, r := range s {
		if r.To < within.From || r.From > within.To {
			continue
		}
		if r.From > within.From {
			gaps = append(gaps, HeightRange{From: within.From, To: r.From - 1})
		}
		if r.To >= within.To {
			return gaps
		}
		within.From = r.To + 1
	}
	return append(gaps, within)
}

// Contains reports whether h is in the set.
func (s HeightSet) Contains(h Height) bool {
	return slices.ContainsFunc(s, func(r HeightRange) bool { return r.Contains(h) })
}

// RangeAt returns the range of s that contains h, or the zero value if h is not in the set.
func (s HeightSet) RangeAt(h Height) HeightRange {
	for _, r := range s {
		if r.Contains(h) {
			return r
		}
	}
	return HeightRange{}
}
