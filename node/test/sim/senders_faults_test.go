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
	for _, rule := range []struct{ name, broken string }{
		{"T7-salt", `I16: the orders .* share one payment`},
		{"T7-no-op", `I18: payment \w+ was rejected, but is in block`},
		{"T7-unanswered", `I18: payment \w+ was rejected, but is in block`},
		{"T7-gone", `I16: payment \w+ was executed, but its order was signed again`},
	} {
		t.Run(rule.name, func(t *testing.T) {
			wantViolation(t, runSenders, 2, rule.name, rule.broken) // even seeds prune receipts
		})
	}
}

// TestSendersThroughRecoveries_Mutation disables each part of the rule for idempotency keys (T8) in turn, and requires
// the services' own checks to notice. The checker's replay of the chain would notice most of them too, which does not
// count.
func TestSendersThroughRecoveries_Mutation(t *testing.T) {
	for _, rule := range []struct{ name, broken string }{
		{"T8-check", `I16: the key of order \d+ was used by \d+ transactions`},
		{"T8-order", `T8: canceled order \d+ is signed again, and gets .*malformed`},
		{"T8-record", `I16: the key of order \d+ was used by \d+ transactions`},
		{"T8-canceled", `I16: order \d+ got an unfounded error: the idempotency key was used for different messages`},
	} {
		t.Run(rule.name, func(t *testing.T) {
			// Multiples of 3 have no rollback, whose import would refuse the blocks before the services see them.
			wantViolation(t, runRecoveries, 3, rule.name, rule.broken)
		})
	}
}

// wantViolation runs a scenario with a rule disabled, until a seed reports a problem that matches pattern. The seeds
// are the multiples of step.
func wantViolation(t *testing.T, scenario senderScenario, step uint64, rule, pattern string) {
	t.Helper()
	const runs = 10
	broken := regexp.MustCompile(pattern)
	for seed := step; seed <= runs*step; seed += step {
		if problems, _ := scenario(t, seed, rule); broken.MatchString(problems) {
			return
		}
	}
	t.Errorf("no seed has broken %q", pattern)
}
