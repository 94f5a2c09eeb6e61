package main

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/driver"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

const (
	// timeoutRoundTrips is the minimum election timeout, expressed in network round trips. The target is ten, but nine
	// leaves some tolerance, so that a 31 ms round trip does not require a longer timeout than a 30 ms round trip.
	timeoutRoundTrips = 9
	// measureInterval is the interval between round-trip measurements to each machine.
	measureInterval = time.Minute
	// measureRetryDelay is the delay before we repeat a measurement that failed, or that was too slow and needs more
	// samples to confirm it.
	measureRetryDelay = 2 * time.Second
	// maxRTTSamples is the number of recent round-trip samples that are kept for each machine.
	maxRTTSamples = 5
)

// timeoutForRTT returns the recommended election.timeout for the given round-trip time between the machines. It is a
// multiple of the default, so that machines with slightly different measurements usually recommend the same value.
func timeoutForRTT(roundTrip time.Duration) time.Duration {
	step := defaultElection().Timeout.Std()
	return step * max(1, (timeoutRoundTrips*roundTrip+step-1)/step)
}

// isTimeoutTooShort reports whether an election timeout is too short for the given round-trip time.
func isTimeoutTooShort(timeout, roundTrip time.Duration) bool {
	return timeout < timeoutRoundTrips*roundTrip
}

// peerRTTs stores recent round-trip times to the other machines. The minimum of the samples serves as the estimate,
// because transient load can only make a round trip longer.
type peerRTTs struct {
	mu         sync.Mutex
	roundTrips map[core.NodeID][]time.Duration
}

// get returns the estimated round-trip time to a machine, or 0 if it has not been measured yet.
func (d *peerRTTs) get(id core.NodeID) time.Duration {
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(d.roundTrips[id]) == 0 {
		return 0
	}
	return slices.Min(d.roundTrips[id])
}

// add records a round-trip sample, and reports whether the machine now has a full set of maxRTTSamples samples.
func (d *peerRTTs) add(id core.NodeID, roundTrip time.Duration) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.roundTrips == nil {
		d.roundTrips = map[core.NodeID][]time.Duration{}
	}
	all := append(d.roundTrips[id], roundTrip)
	d.roundTrips[id] = all[max(0, len(all)-maxRTTSamples):]
	return len(all) >= maxRTTSamples
}

// measure probes the other machines until ctx is canceled, and logs an error if a round trip is too long for the
// configured election timeout. It must work without a leader, because machines that are too far apart cannot elect one.
func (d *peerRTTs) measure(ctx context.Context, node *driver.Node, timeout time.Duration, log zerolog.Logger) {
	measured, logged := map[core.NodeID]time.Time{}, map[core.NodeID]bool{}
	for ctx.Err() == nil {
		for _, m := range node.Members() {
			if m.Self || time.Since(measured[m.ID]) < measureInterval {
				continue
			}
			p := node.Probe(ctx, m.ID)
			if p.Err != nil {
				continue
			}
			sure := d.add(m.ID, p.RTT)
			roundTrip := d.get(m.ID)
			tooShort := isTimeoutTooShort(timeout, roundTrip)
			if tooShort && !sure {
				continue
			}
			if tooShort && !logged[m.ID] {
				log.Error().Str("machine", string(m.ID)).Stringer("round_trip", roundTrip).
					Stringer("needed", timeoutForRTT(roundTrip)).
					Msg("election.timeout is too short for the round-trip time to this machine; raise the setting " +
						"on all machines")
			}
			logged[m.ID] = tooShort
			measured[m.ID] = time.Now()
		}
		wait.Sleep(ctx, measureRetryDelay)
	}
}
