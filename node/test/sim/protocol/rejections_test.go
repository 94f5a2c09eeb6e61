package protocol

import "testing"

// TestRejections runs the cluster under all faults with transactions that leaders reject. A rejected transaction must
// not appear in a later block unless its client submitted it again.
func TestRejections(t *testing.T) {
	first := uint64(1)
	last := uint64(60)
	if testing.Short() || raceEnabled {
		last = 3
	}
	if *flagSeeds != "" {
		first, last = seedRange(t)
	}
	reached := map[string]int{}
	for seed := first; seed <= last; seed++ {
		r := Run(seed, Options{Rejections: true})
		if r.Violation != "" {
			t.Errorf("seed %d: %s", seed, r.Violation)
		}
		for name, n := range r.Branches {
			reached[name] += n
		}
	}
	for _, name := range []string{
		"executed", "rejected", "submitted again after a rejection", "submitted again after a restart",
		"submitted again without an answer", "forwarded transactions for another term",
		"forwarded transactions of an abandoned message",
	} {
		t.Logf("%s: %d", name, reached[name])
		if reached[name] == 0 && last-first >= 50 {
			t.Errorf("never reached: %s", name)
		}
	}
}
