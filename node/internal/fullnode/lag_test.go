package fullnode

import (
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
)

func TestLagTracker(t *testing.T) {
	var lag lagTracker
	start := time.Now()
	for _, step := range []struct {
		what             string
		at               time.Duration
		leader, required block.Height
	}{
		{"a node that has just started must reach the leader", 0, 100, 100},
		{"thousands of recent blocks are excused", maxReadyLag / 2, 9000, 100},
		{"but only for a while", maxReadyLag + time.Millisecond, 9001, 9000},
		{"a single old block is not excused", time.Minute, 9001, 9001},
		{"a restore may lower the leader's height", time.Minute + time.Second, 50, 50},
	} {
		if got := lag.observe(start.Add(step.at), step.leader); got != step.required {
			t.Errorf("%s: the required height is %d, want %d", step.what, got, step.required)
		}
	}
}
