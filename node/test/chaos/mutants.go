package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/baton-ha/baton/node/localnet/checker"
)

// mutant describes a protocol rule to disable in the binary under test, and the invariant violations that a run must
// then report.
type mutant struct {
	rule, text string // rule is the name of a rule or mutant in node/test/mutants/tables
	kinds      []string
	invariants []string // the run must report a violation of at least one
}

func mutants() []mutant {
	return []mutant{
		{"R4-sticky", "followers help to depose a healthy leader", []string{"one-link"}, []string{"R4"}},
		{"all-acks", "a commit needs every voter", []string{"leader-in-minority"}, []string{"I14"}},
		{"R18-quorum", "the leader does not check its quorum", []string{"isolate-leader"}, []string{"R18"}},
		{
			"R5-vote-not-stored", "a node does not store its vote",
			[]string{"kill-all", "kill-majority", "restart-storm"},
			[]string{"I1", "I2"},
		},
		{
			"R12-early", "the leader signs blocks and responds to clients before the commit",
			[]string{"kill-leader", "isolate-leader", "leader-in-minority"},
			[]string{"I10"},
		},
		{
			"R21-cached", "the leader does not compare its lease with the clock",
			[]string{"stop-leader", "stutter"},
			[]string{"I15"},
		},
		{
			"R21-real", "the leader compares its lease with the wall clock only",
			[]string{"clock-jump-stop"},
			[]string{"I15"},
		},
		{
			"T-any-copy", "a leader accepts every copy of a transaction, and a rejection of one copy counts for all",
			[]string{"slow-links"},
			[]string{"I18"},
		},
	}
}

// runMutants runs the test once with each rule disabled, and once with all rules enabled. It passes if every
// mutant violates one of its expected invariants and the unmodified run passes.
func runMutants(ctx context.Context, s *settings) (checker.Result, error) {
	result := checker.Pass
	for i, m := range append(mutants(),
		mutant{text: "all rules are active", kinds: []string{"kill-all", "stop-leader", "transfer", "clock-jump"}}) {
		mine := *s
		mine.nodes = []int{3}
		mine.only = m.kinds
		mine.rule = m.rule
		mine.injected = true
		mine.short = true
		mine.duration = min(s.duration, 40*time.Second)
		mine.overlap = 0
		if slices.Contains(m.invariants, "R4") || slices.Contains(m.invariants, "R18") {
			mine.election = max(s.election, time.Second) // or stalls of a busy machine would excuse the violations
		}
		r, err := testCluster(ctx, &mine, i, 3)
		if ctx.Err() != nil {
			return checker.Fail, errors.Join(err, ctx.Err())
		}
		found := ""
		other := 0
		if r != nil {
			for _, v := range r.Verdicts {
				if v.Result != checker.Fail {
					continue
				}
				other++
				for _, text := range v.Violations {
					name, _, _ := strings.Cut(text, ":")
					if found == "" && slices.Contains(m.invariants, name) {
						found = text
					}
				}
			}
		}
		switch {
		case m.rule == "" && (err != nil || r.Result != checker.Pass):
			result = checker.Fail
			fmt.Printf("FAIL    %s, but the run did not pass (%v)\n", m.text, err)
		case m.rule == "":
			fmt.Printf("ok      %s: the run passed\n", m.text)
		case found == "":
			result = checker.Fail
			fmt.Printf("MISSED  %s: %s: %d checks failed, but none because of %v (%v)\n", m.rule, m.text, other,
				m.invariants, err)
		default:
			fmt.Printf("caught  %s: %s: %s\n", m.rule, m.text, found)
		}
	}
	return result, nil
}
