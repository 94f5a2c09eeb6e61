package sim

import (
	"slices"
	"strings"
	"testing"
)

func TestShrink(t *testing.T) {
	var all []int
	for i := range 40 {
		all = append(all, i+1)
	}
	for _, want := range [][]int{{}, {7}, {3, 40}, {1, 2, 17, 33}, all} {
		runs := 0
		got := Shrink(all, func(part []int) bool {
			runs++
			return !slices.ContainsFunc(want, func(id int) bool { return !slices.Contains(part, id) })
		})
		if !slices.Equal(got, want) {
			t.Errorf("%d are left, want %d", got, want)
		}
		if len(want) < 5 && runs > 60 {
			t.Errorf("%d runs for %d", runs, want)
		}
	}
}

// TestRandomPlan checks that a seed always generates the same plan, and that every fault kind occurs in some plan.
func TestRandomPlan(t *testing.T) {
	kinds := map[string]bool{}
	for seed := uint64(1); seed <= 100; seed++ {
		p := RandomPlan(seed, *virtual)
		if p.String() != RandomPlan(seed, *virtual).String() {
			t.Errorf("seed %d has two plans", seed)
		}
		for _, f := range slices.Concat(p.Faults, RandomOperatorPlan(seed).Faults, RandomAppPlan(seed, 0, 0).Faults,
			RandomAttackerPlan(seed).Faults, RandomDatedPlan(seed).Faults, RandomPromisePlan(seed).Faults) {
			kinds[f.Kind] = true
		}
	}
	for _, k := range allKinds() {
		if !kinds[k.name] {
			t.Errorf("no plan has the fault %q", k.name)
		}
	}
}

// TestSameCourse checks that with the patched runtime from node/test/sim/virtual, two runs of a seed produce identical
// traces. It runs only with -patched (make sim).
func TestSameCourse(t *testing.T) {
	if !*patched {
		return
	}
	digest := func(r run) string {
		text, _ := r.output(t.Context())
		_, text, _ = strings.Cut(text, "digest ")
		text, _, _ = strings.Cut(text, ",")
		return text
	}
	for seed := uint64(1); seed <= 3; seed++ {
		first, second := digest(run{seed: seed}), digest(run{seed: seed})
		if first == "" || first != second {
			t.Errorf("seed %d has the digests %q and %q", seed, first, second)
		}
	}
}
