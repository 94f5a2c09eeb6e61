//go:build faults

package sim

import (
	"slices"
	"strings"
	"testing"
)

// With a rule off, drawn faults must break its invariant, and the checks must name it. These seeds have found it
// before, each in at least a third of its runs: the order of goroutines is not the same each time.
func TestMutationSimulation(t *testing.T) {
	const rounds = 15
	for _, rule := range []struct {
		name, invariant string
		seeds           []uint64
	}{
		{"R5-vote-not-stored", "I2: ", []uint64{2, 3}},
		{"R6-sync", "I5: ", []uint64{60, 45, 67, 48}},
		{"R10-holders", "I7: ", []uint64{1, 2}},
		{"R10-self", "I10: ", []uint64{8, 13, 14}},
		{"R12-early", "I10: ", []uint64{1, 2}},
		{"T-any-copy", "I18: ", []uint64{9, 20, 37}},
	} {
		t.Run(rule.name, func(t *testing.T) {
			for range rounds {
				for _, seed := range rule.seeds {
					if text, failed := (run{seed: seed, rules: rule.name}).output(t.Context()); failed != "" &&
						strings.Contains(text, rule.invariant) {
						t.Logf("found by seed %d", seed)
						return
					}
				}
			}
			t.Errorf("no seed has broken %q", rule.invariant)
		})
	}
}

var oldKeyStories = []struct {
	name, rule, broken string
	tell               func(p *payer, a, b, c *machine)
}{
	{"after a recovery", "K9-others", "K9:", oldKeyAfterRecovery},
	{"after remove and add", "K8-old-grant", "K8:", oldKeyAfterRemove},
}

// With a rule of the admission off, the thief gets in, and the checks must report that.
func TestMutationThief(t *testing.T) {
	for _, rule := range []struct {
		name, broken string
		seed         uint64
	}{
		{"K8-old-grant", "admits the revoked key", 11},
		{"K9-others", "the thief has got the processor key", 3},
	} {
		t.Run(rule.name, func(t *testing.T) {
			text, _ := run{seed: rule.seed, rules: rule.name, thief: true}.output(t.Context())
			if !strings.Contains(text, rule.broken) {
				t.Errorf("want %q, got %s", rule.broken, text)
			}
		})
	}
}

func TestMutationRecovery(t *testing.T) {
	for _, r := range slices.Concat(recoveries, restores, meetings, keyStories, oldKeyStories) {
		t.Run(r.rule, func(t *testing.T) {
			if problems := problemsOf(t, r.tell, r.rule); !strings.Contains(problems, r.broken) {
				t.Errorf("want %q, got %q", r.broken, problems)
			}
		})
	}
}

func TestMutationTimeFaults(t *testing.T) {
	for _, f := range timeFaults {
		if text := violationsOf(t, f.kind, f.rule); !strings.Contains(text, f.broken) {
			t.Errorf("%s: want %q, got %q", f.kind, f.broken, text)
		}
	}
}

// Without the stored results, no node of an application that reads the date starts on the next day.
func TestMutationDated(t *testing.T) {
	text, _ := run{seed: 1, rules: "A1-results", dated: true}.output(t.Context())
	if !strings.Contains(text, "cannot be reproduced") {
		t.Errorf("all nodes start: %s", text)
	}
}
