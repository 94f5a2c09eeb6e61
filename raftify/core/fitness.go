package core

import (
	"errors"
	"time"
)

// ErrUnfit is returned by [Core.Transfer] when the named target is neither [Fit] nor fitter than the leader.
var ErrUnfit = errors.New("transfer target is not fit to lead")

// Fitness describes how suitable a node is as a leader, as judged by its application, for example from the state of its
// disk. It is only a preference, and safety does not depend on it. An unfit leader keeps leading if there is no fitter
// voter to replace it.
type Fitness uint8

// The fitness levels, from best to worst, so a smaller value is fitter. A leader transfers leadership to a fitter voter
// if there is one.
const (
	// Fit means that there is no reason to avoid this node as the leader.
	Fit Fitness = iota
	// LastResort means that the node is healthy but not preferred, for example because it is small or far away. It
	// campaigns after the fit voters.
	LastResort
	// Unfit means that the node would currently be a poor leader, for example because it is slow. It campaigns after
	// the [LastResort] voters.
	Unfit
	// Unable means that the node cannot do all of a leader's work, for example because its disk is nearly full. It
	// campaigns last, but it does campaign: if all disks are full, the cluster still needs a leader to serve reads
	// (R24). A processor that lacks the application code for the next block (internals/execution.md U3) or the
	// processor key (internals/keys.md K4) is also Unable, so it ranks below every node that can build a block.
	Unable
	// Leaving means that the node is about to shut down. It does not campaign.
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

// The minimum and maximum time between an unfit leader's attempts to transfer leadership, in election timeouts. The
// time doubles with each attempt, because the target may turn out to be unfit too, and two such nodes must not keep
// passing leadership back and forth.
const (
	minTransferWait = 4
	maxTransferWait = 1 << 11
)

// transferBackoff records when this node last tried to hand over leadership because it was unfit, and how often it has
// tried since it became unfit.
type transferBackoff struct {
	at    Instant
	tries int
}

// SetFitness sets how suitable this node is as a leader. A follower reports the value to its leader with each heartbeat
// acknowledgement. A leader that is not [Fit] tries to transfer leadership to a fitter voter.
func (c *Core) SetFitness(now Instant, f Fitness) {
	if f == c.fitness {
		return
	}
	// Reset the backoff if the node was healthy until now, or is healthy again. A new problem should trigger a
	// leadership transfer immediately, regardless of the attempts made for an earlier problem.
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

// fitnessDelay returns the time that a less fit node adds to its election timeout, so that fitter nodes campaign first.
// For example, an [Unable] node waits for at least four election timeouts in total (R24).
//
// Poor fitness only delays a node's campaign. Voters never refuse a candidate because of it, since that candidate may
// be the only node that can reach a majority (R4).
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

// mayCampaign reports whether this node is in a state to campaign. It does not check any timers.
func (c *Core) mayCampaign() bool {
	// A node that is about to shut down does not campaign, since winning would only cause another election. The
	// exception is a new cluster that has never had a leader: the other members learn the first configuration from the
	// pre-vote requests of the node that proposed it.
	if c.fitness == Leaving && c.hs.Cfg.Version.CTerm != 0 {
		return false
	}
	// Campaigning includes voting for oneself, and a node must not vote until it has checked that its data directory
	// was not restored from a backup (R3.7).
	if c.startupCheck.on {
		return false
	}
	return c.hook.CanCampaign()
}

// transferIfUnfit starts a leadership transfer if a responding voter has a better [Fitness] than this leader (R22).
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
	if to == "" || c.tracker.ack(to).fitness >= c.fitness {
		return
	}
	// A transfer pauses proposals, so start one only if it is likely to succeed. Normally it is enough for the target
	// to have nearly caught up.
	//
	// If the application is waiting for a membership change, the target must already have all the data, because the
	// transfer blocks that change while the target catches up.
	closeEnough := !c.hook.AwaitsVoters() && c.hook.CaughtUp(to)
	if !closeEnough && !c.hook.TransferReady(to) {
		return
	}
	c.transferTries = transferBackoff{now, c.transferTries.tries + 1}
	_ = c.Transfer(now, to) // if this fails, it is retried after the backoff
}
