package core

import "time"

// Tick lets time pass. Call it at least every quarter of a heartbeat, or after NextTick.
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

// electionIsDue reports whether a follower has waited long enough for its leader, and may campaign.
func (c *Core) electionIsDue(now Instant) bool {
	if !c.isVoter() {
		return false
	}
	// A node that is behind or unfit would be a poor leader. It waits longer, so that a better one wins (R4, R22).
	timeout := c.timer.after + c.hook.CampaignDelay() + c.fitnessDelay()
	if now.SinceMin(c.timer.start) < timeout {
		return false
	}
	return c.campaignHoldoff.expired(now) && !c.inStallGrace(now) && c.mayCampaign()
}

// tickPreCandidate repeats the pre-vote until it succeeds or a leader appears. It needs no time limit, because a
// pre-vote raises no term and so disturbs nobody.
func (c *Core) tickPreCandidate(now Instant) {
	switch {
	case now.SinceMin(c.roundStart) >= c.timing.MinElection:
		c.startPreVoteRound(now)
	case now.SinceMin(c.resend) >= c.preVoteInterval(now):
		c.sendPreVotes(now)
	default:
		// This node may have a majority already, and have waited only for a smaller id. See yieldToSmallerID.
		c.maybeStartElection(now)
	}
}

// tickCandidate repeats the vote requests, and ends a candidacy that takes too long. The next attempt begins with a
// pre-vote again, so a candidate that is cut off does not raise its term for ever.
func (c *Core) tickCandidate(now Instant) {
	// After a refusal the limit applies without its doubling, see stepVoteResp.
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

// forgetSilentLeader forgets a leader that has sent no heartbeat for a long time. A voter forgets its leader when it
// campaigns. A node that does not campaign, such as a learner, would otherwise report a dead leader for ever (R4).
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

// timer expires a duration after its start. The zero value has expired.
type timer struct {
	start Instant
	after time.Duration
}

func (t timer) expired(now Instant) bool { return now.SinceMin(t.start) >= t.after }

// withBackoff doubles a time limit for each failure since the last commit, up to MaxBackoff. With fixed limits, a
// cluster whose majority needs a slow disk would start one election after the other and finish none (R6).
func (c *Core) withBackoff(d time.Duration) time.Duration {
	for range min(c.failures, 20) {
		d *= 2
		if d >= c.timing.MaxBackoff {
			return c.timing.MaxBackoff
		}
	}
	return d
}

// randTimeout returns a random election timeout between MinElection and twice that.
func (c *Core) randTimeout() time.Duration {
	return c.timing.MinElection + time.Duration(c.opt.Rand(int64(c.timing.MinElection)))
}

// resetTimer starts a random election timeout, as in Raft.
func (c *Core) resetTimer(now Instant) {
	c.timer = timer{now, c.randTimeout()}
	c.clearStallGrace()
}

// resetHeartbeatTimer starts the election timeout after a heartbeat. This timeout is not random. All voters have
// received the heartbeat at about the same time, so they can take turns in the order of their ids. The first one
// campaigns as soon as nobody is sticky any more, which is the earliest moment at which it can win (R4).
func (c *Core) resetHeartbeatTimer(now Instant) {
	turn := time.Duration(c.campaignOrder(c.leader)) * c.campaignSlot()
	c.timer = timer{now, c.timing.MinElection + c.timing.Epsilon + turn}
	c.clearStallGrace()
}

// campaignSlot is the time that one voter has before the next one campaigns. It must be longer than a round trip, or
// the two would split the votes.
func (c *Core) campaignSlot() time.Duration { return max(c.timing.Heartbeat, c.timing.MinElection/6) }
