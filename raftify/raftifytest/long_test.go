package raftifytest_test

import (
	"flag"
	"testing"

	"github.com/baton-ha/baton/raftify/raftifytest"
	"github.com/baton-ha/baton/raftify/raftifytest/long"
)

var flagLong = flag.Duration("long", 0, "continue the soak run in testdata/long.json for this long")

var longRuns = long.Suite{
	File: "testdata/long.json", About: "elections: raftifytest.RunSeed", Target: 150_000, Workers: 1,
	Rare: raftifytest.Branches(), Enough: 1000,
	Run: func(seed uint64) long.Outcome {
		c, err := runSeed(seed, nil)
		if c == nil {
			return long.Outcome{Violation: err.Error()}
		}
		o := long.Outcome{Steps: c.Steps, Simulated: c.Now(), Branches: c.Count}
		if err != nil {
			o.Violation = err.Error()
		}
		return o
	},
}

// TestLong runs only with -long (make sim-long).
func TestLong(t *testing.T) { longRuns.Continue(t, *flagLong) }

func TestLongRecord(t *testing.T) { longRuns.Check(t) }
