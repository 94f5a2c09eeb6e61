package core

import (
	"errors"
	"time"
)

// ErrUnfit is returned by Transfer when the named target is not fit to lead.
var ErrUnfit = errors.New("target is not fit to lead")

// Fitness describes how well a node can lead, from the view of its application and its disk. Safety does not depend
// on it. A leader that no voter can replace goes on, whatever its fitness.
type Fitness uint8

// The degrees of fitness, best first.
const (
	Fit Fitness = iota // may lead
	// is healthy, but small or far away: transfers leadership to a fit voter, and campaigns after those
	LastResort
	Unfit // transfers leadership to a fitter voter, and campaigns late
	// has no reserved disk space: transfers leadership to a fitter voter, and campaigns last (R24)
	Unable
	Leaving // is about to stop: never campaigns
)

// String returns the name for logs and for the status API.
func (f Fitness) String() string {
	switch f {
	case Fit:
		return "fit"
	case LastResort:
		return "last resort"
	case Unfit:
		return "unfit"
	case Unable:
		return "unable"
	case Leaving:
		return "leaving"
	}
	return "invalid"
}

// The shortest and the longest time between two transfers by an unfit leader, in election timeouts. The time doubles,
// because the target may turn out to be unfit as well: two such nodes must not pass leadership back and forth.
const (
	minTransferWait = 4
	maxTransferWait = 1 << 11
)

// transferBackoff holds the time of an unfit leader's last transfer, and the number of its transfers since it became
// unfit.
type transferBackoff struct {
	at    Instant
	tries int
}

// SetFitness sets how fit this node is to lead. Followers report it to their leader with each HBAck.
func (c *Core) SetFitness(now Instant, f Fitness) {
	if f == c.fitness {
		return
	}
	if min(f, c.fitness) <= LastResort {
		c.transferTries = transferBackoff{}
	}
	c.fitness = f
	c.event(Event{Kind: EventFitness, Detail: f.String()})
	c.observe(now)
	c.transferIfUnfit(now)
	if f == Leaving && (c.role == RolePreCandidate || c.role == RoleCandidate) {
		c.stepDown(now, "about to stop", 0)
	}
	c.runCommands(now)
}

// fitnessDelay is added to the election timeout of a node that should not lead, so that others campaign first. A node
// without reserved disk space waits for at least four election timeouts in which nobody else is elected (R24).
// Fitness is never a reason to refuse a vote (R4).
func (c *Core) fitnessDelay() time.Duration {
	switch c.fitness {
	case LastResort:
		return c.timing.MinElection
	case Unfit:
		return 3 * c.timing.MinElection / 2
	case Unable:
		return 3 * c.timing.MinElection
	case Fit, Leaving:
	}
	return 0
}

// mayCampaign reports whether this node may campaign. It may not during the check of its directory, and not if its
// application could not finish a takeover. A leaving node campaigns only before the first takeover, because the others
// learn the first configuration from the pre-vote of the node that made it.
func (c *Core) mayCampaign() bool {
	return (c.fitness != Leaving || c.hs.Cfg.Version.CTerm == 0) && !c.startupCheck.on && c.hook.CanCampaign()
}

// transferIfUnfit transfers leadership to a voter that answers and is fitter than this leader. It waits until that
// voter has caught up, because each attempt stops the proposals.
func (c *Core) transferIfUnfit(now Instant) {
	if c.fitness == Fit || c.role != RoleLeader || c.takingOver || c.transfer != nil {
		return
	}
	if n := c.transferTries.tries; n > 0 {
		wait := time.Duration(min(minTransferWait<<min(n-1, 20), maxTransferWait)) * c.timing.MinElection
		if now.SinceMin(c.transferTries.at) < wait {
			return
		}
	}
	to := c.bestTarget(now)
	if to == "" || c.acks[to].fitness >= c.fitness ||
		(c.hook.AwaitsVoters() || !c.hook.CaughtUp(to)) && !c.hook.TransferReady(to) {
		return
	}
	c.transferTries = transferBackoff{now, c.transferTries.tries + 1}
	_ = c.Transfer(now, to) // after an error it tries again when the wait is over
}
