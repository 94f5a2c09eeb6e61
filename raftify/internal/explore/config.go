package explore

import (
	"errors"
	"fmt"
	"time"

	"github.com/baton-ha/baton/raftify/core"
)

// maxNodes is the upper limit for Config.Nodes, because a cluster state is a fixed-size array.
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
	// MaxTerm is the highest term that any node may campaign for.
	MaxTerm core.Term
	// Crashes is the maximum total number of crashes in one execution. A crash loses all writes that are not durable.
	Crashes int
	// CrashOnly, if set, is the only node that may crash or lose its disk.
	CrashOnly core.NodeID
	// InFlight, if positive, limits the number of pending writes on a node that may still crash.
	InFlight int
	// Wipes is the maximum number of disks that are replaced in one execution. The affected node gets a new
	// incarnation.
	Wipes int
	// Changes lists the membership changes that a leader may make at any time. Reconfigs is the maximum number of such
	// changes in one execution.
	Changes   []core.Change
	Reconfigs int
	// Registers is the maximum number of register updates in one execution. Only leaders request them.
	Registers int
	// Transfers is the maximum number of leadership transfers in one execution. Any other voter can be the target.
	Transfers int
	// PreVotes enables the real pre-vote protocol, with at most Rounds rounds per node and term. Without it, every
	// pre-vote is granted, which allows more behaviours and needs fewer states.
	PreVotes bool
	Rounds   int
	// StepDowns makes a leader stepping down a separate transition. Without it, a leader steps down only when it
	// campaigns again or has lost its quorum. That omits no behaviour, because until then the leader can do everything
	// that a follower could.
	StepDowns bool
	// Timed, if set, models the passing of time on all clocks, and checks that leases never overlap (I15).
	Timed *Timed
	// Elected starts the search from a state in which node 1 has won term 1 and all other nodes have acknowledged it,
	// instead of from a newly started cluster.
	Elected bool
	// Limit is the number of states at which the search gives up. It defaults to 50 million.
	Limit int
	// Asymmetric disables symmetry reduction, so that states that differ only by a permutation of node ids are
	// explored separately.
	Asymmetric bool
	// OnCore, if set, is called with the new core each time a node starts. Mutation tests use it to disable protocol
	// rules.
	OnCore func(*core.Core)
}

// Timed describes how time passes in a search: true time advances Steps times by Quantum, and any other actions can
// happen between two steps. Each node's clocks run at its entry in Rates, which must be within the drift that the
// timings allow.
type Timed struct {
	Quantum time.Duration
	Steps   int
	Rates   []float64 // clock rate of each node; nil means no drift
	// Refused allows any follower to find, at any time, that the leader's host refuses connections. Leases are then
	// shortened to two thirds of their maximum, so that they expire between the same two steps on all clocks.
	Refused bool
}

// timing returns the timings used by all cores. With this exaggerated drift, a lease lasts 0.6 MinElection. If the
// clocks run at their extreme rates, the lease therefore expires exactly when the voters start to grant votes again.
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

// installs reports whether leaders can install new configurations, through membership changes or register updates.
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
		errs = append(errs, errors.New("timed requires a positive quantum and steps, and one rate per node if any"))
	}
	return errors.Join(errs...)
}
