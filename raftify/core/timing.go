package core

import (
	"errors"
	"fmt"
	"math"
	"time"
)

// Timing has the durations of the election. All nodes of a cluster should use the same. If they differ, a lease
// follows the shortest timings among the voters that it rests on (R21).
type Timing struct {
	Heartbeat   time.Duration // between two heartbeats of a leader
	MinElection time.Duration // minET: the shortest election timeout, and how long a voter is sticky
	// Lease is the upper bound of a leader's lease; LeaseDuration subtracts the margin for clocks. A voter stays sticky
	// this long after a heartbeat, even if the leader's host refuses connections (R21, R23). It is at most MinElection.
	// A shorter Lease means that a leader whose process has exited is replaced sooner, and that a leader with late
	// heartbeats loses its lease sooner. 0: there are no leases, so linearizable reads need a heartbeat round.
	Lease time.Duration
	// Drift is how much faster or slower than true time any clock of the cluster may run (0.01 = 1 %).
	Drift float64
	// Epsilon is subtracted from each lease because clocks have a limited resolution.
	Epsilon time.Duration
	// MaxBackoff is the largest value of the limits that double with each failure.
	MaxBackoff time.Duration
}

// DefaultTiming returns the timings of a performance level, 1 being the fastest, for simulated machines that always
// run their processes in time. For real machines see driver.TimingOf.
func DefaultTiming(performance int) Timing {
	p := time.Duration(max(performance, 1))
	return Timing{
		Heartbeat:   40 * time.Millisecond * p,
		MinElection: 200 * time.Millisecond * p,
		Lease:       200 * time.Millisecond * p,
		Drift:       0.01,
		Epsilon:     time.Millisecond,
		MaxBackoff:  30 * time.Second,
	}
}

// LeaseDuration returns how long a leader's lease lasts after a heartbeat, or 0 without leases. It is a little shorter
// than Lease, because the lease must end before any voter stops being sticky, even if the leader's clock is slow and
// the voter's clock is fast (D in R21).
func (t Timing) LeaseDuration() time.Duration { return t.minElapsed(t.Lease) }

// QuorumTimeout returns how long a leader goes on without answers of a majority. It is a little shorter than
// MinElection, so that the leader steps down before its voters time out (R18).
func (t Timing) QuorumTimeout() time.Duration { return t.minElapsed(t.MinElection) }

// minElapsed returns the time that the slowest clock of the cluster shows when d has passed on the fastest, less
// Epsilon.
func (t Timing) minElapsed(d time.Duration) time.Duration {
	return max(time.Duration(float64(d)*(1-t.Drift)/(1+t.Drift))-t.Epsilon, 0)
}

// Validate reports all problems of the timings.
func (t Timing) Validate() error {
	var errs []error
	if t.Heartbeat <= 0 {
		errs = append(errs, fmt.Errorf("heartbeat is %v: must be positive", t.Heartbeat))
	}
	if t.Epsilon < 0 {
		errs = append(errs, fmt.Errorf("epsilon is %v: must not be negative", t.Epsilon))
	}
	if t.Drift < 0 || t.Drift > 0.5 || math.IsNaN(t.Drift) {
		errs = append(errs, fmt.Errorf("drift is %v: must be within [0, 0.5]", t.Drift))
	}
	if d := t.QuorumTimeout(); d < 2*t.Heartbeat {
		errs = append(errs, fmt.Errorf("election timeout is %v: must be at least two heartbeats of %v plus clock drift",
			t.MinElection, t.Heartbeat))
	}
	if t.Lease < 0 || t.Lease > t.MinElection {
		errs = append(errs, fmt.Errorf("lease is %v: must be between 0 and the election timeout of %v", t.Lease,
			t.MinElection))
	}
	if d := t.LeaseDuration(); t.Lease > 0 && d < 2*t.Heartbeat {
		errs = append(errs,
			fmt.Errorf("lease is %v: must be at least two heartbeats of %v plus clock drift, or 0 to disable leases",
				t.Lease,
				t.Heartbeat))
	}
	if t.MaxBackoff < t.MinElection {
		errs = append(errs, fmt.Errorf("max backoff is %v: must be at least the election timeout %v", t.MaxBackoff,
			t.MinElection))
	}
	return errors.Join(errs...)
}

// NextTick returns how long the driver may sleep before the next Tick, if no input arrives. It returns 0 if something
// is due, and at most one heartbeat. The result may be shorter than necessary.
//
// NextTick computes the time only for the two states in which a healthy node spends its life: a leader, and a follower
// with a leader. The other states have more timers, and get a quarter of a heartbeat.
func (c *Core) NextTick(now Instant) time.Duration {
	least := c.timing.Heartbeat / 4
	var left time.Duration
	switch {
	case !c.hasConfig() || c.startupCheck.on:
		return least
	case c.isActiveLeader() && c.transfer == nil && !c.wantsMoreVotes:
		at, ever := c.quorumAckTime(now, c.electedAt)
		if !ever {
			return least
		}
		left = min(c.timing.Heartbeat-now.SinceMax(c.lastHB), c.timing.QuorumTimeout()-now.SinceMax(at))
	// A refused connection needs no case of its own, because Suspect has shortened the timer.
	case c.role == RoleFollower && c.leader != "" && !c.stickinessLifted:
		left = c.timer.after + c.hook.CampaignDelay() - now.SinceMin(c.timer.start)
	default:
		return least
	}
	return min(max(min(left, c.nextStatementDelay(now)), 0), c.timing.Heartbeat)
}
