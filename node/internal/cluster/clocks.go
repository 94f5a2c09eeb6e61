package cluster

import (
	"cmp"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/internal/health"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/driver"
)

const (
	// clockTolerance is how far a clock may deviate from the cluster time. It is larger than pollTimeout, because a
	// peer's clock reading can be delayed by that much.
	clockTolerance = 5 * time.Second
	// readingTTL is how long a reading of a peer's clock remains valid.
	readingTTL = 10 * time.Second
)

// ClockMonitorConfig contains the dependencies of ClockMonitor.
type ClockMonitorConfig struct {
	ID       string
	Clock    driver.Clock
	Election interface{ Status() core.Status }
	Chain    interface{ State() *statemachine.State } // returns the latest final state
}

// ClockMonitor compares this machine's wall clock with the voters' clocks (internals/transactions.md T5). The cluster
// time is the latest time that a majority of the voters' clocks has reached, which is their median if all voters
// respond. Create a ClockMonitor with NewClockMonitor. It is safe for concurrent use.
type ClockMonitor struct {
	cfg ClockMonitorConfig

	mu       sync.Mutex
	readings map[string]clockReading // by peer
}

// clockReading is a sample of a peer's wall clock. It is extrapolated with the local monotonic clock, so a jump of the
// local wall clock is detected immediately.
type clockReading struct {
	ms       int64
	received time.Time
}

// NewClockMonitor returns a ClockMonitor that has no readings from peers yet.
func NewClockMonitor(cfg ClockMonitorConfig) *ClockMonitor {
	return &ClockMonitor{cfg: cfg, readings: map[string]clockReading{}}
}

// LocalMs returns the wall clock of this machine in Unix milliseconds.
func (c *ClockMonitor) LocalMs() int64 { return c.cfg.Clock.Now().Real / int64(time.Millisecond) }

// record stores the clock reading from a peer's status report.
func (c *ClockMonitor) record(peer string, ms int64, received time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.readings[peer] = clockReading{ms, received}
}

// read returns the local wall clock and the cluster time. ok is false unless recent readings from a majority of the
// voters are available.
func (c *ClockMonitor) read() (local, agreed time.Time, ok bool) {
	localMs := c.LocalMs()
	clocks, majority := c.voterClocks(localMs)
	if len(clocks) < majority {
		return local, agreed, false
	}
	return time.UnixMilli(localMs), time.UnixMilli(clocks[len(clocks)-majority].ms), true
}

// voterClock is the current time on a voter, in Unix milliseconds.
type voterClock struct {
	id string
	ms int64
}

// voterClocks returns the clocks of the voters with a recent reading, earliest first, and the size of a majority.
func (c *ClockMonitor) voterClocks(localMs int64) (clocks []voterClock, majority int) {
	members := c.cfg.Election.Status().Cfg
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, id := range members.Voters() {
		r, known := c.readings[string(id)]
		if string(id) == c.cfg.ID {
			clocks = append(clocks, voterClock{c.cfg.ID, localMs})
		} else if age := time.Since(r.received); known && age <= readingTTL {
			clocks = append(clocks, voterClock{string(id), r.ms + age.Milliseconds()})
		}
	}
	slices.SortFunc(clocks, func(a, b voterClock) int { return cmp.Compare(a.ms, b.ms) })
	return clocks, members.Majority()
}

// Dispute returns the voter whose clock differs most from the local clock, and the difference, if no majority of the
// voters is within tolerance of the cluster time. The cluster time then does not show which clock is wrong: with only
// two readings, it is simply the earlier one. Otherwise voter is "".
func (c *ClockMonitor) Dispute(tolerance time.Duration) (voter string, difference time.Duration) {
	localMs := c.LocalMs()
	clocks, majority := c.voterClocks(localMs)
	if len(clocks) < majority {
		return "", 0
	}
	distance := func(a, b int64) time.Duration { return time.UnixMilli(a).Sub(time.UnixMilli(b)).Abs() }
	agreedMs, agreeing := clocks[len(clocks)-majority].ms, 0
	for _, clock := range clocks {
		if distance(clock.ms, agreedMs) <= tolerance {
			agreeing++
		}
		if d := distance(clock.ms, localMs); d > max(difference, tolerance) {
			voter, difference = clock.id, d
		}
	}
	if agreeing >= majority {
		return "", 0
	}
	return voter, difference
}

