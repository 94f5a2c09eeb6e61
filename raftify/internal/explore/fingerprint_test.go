package explore

import (
	"reflect"
	"testing"

	"github.com/baton-ha/baton/raftify/core"
)

// Two values have different fingerprints if and only if they differ in a part that the fingerprint rules include.
func TestFingerprintSeparatesValues(t *testing.T) {
	type sample struct {
		a, b                  string
		list                  [][]byte
		array                 [2]byte
		set                   map[string]bool
		pointer               *int
		at, recent            core.Instant
		ofLeader, ofCandidate int
		seq                   uint64
	}
	l := newLayout(reflect.TypeFor[sample](), rule{}, map[string]rule{
		"sample.recent":      {maxAge: 10},
		"sample.ofLeader":    {during: leader},
		"sample.ofCandidate": {during: candidate},
		"sample.seq":         {write: true},
	}, nil)
	classes := [][]sample{
		{{}, {list: [][]byte{}}, {recent: core.Instant{Mono: 90}}, {ofCandidate: 1}, {seq: 5}},
		{{a: "x"}},
		{{b: "x"}},
		{{list: [][]byte{{1}, {2}}}},
		{{list: [][]byte{{1, 2}, {}}}},
		{{array: [2]byte{0, 1}}},
		{{set: map[string]bool{}}},
		{{set: map[string]bool{"x": true, "y": false}}, {set: map[string]bool{"y": false, "x": true}}},
		{{set: map[string]bool{"x": false, "y": true}}},
		{{pointer: new(0)}, {pointer: new(0)}},
		{{pointer: new(-1)}},
		{{at: core.Instant{Mono: 1}}},
		{{at: core.Instant{Mono: 2}}},
		{{recent: core.Instant{Mono: 91}}},
		{{ofLeader: 1}},
		{{seq: 6}},
	}
	seen := map[string]bool{}
	for i, class := range classes {
		for _, s := range class {
			f := fingerprinter{now: 100, phase: always | leader, durable: 5}
			f.add(&l, reflect.ValueOf(s))
			seen[string(f.buf)] = true
			if len(seen) != i+1 {
				t.Fatalf("%+v: %d fingerprints for %d classes", s, len(seen), i+1)
			}
		}
	}
}
