package core

import (
	"errors"
	"time"
)

// ErrUnfit is returned by Transfer when the named target is not fit to lead.
var ErrUnfit = errors.New("transfer target is not fit to lead")

// Fitness describes how well a node can lead, from the view of its application and its disk. Safety does not depend
// on it. A leader that no voter can replace goes on, whatever its fitness.
type Fitness uint8

// The degrees of fitness, best first: a smaller value is fitter. A leader transfers leadership to a fitter voter.
const (
	// Fit is a node that may lead.
	Fit Fitness = iota
	// LastResort is a node that is healthy, but small or far away. It campaigns after the fit voters.
	LastResort
	// Unfit is a node that would lead badly at present. It campaigns later still.
	Unfit
	// Unable is a node that cannot do a leader's work, such as one without reserved disk space. It campaigns last, but
	// it does campaign: if all disks are full, the cluster still needs a leader for reads (R24).
	Unable
	// Leaving is a node that is about to stop. It does not campaign.
	Leaving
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
	// The node was healthy, or is healthy again. Its next trouble begins with a transfer at once, without the back-off
	// of the last one.
	if min(f, c.fitness) <= LastResort {
		c.transferTries = transferBackoff{}
	}
	c.fitness = f
	c.emitEvent(Event{Kind: EventFitness, Detail: f.String()})
	c.notifyHook(now)
	c.transferIfUnfit(now)
	if f == Leaving && c.isCampaigning() {
		c.stepDown(now, "shutting down", 0)
	}
	c.runCommands(now)
}

// fitnessDelay is added to the election timeout of a node that should not lead, so that others campaign first. A node
// that is Unable waits for at least four election timeouts in which nobody else is elected (R24).
//
// Fitness only delays a campaign. It is never a reason to refuse a vote, because the unfit node may be the only one
// that reaches a majority (R4).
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

// mayCampaign reports whether anything other than a timer keeps this node from campaigning.
func (c *Core) mayCampaign() bool {
	// A node that is about to stop would only cause a second election. It does campaign before the cluster's first
	// takeover, because the others learn the first configuration from the pre-vote of the node that made it.
	if c.fitness == Leaving && c.hs.Cfg.Version.CTerm != 0 {
		return false
	}
	// A campaign is a vote for oneself, and a directory that may be a stale copy must not vote (R3.7).
	if c.startupCheck.on {
		return false
	}
	return c.hook.CanCampaign()
}

// transferIfUnfit transfers leadership to a voter that answers and is fitter than this leader (R22).
func (c *Core) transferIfUnfit(now Instant) {
	if c.fitness == Fit || !c.isActiveLeader() || c.transfer != nil {
		return
	}
	if n := c.transferTries.tries; n > 0 {
		wait := time.Duration(min(minTransferWait<<min(n-1, 20), maxTransferWait)) * c.timing.MinElection
		if now.SinceMin(c.transferTries.at) < wait {
			return
		}
	}
	to := c.bestTransferTarget(now)
	if to == "" || c.acks[to].fitness >= c.fitness {
		return
	}
	// Each attempt stops the proposals, so it should begin only when it is likely to succeed. Normally it is enough
	// that the target has nearly caught up. While the application waits for new voters the target must have everything,
	// because a transfer that drags on would block the changes of the configuration.
	closeEnough := !c.hook.AwaitsVoters() && c.hook.CaughtUp(to)
	if !closeEnough && !c.hook.TransferReady(to) {
		return
	}
	c.transferTries = transferBackoff{now, c.transferTries.tries + 1}
	_ = c.Transfer(now, to) // after an error it tries again when the wait is over
}