// Offset returns how far the local clock is ahead of the cluster time. It returns false while the cluster time is
// unknown.
func (c *ClockMonitor) Offset() (time.Duration, bool) {
	local, agreed, ok := c.read()
	return local.Sub(agreed), ok
}

// BlockTimeMs returns the timestamp for a new block: the local time if it is within clockTolerance of the cluster
// time, and the cluster time otherwise. It returns false while the cluster time is unknown, or while the genesis
// block's timestamp is still in the future.
func (c *ClockMonitor) BlockTimeMs() (int64, bool) {
	local, agreed, ok := c.read()
	switch st := c.cfg.Chain.State(); {
	case !ok, st.Height() == 0 && checkChainTime(st, agreed) != nil:
		return 0, false
	case local.Sub(agreed).Abs() > clockTolerance:
		return agreed.UnixMilli(), true
	}
	return local.UnixMilli(), true
}

// Check returns an error if this node should not lead, because its clock is ahead of the cluster time or the genesis
// timestamp is in the future. A clock that is behind does not disqualify a node, since that could make a majority of
// the voters unfit to lead.
func (c *ClockMonitor) Check() error {
	local, agreed, ok := c.read()
	if !ok {
		return nil
	}
	st := c.cfg.Chain.State()
	clockErr := c.checkOffset(local.Sub(agreed))
	chainErr := checkChainTime(st, agreed)
	switch {
	case clockErr != nil && local.After(agreed):
		return clockErr
	case st.Height() == 0:
		return chainErr
	}
	return nil
}

// Problems reports a health problem if the local clock deviates from the cluster time, or if the latest block's
// timestamp is in the future.
func (c *ClockMonitor) Problems() (problems []api.Problem) {
	local, agreed, ok := c.read()
	if !ok {
		return nil
	}
	if err := c.checkOffset(local.Sub(agreed)); err != nil {
		problems = append(problems, health.NewProblem(api.ReasonClock, "%v", err))
	}
	if err := checkChainTime(c.cfg.Chain.State(), agreed); err != nil {
		problems = append(problems, health.NewProblem(api.ReasonClock, "%v", err))
	}
	return problems
}

func (c *ClockMonitor) checkOffset(offset time.Duration) error {
	if offset.Abs() <= clockTolerance {
		return nil
	}
	if voter, difference := c.Dispute(clockTolerance); voter != "" {
		return fmt.Errorf("the clocks of this machine and %s differ by %v, and either may be wrong: synchronise the "+
			"clocks of all machines", voter, difference.Round(time.Second))
	}
	side := "ahead of"
	if offset < 0 {
		side = "behind"
	}
	return fmt.Errorf("this machine's clock is %v %s the cluster's time: synchronise the clocks of all machines",
		offset.Abs().Round(time.Second), side)
}

// checkChainTime returns an error if the timestamp of st is more than clockTolerance ahead of the cluster time.
func checkChainTime(st *statemachine.State, agreed time.Time) error {
	switch at := time.UnixMilli(st.TimeMs()).UTC(); {
	case at.Sub(agreed) <= clockTolerance:
		return nil
	case st.Height() == 0:
		return fmt.Errorf(`"created" in the genesis file is in the future: no block is built before %s; correct the `+
			"clocks, or create the cluster again", at.Format(time.RFC3339))
	default:
		return fmt.Errorf("the chain's time is ahead of the clocks: it will not advance until they reach %s",
			at.Format(time.RFC3339))
	}
}
