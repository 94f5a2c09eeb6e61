package explore

import (
	"errors"
	"fmt"
	"time"

	"github.com/baton-ha/baton/raftify/core"
)

// maxNodes limits Config.Nodes, because a state has a fixed size.
const maxNodes = 4

// Config sets the bounds of an exploration. Everything that can happen within them is tried. See the package
// documentation.
type Config struct {
	// Name identifies the exploration in reports.
	Name string
	// Nodes is the number of nodes, named "1", "2"...; at most 4.
	Nodes int
	// Voters is the number of voters in the first configuration. The other nodes are learners. 0: all are voters.
	Voters int
	// MaxTerm ends the elections: no node campaigns for a higher term.
	MaxTerm core.Term
	// Crashes is the number of crashes in one run, of all nodes together. Writes that are not durable are lost.
	Crashes int
	// CrashOnly is the only node that crashes or loses its disk. "": all may.
	CrashOnly core.NodeID
	// InFlight limits the pending writes of a node that may crash. 0: no limit.
	InFlight int
	// Wipes is the number of disks that are replaced in one run. The node gets a new incarnation.
	Wipes int
	// Changes are the changes of the membership that a leader may make at any time, up to Reconfigs of them in one
	// run.
	Changes   []core.Change
	Reconfigs int
	// Registers is the number of changes of the register in one run, each by a leader.
	Registers int
	// Transfers is the number of leadership transfers in one run, each to any other voter.
	Transfers int
	// PreVotes runs real pre-votes, with at most Rounds rounds for each node and term. Without it every pre-vote is
	// granted, which allows more behaviours and needs fewer states.
	PreVotes bool
	Rounds   int
	// StepDowns adds a state for a leader that steps down. Without it a leader steps down only when it campaigns
	// again or has lost its quorum. In between it can do no less than a follower.
	StepDowns bool
	// Timed adds true time for all clocks, and checks leases (I15). May be nil.
	Timed *Timed
	// Elected starts after node 1 has won term 1 and all others have acknowledged it, instead of at the first start.
	Elected bool
	// Limit ends the exploration at this number of states. 0: 50 million.
	Limit int
	// Asymmetric also explores states that differ only in the names of nodes.
	Asymmetric bool
	// OnCore is called with each core at each start. Mutation tests switch off rules in it. May be nil.
	OnCore func(*core.Core)
}

// Timed describes how time passes: in Steps steps of true time. Between two steps everything else may happen. A
// node's clocks run at its Rate, within the drift that the timings allow.
type Timed struct {
	Quantum time.Duration
	Steps   int
	Rates   []float64 // for each node; nil: all 1
	// Refused lets any follower find at any time that the leader's host refuses connections. Leases are then two
	// thirds of their maximum, so that they end between the same two steps for all clocks.
	Refused bool
}

// timing returns the timings of all cores. With this large drift a lease is 0.6 of MinElection, so a lease and a
// voter's stickiness end at the same time if the clocks run at their limits.
func (c Config) timing() core.Timing {
	t := core.Timing{
		Heartbeat: 100 * time.Millisecond, MinElection: time.Second, Lease: time.Second, Drift: 0.25,
		Epsilon:    time.Millisecond,
		MaxBackoff: 30 * time.Second,
	}
	if c.Timed != nil && c.Timed.Refused {
		t.Lease = 2 * t.MinElection / 3
	}
	return t
}

// installs reports whether leaders install configurations.
func (c Config) installs() bool { return c.Reconfigs+c.Registers > 0 }

func (c Config) validate() error {
	var errs []error
	if c.Nodes < 1 || c.Nodes > maxNodes {
		errs = append(errs, fmt.Errorf("nodes is %d: must be within [1, %d]", c.Nodes, maxNodes))
	}
	if c.Voters < 0 || c.Voters > c.Nodes {
		errs = append(errs, fmt.Errorf("voters is %d: must be within [0, %d]", c.Voters, c.Nodes))
	}
	if c.MaxTerm < 1 || c.MaxTerm > 30 {
		errs = append(errs, fmt.Errorf("max term is %d: must be within [1, 30]", c.MaxTerm))
	}
	if c.Timed != nil && (c.Timed.Quantum <= 0 || c.Timed.Steps < 1 || c.Timed.Rates != nil &&
		len(c.Timed.Rates) != c.Nodes) {
		errs = append(errs, errors.New("timed needs a quantum, steps, and a rate for each node or none"))
	}
	return errors.Join(errs...)
}
