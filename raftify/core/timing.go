package core

import (
	"errors"
	"fmt"
	"math"
	"time"
)

// Timing contains the protocol's timeouts and its assumptions about clocks. All nodes of a cluster should use the same
// values. If they differ, the leader shortens its lease to what is safe for the voters that acknowledged it (R21).
type Timing struct {
	Heartbeat   time.Duration // the interval between a leader's heartbeats
	MinElection time.Duration // the shortest election timeout, and how long a voter refuses votes after a heartbeat
	// Lease is how long a voter refuses votes after a heartbeat even if the leader's host refuses connections. The
	// leader's lease is slightly shorter (see [Timing.LeaseDuration]). Lease must not exceed [Timing.MinElection] (R21,
	// R23).
	//
	// With a smaller value, a crashed leader is replaced sooner, but a leader whose heartbeats are delayed also loses
	// its lease sooner. Zero disables leases, so every linearizable read needs a round of heartbeats.
	Lease time.Duration
	// Drift is the largest fraction by which any node's clock may run faster or slower than true time. For example,
	// 0.01 means 1%.
	Drift float64
	// Epsilon is subtracted from each lease because clocks have a limited resolution.
	Epsilon time.Duration
	// MaxBackoff is the upper bound for the time limits that double after each failed candidacy or leadership.
	MaxBackoff time.Duration
}

// DefaultTiming returns timings for simulated machines, whose processes are never scheduled late. A performance of 1
// gives the shortest timeouts, and n multiplies them by n. For real machines, use
// [github.com/baton-ha/baton/raftify/driver.TimingOf].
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

// LeaseDuration returns how long a leader's lease lasts after it sends a heartbeat, or 0 if leases are disabled. It is
// slightly shorter than [Timing.Lease], so that the lease expires before any voter is willing to vote again, even if
// the leader's clock runs slow and the voter's clock runs fast (R21).
func (t Timing) LeaseDuration() time.Duration { return t.minElapsed(t.Lease) }

// QuorumTimeout returns how long a leader keeps leading without acknowledgements from a majority. It is slightly
// shorter than [Timing.MinElection], so that the leader steps down before its voters start an election (R18).
func (t Timing) QuorumTimeout() time.Duration { return t.minElapsed(t.MinElection) }

// minElapsed returns the least time that can have passed on one node's clock when d has passed on another node's clock,
// allowing for [Timing.Drift] and [Timing.Epsilon].
func (t Timing) minElapsed(d time.Duration) time.Duration {
	return max(time.Duration(float64(d)*(1-t.Drift)/(1+t.Drift))-t.Epsilon, 0)
}

// Validate returns an error that lists all invalid settings, or nil.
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

// NextTick returns how long the driver may sleep before it calls [Core.Tick], unless other input arrives first. The
// result is 0 if work is due now, and never more than one heartbeat interval. It may be shorter than necessary.
//
// The delay is computed exactly only for the two states in which a healthy node spends nearly all its time: leading,
// and following a known leader. The other states involve more timers, so they simply tick four times per heartbeat
// interval.
func (c *Core) NextTick(now Instant) time.Duration {
	least := c.timing.Heartbeat / 4
	var left time.Duration
	switch {
	case !c.hasConfig() || c.startupCheck.on:
		return least
	case c.isActiveLeader() && c.transfer == nil && !c.wantsMoreVotes:
		at, ever := c.tracker.quorumAckTime(now, c.hs.Cfg)
		if !ever {
			return least
		}
		left = min(c.timing.Heartbeat-now.SinceMax(c.tracker.lastSent), c.timing.QuorumTimeout()-now.SinceMax(at))
	// This case also covers a follower whose leader has refused a connection, because [Core.Suspect] shortens the same
	// election timer.
	case c.role == RoleFollower && c.leader != "" && c.contact.notice == nil:
		left = c.timer.after + c.hook.CampaignDelay() - now.SinceMin(c.timer.start)
	default:
		return least
	}
	return min(max(min(left, c.nextStatementDelay(now)), 0), c.timing.Heartbeat)
}
