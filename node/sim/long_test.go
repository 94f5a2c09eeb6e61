package sim

import (
	"cmp"
	"flag"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/baton-ha/baton/raftify/raftifytest/long"
)

var flagLong = flag.Duration("long", 0, "continue the soak run in testdata/long.json for this long")

func longRuns(t *testing.T, operator bool) *long.Suite {
	t.Helper()
	rare := []string{"leaders", "installs", "restores", "deposits", "withdrawals"}
	for _, k := range slices.Concat(faultKinds, bridgeKinds) {
		rare = append(rare, k.name)
	}
	file := "testdata/long.json"
	about := "whole nodes: sim.Run"
	target := uint64(1500)
	if operator {
		target = 500
		file = "testdata/operator.json"
		about = "whole nodes with operator actions: sim.DrawOperatorPlan"
		rare = append([]string{"recoveries", "restores"}, operatorKinds...)
		for _, k := range slices.Concat(recoveryKinds, keyKinds) {
			rare = append(rare, k.name)
		}
	}
	return &long.Suite{
		File: file, About: about, Target: target, Workers: runtime.GOMAXPROCS(0),
		Rare: rare, Enough: 100,
		Run: func(seed uint64) long.Outcome {
			text, failed := run{seed: seed, operator: operator}.output(t.Context())
			o := outcome(text)
			if failed != "" {
				_, o.Violation, _ = strings.Cut(text, "\n  FAIL ")
				o.Violation, _, _ = strings.Cut(o.Violation, "\n")
				o.Violation = cmp.Or(o.Violation, failed) // the run ended without printing a report
				t.Logf("%s\nrepeat it: %v", text, run{seed: seed, operator: operator})
			}
			return o
		},
	}
}

// TestLong runs only with -long (make sim-long).
func TestLong(t *testing.T) { longRuns(t, *operator).Continue(t, *flagLong) }

func TestLongRecord(t *testing.T) {
	longRuns(t, false).Check(t)
	longRuns(t, true).Check(t)
}

// outcome parses the report that runSeed prints. It extracts the height, the virtual time, and all name=count pairs,
// such as the number of faults of each kind.
func outcome(text string) long.Outcome {
	o := long.Outcome{Branches: map[string]int{}}
	words := strings.Fields(text)
	for i, w := range words {
		if w == "height" {
			o.Steps, _ = strconv.ParseUint(strings.TrimSuffix(words[i+1], ","), 10, 64)
		}
		if w == "in" && i > 0 && o.Simulated == 0 {
			o.Simulated, _ = time.ParseDuration(words[i-1])
		}
		if kind, count, ok := strings.Cut(w, "="); ok {
			if n, err := strconv.Atoi(count); err == nil && n > 0 {
				o.Branches[kind] += n
			}
		}
	}
	return o
}
