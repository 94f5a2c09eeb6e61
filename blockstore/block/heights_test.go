package block

import (
	"encoding/json"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
)

// heightBitmap is a naive set of the heights from base to base+31.
type heightBitmap struct {
	base Height
	bits uint32
}

const bitmapHeights = 32

func newHeightBitmap(base Height, ranges ...HeightRange) heightBitmap {
	m := heightBitmap{base: base}
	for _, r := range ranges {
		for i := range Height(bitmapHeights) {
			if r.From <= base+i && base+i <= r.To {
				m.bits |= 1 << i
			}
		}
	}
	return m
}

func (m heightBitmap) has(h Height) bool { return m.bits>>(h-m.base)&1 == 1 }

// runs returns the runs of consecutive heights, in ascending order.
func (m heightBitmap) runs() (runs HeightSet) {
	for i := range Height(bitmapHeights) {
		switch h := m.base + i; {
		case !m.has(h):
		case i > 0 && m.has(h-1):
			runs[len(runs)-1].To = h
		default:
			runs = append(runs, HeightRange{From: h, To: h})
		}
	}
	return runs
}

// Ranges come from peers and from file names, so they may be empty, or touch the lowest or the highest height.
func TestHeightSetMatchesBitmap(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	for _, base := range []Height{0, math.MaxUint64 - bitmapHeights + 1} {
		generate := func(n int) (ranges []HeightRange) {
			for range n {
				from := rng.IntN(bitmapHeights)
				to := min(max(from-2+rng.IntN(12), 0), bitmapHeights-1)
				ranges = append(ranges, HeightRange{From: base + Height(from), To: base + Height(to)})
			}
			return ranges
		}
		for range 5000 {
			a, b, within := generate(rng.IntN(6)), generate(rng.IntN(4)), generate(1)[0]
			set, inA, inB := NewHeightSet(a...), newHeightBitmap(base, a...), newHeightBitmap(base, b...)
			check := func(name string, got HeightSet, bits uint32) {
				if want := (heightBitmap{base, bits}).runs(); !slices.Equal(got, want) {
					t.Fatalf("%s: got %v, want %v; a = %v, b = %v, within = %v", name, got, want, a, b, within)
				}
			}
			check("Union", set.Union(b...), inA.bits|inB.bits)
			check("Subtract", set.Subtract(b...), inA.bits&^inB.bits)
			check("Gaps", set.Gaps(within), newHeightBitmap(base, within).bits&^inA.bits)
			check("NewHeightSet", set, inA.bits) // last, to show that the methods have not modified the set

			h, want := within.From, HeightRange{}
			for _, run := range inA.runs() {
				if newHeightBitmap(base, run).has(h) {
					want = run
				}
			}
			if set.Contains(h) != inA.has(h) || set.RangeAt(h) != want {
				t.Fatalf("height %d in %v: Contains = %t, RangeAt = %v", h, set, set.Contains(h), set.RangeAt(h))
			}
		}
	}
}

func TestHeightRangeJSON(t *testing.T) {
	const want = `[{"from":1,"to":9}]`
	if got, err := json.Marshal(NewHeightSet(HeightRange{From: 1, To: 9})); err != nil || string(got) != want {
		t.Errorf("got %s, %v; want %s", got, err, want)
	}
}
