package cluster

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/baton-ha/baton/node/admin/health"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/driver"
)

const (
	// clockTolerance is how far a clock may be from the cluster's time. It exceeds pollTimeout, by which a reading may
	// be late.
	clockTolerance = 5 * time.Second
	// readingLife is how long the reading of a peer's clock counts.
	readingLife = 10 * time.Second
)

// ClocksConfig gives Clocks access to its own node.
type ClocksConfig struct {
	ID       string
	Clock    driver.Clock
	Election interface{ Status() core.Status }
	Chain    interface{ State() *chain.State } // after the newest final block
}

// Clocks compares the wall clock of this machine with those of the voters (PROTOCOL T5). The cluster's time is the
// latest time that the clocks of a majority of the voters have reached: their median, if all answer. Make one with
// NewClocks. It is safe for concurrent use.
type Clocks struct {
	cfg ClocksConfig

	mu       sync.Mutex
	readings map[string]clockReading // by peer
}

// clockReading is the wall clock of a peer. It advances by the monotonic clock of this machine, so a step of the own
// wall clock shows at once.
type clockReading struct {
	ms       int64
	received time.Time
}

// NewClocks returns Clocks without readings of peers.
func NewClocks(cfg ClocksConfig) *Clocks {
	return &Clocks{cfg: cfg, readings: map[string]clockReading{}}
}

// OwnMs returns the wall clock of this machine in Unix milliseconds.
func (c *Clocks) OwnMs() int64 { return c.cfg.Clock.Now().Real / int64(time.Millisecond) }

// record stores the clock in the status of a peer.
func (c *Clocks) record(peer string, ms int64, received time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.readings[peer] = clockReading{ms, received}
}

// read returns the own clock and the cluster's time. It returns false without the clocks of a majority.
func (c *Clocks) read() (own, agreed time.Time, ok bool) {
	ownMs := c.OwnMs()
	members := c.cfg.Election.Status().Cfg
	c.mu.Lock()
	defer c.mu.Unlock()
	var all []int64
	for _, id := range members.Voters() {
		r, known := c.readings[string(id)]
		if string(id) == c.cfg.ID {
			all = append(all, ownMs)
		} else if age := time.Since(r.received); known && age <= readingLife {
			all = append(all, r.ms+age.Milliseconds())
		}
	}
	if len(all) < members.Majority() {
		return own, agreed, false
	}
	slices.Sort(all)
	return time.UnixMilli(ownMs), time.UnixMilli(all[len(all)-members.Majority()]), true
}

// Offset returns how far the own clock is ahead of the cluster's time, and false while that is unknown.
func (c *Clocks) Offset() (time.Duration, bool) {
	own, agreed, ok := c.read()
	return own.Sub(agreed), ok
}

// BlockTimeMs returns the time for a new block: the own clock if it is near the cluster's time, otherwise that time. It
// returns false while the cluster's time is unknown, and before the time of the genesis block.
func (c *Clocks) BlockTimeMs() (int64, bool) {
	own, agreed, ok := c.read()
	switch st := c.cfg.Chain.State(); {
	case !ok, st.Height() == 0 && checkChainTime(st, agreed) != nil:
		return 0, false
	case own.Sub(agreed).Abs() > clockTolerance:
		return agreed.UnixMilli(), true
	}
	return own.UnixMilli(), true
}

// Check returns an error if this node should not lead, because its clock or the chain's time is wrong. A clock that is
// behind is no such reason: if it were, a majority could be unfit.
func (c *Clocks) Check() error {
	own, agreed, ok := c.read()
	if !ok {
		return nil
	}
	st := c.cfg.Chain.State()
	clockErr := checkOffset(own.Sub(agreed))
	chainErr := checkChainTime(st, agreed)
	switch {
	case clockErr != nil && own.After(agreed):
		return clockErr
	case st.Height() == 0:
		return chainErr
	}
	return nil
}

// Problems returns what is wrong with the own clock and with the chain's time.
func (c *Clocks) Problems() (problems []api.Problem) {
	own, agreed, ok := c.read()
	if !ok {
		return nil
	}
	if err := checkOffset(own.Sub(agreed)); err != nil {
		problems = append(problems, health.NewProblem(api.ReasonClock, "%v", err))
	}
	if err := checkChainTime(c.cfg.Chain.State(), agreed); err != nil {
		problems = append(problems, health.NewProblem(api.ReasonClock, "%v", err))
	}
	return problems
}

func checkOffset(offset time.Duration) error {
	if offset.Abs() <= clockTolerance {
		return nil
	}
	side := "ahead of"
	if offset < 0 {
		side = "behind"
	}
	return fmt.Errorf("the clock of this machine is %v %s the cluster's time: synchronise the clocks of all machines",
		offset.Abs().Round(time.Second), side)
}

// checkChainTime returns an error if the block of st is ahead of the cluster's time.
func checkChainTime(st *chain.State, agreed time.Time) error {
	switch at := time.UnixMilli(st.TimeMs()).UTC(); {
	case at.Sub(agreed) <= clockTolerance:
		return nil
	case st.Height() == 0:
		return fmt.Errorf(`"created" of the genesis file is in the future: no block is made before %s; correct the `+
			"clocks, or create the cluster again", at.Format(time.RFC3339))
	default:
		return fmt.Errorf("the chain's time is ahead of the clocks: it does not advance until they reach %s",
			at.Format(time.RFC3339))
	}
}
