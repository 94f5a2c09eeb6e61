package core

import "time"

// Tick advances the core's timers to now, and performs any work that is due. Call it at least four times per heartbeat
// interval, or after the delay that [Core.NextTick] returns.
func (c *Core) Tick(now Instant) {
	if c.hs.Stale {
		return
	}
	c.tickStartupCheck(now)
	c.tickStatement(now)
	c.hook.Tick(now)
	switch c.role {
	case RoleLeader:
		c.tickLeader(now)
	case RolePreCandidate:
		c.tickPreCandidate(now)
	case RoleCandidate:
		c.tickCandidate(now)
	case RoleFollower:
		if c.electionIsDue(now) {
			c.preCampaign(now)
		}
		c.maybeCampaign(now)
	case RoleLearner:
	}
	c.forgetSilentLeader(now)
	c.boot.tick(c, now)
	c.tickMembers(now)
	c.runCommands(now)
}

// electionIsDue reports whether this follower's election timeout has expired, and nothing else prevents it from
// campaigning.
func (c *Core) electionIsDue(now Instant) bool {
	if !c.isVoter() {
		return false
	}
	// A node that is behind or unfit would be a poor leader, so it waits longer to let a better candidate win (R4,
	// R22).
	timeout := c.timer.after + c.hook.CampaignDelay() + c.fitnessDelay()
	if now.SinceMin(c.timer.start) < timeout {
		return false
	}
	return c.campaignHoldoff.expired(now) && !c.inStallGrace(now) && c.mayCampaign()
}

// tickPreCandidate repeats the pre-vote requests until a majority grants them or a leader appears. There is no time
// limit, because a pre-vote does not raise any term and so cannot disrupt the cluster.
func (c *Core) tickPreCandidate(now Instant) {
	switch {
	case now.SinceMin(c.roundStart) >= c.timing.MinElection:
		c.startPreVoteRound(now)
	case now.SinceMin(c.resend) >= c.preVoteInterval(now):
		c.sendPreVotes(now)
	default:
		// This node may already have a majority of pre-votes, and only be waiting for the delay set by
		// [Core.yieldToSmallerID] to expire.
		c.maybeStartElection(now)
	}
}

// tickCandidate repeats the vote requests, and abandons an election that takes too long. The next attempt starts with a
// pre-vote again, so a partitioned candidate does not keep raising its term.
func (c *Core) tickCandidate(now Instant) {
	// If a voter has refused, the vote is probably split. Give up after the normal election timeout, without the
	// backoff that allows for slow voters.
	likelyLost := c.voteRefused && now.SinceMin(c.candidacyTimer.start) >= c.candidacyLimit
	if c.candidacyTimer.expired(now) || likelyLost {
		c.failures++
		c.role = RoleFollower
		c.clearRole()
		c.emitEvent(Event{Kind: EventRole, Detail: "no majority voted in time"})
		c.notifyHook(now)
		c.preCampaign(now)
		return
	}
	ownVoteIsDurable := c.votes != nil
	if ownVoteIsDurable && now.SinceMin(c.resend) >= c.timing.Heartbeat {
		c.resend = now
		c.requestVotes()
	}
}

// forgetSilentLeader clears the known leader if it has not sent a heartbeat for a long time. A voter normally forgets
// its leader when it campaigns. A node that does not campaign, such as a learner, would otherwise report a dead leader
// forever (R4).
func (c *Core) forgetSilentLeader(now Instant) {
	if c.leader == "" || !c.leaderOverdue(now) {
		return
	}
	if c.timer.expired(now) && !c.inStallGrace(now) {
		c.leader = ""
		c.emitEvent(Event{Kind: EventLeader})
		c.notifyHook(now)
	}
}

// timer is a deadline, stored as a start time and a duration. The zero value has already expired.
type timer struct {
	start Instant
	after time.Duration
}

func (t timer) expired(now Instant) bool { return now.SinceMin(t.start) >= t.after }

// withBackoff doubles the time limit d for each failed candidacy or leadership since the last commit, up to
// [Timing.MaxBackoff]. With a fixed limit, a cluster whose majority includes a node with a very slow disk would time
// out in every election, and never get a leader (R6).
func (c *Core) withBackoff(d time.Duration) time.Duration {
	for range min(c.failures, 20) {
		d *= 2
		if d >= c.timing.MaxBackoff {
			return c.timing.MaxBackoff
		}
	}
	return d
}

// randTimeout returns a random election timeout between one and two times [Timing.MinElection].
func (c *Core) randTimeout() time.Duration {
	return c.timing.MinElection + time.Duration(c.opt.Rand(int64(c.timing.MinElection)))
}

// resetTimer restarts the election timer with a random timeout, as in Raft.
func (c *Core) resetTimer(now Instant) {
	c.timer = timer{now, c.randTimeout()}
	c.clearStallGrace()
}

// resetHeartbeatTimer restarts the election timer after a heartbeat. Unlike in Raft, this timeout is not random. All
// voters receive a heartbeat at about the same time, so they can avoid a split vote by campaigning one after another,
// in the order of their ids. The first voter campaigns just after [Timing.MinElection], which is the earliest time at
// which the others will vote (R4).
func (c *Core) resetHeartbeatTimer(now Instant) {
	turn := time.Duration(c.campaignOrder(c.leader)) * c.campaignSlot()
	c.timer = timer{now, c.timing.MinElection + c.timing.Epsilon + turn}
	c.clearStallGrace()
}

// campaignSlot returns how much time each voter gets to win an election before the voter with the next id campaigns. It
// must be longer than a network round trip, or the two would split the vote.
func (c *Core) campaignSlot() time.Duration { return max(c.timing.Heartbeat, c.timing.MinElection/6) }
