package protocol

import (
	"flag"
	"testing"

	"github.com/baton-ha/baton/raftify/raftifytest/long"
)

var flagLong = flag.Duration("long", 0, "continue the soak run in testdata/long.json for this long")

var longRuns = long.Suite{
	File: "testdata/long.json", About: "both layers: protocol.Run", Target: 50_000, Workers: 1, Rare: rare,
	Enough: 2000,
	Run: func(seed uint64) long.Outcome {
		x := Run(seed, Options{})
		return long.Outcome{
			Steps: uint64(x.Events), Simulated: x.VirtualTime, Branches: x.Branches,
			Violation: x.Violation,
		}
	},
}

// TestLong runs only with -long (make sim-long).
func TestLong(t *testing.T) { longRuns.Continue(t, *flagLong) }

func TestLongRecord(t *testing.T) { longRuns.Check(t) }
