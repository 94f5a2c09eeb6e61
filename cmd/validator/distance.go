package main

import (
	"context"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/driver"
	"github.com/baton-ha/baton/raftify/wait"
)

const (
	// timeoutRoundTrips is the number of round trips that an election timeout should last. The aim is ten. Nine
	// leaves a margin, so that a round trip of 31 ms needs the same performance level as one of 30 ms.
	timeoutRoundTrips = 9
	// measureEvery is the time between two measurements of a machine.
	measureEvery = time.Minute
	// measureAgain is the delay after a failed measurement, and after a slow one that is not confirmed yet.
	measureAgain = 2 * time.Second
	// keptRoundTrips is the number of measurements that are kept for each machine.
	keptRoundTrips = 5
)

// performanceFor returns the lowest raftify.performance for a round trip between the machines.
func performanceFor(roundTrip time.Duration) int {
	return max(1, int(math.Ceil(timeoutRoundTrips*float64(roundTrip)/float64(driver.TimingOf(1).MinElection))))
}

// distances has the newest round trips to each machine that has answered. The shortest one counts, because a busy
// moment makes a round trip only longer.
type distances struct {
	mu         sync.Mutex
	roundTrips map[core.NodeID][]time.Duration
}

// to returns the round trip to a machine, or 0.
func (d *distances) to(id core.NodeID) time.Duration {
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(d.roundTrips[id]) == 0 {
		return 0
	}
	return slices.Min(d.roundTrips[id])
}

// add records a round trip, and reports whether there are keptRoundTrips of them.
func (d *distances) add(id core.NodeID, roundTrip time.Duration) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.roundTrips == nil {
		d.roundTrips = map[core.NodeID][]time.Duration{}
	}
	all := append(d.roundTrips[id], roundTrip)
	d.roundTrips[id] = all[max(0, len(all)-keptRoundTrips):]
	return len(all) >= keptRoundTrips
}

// measure measures the round trips until ctx ends. It needs no leader: machines that are too far apart elect none.
func (d *distances) measure(ctx context.Context, node *driver.Node, performance int, log zerolog.Logger) {
	measured, logged := map[core.NodeID]time.Time{}, map[core.NodeID]bool{}
	for ctx.Err() == nil {
		for _, m := range node.Members() {
			if m.Self || time.Since(measured[m.ID]) < measureEvery {
				continue
			}
			p := node.Probe(ctx, m.ID)
			if p.Err != nil {
				continue
			}
			sure := d.add(m.ID, p.RTT)
			needed := performanceFor(d.to(m.ID))
			if needed > performance && !sure {
				continue
			}
			if needed > performance && !logged[m.ID] {
				log.Error().Str("machine", string(m.ID)).Stringer("round_trip", d.to(m.ID)).Int("needed", needed).
					Msg("raftify.performance is too low for this distance: raise it on all machines")
			}
			logged[m.ID] = needed > performance
			measured[m.ID] = time.Now()
		}
		wait.Sleep(ctx, measureAgain)
	}
}
