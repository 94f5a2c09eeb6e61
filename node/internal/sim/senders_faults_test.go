//go:build faults

package sim

import (
	"regexp"
	"testing"
)

// TestSenders_Mutation disables each part of the sender's protocol (T7) in turn, and requires the checks in
// TestSenders to report the violated invariant. Most runs catch the mutation, but the goroutine schedule varies, so
// the test tries several seeds.
func TestSenders_Mutation(t *testing.T) {
	const lastSeed = 20
	for _, rule := range []struct{ name, broken string }{
		{"T7-salt", `I16: the orders .* share one payment`},
		{"T7-no-op", `I18: payment \w+ was rejected, but is in block`},
		{"T7-unanswered", `I18: payment \w+ was rejected, but is in block`},
		{"T7-gone", `I16: payment \w+ was executed, but its order was signed again`},
	} {
		t.Run(rule.name, func(t *testing.T) {
			broken := regexp.MustCompile(rule.broken)
			for seed := uint64(2); seed <= lastSeed; seed += 2 { // even seeds prune receipts
				if problems, _ := runSenders(t, seed, rule.name); broken.MatchString(problems) {
					return
				}
			}
			t.Errorf("no seed has broken %q", rule.broken)
		})
	}
}
