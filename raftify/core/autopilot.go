package core

import (
	"cmp"
	"slices"
	"time"
)

// This file contains the membership changes that a leader makes automatically; see [Membership]. It promotes learners
// that have caught up (R17), and demotes dead voters so that the cluster can survive a further failure (R16).

// caughtUpTimeouts is the number of election timeouts for which a learner must stay caught up before it is promoted.
// The wait shows that the learner can keep up with new data (R17).
const caughtUpTimeouts = 2

// tickMembers performs the periodic membership work: automatic changes on the leader, and join requests and
// reachability probes on any node.
func (c *Core) tickMembers(now Instant) {
	k := c.opt.Membership
	leads := c.isActiveLeader()
	if leads {
		c.recordCaughtUp(now)
	}
	if k == nil {
		return
	}
	if leads {
		c.runAutopilot(now)
	}
	// Send join requests if this node's address has changed, so that the leader updates it. Also send them if no leader
	// has been in contact for a long time, because this node may have been removed without being told (R26.11).
	needsJoin := c.hasMoved() || c.leaderOverdue(now)
	if needsJoin && now.SinceMin(c.mem.joinSent) >= 2*c.timing.MinElection {
		c.mem.joinSent = now
		c.sendJoins()
	}
	// Ping the members that this node has not heard from recently. Each heartbeat acknowledgement lists the members
	// that this node can reach, and the leader consults these lists before it demotes a voter. Followers rarely talk to
	// each other, so the lists would be incomplete without the pings (R16).
	if k.DemoteAfter > 0 && c.hasConfig() && now.SinceMin(c.mem.pingSent) >= c.timing.MinElection {
		c.mem.pingSent = now
		for _, m := range c.hs.Cfg.Members {
			if m.ID != c.hs.ID && now.SinceMin(c.mem.heard[m.ID].at) >= c.timing.MinElection {
				c.sendWhenDurable(m.ID, Message{Type: MsgPing}, false)
			}
		}
	}
}

// isCaughtUp reports whether a learner is responding to heartbeats, has stored the current member list, and has nearly
// all of this leader's data.
func (c *Core) isCaughtUp(now Instant, id NodeID) bool {
	return c.tracker.recentlyAcked(now, id) && c.tracker.ack(id).cfgKey.Compare(c.mem.since) >= 0 && c.hook.CaughtUp(id)
}

// recordCaughtUp records the time at which each learner caught up, and clears it if the learner falls behind again.
func (c *Core) recordCaughtUp(now Instant) {
	for _, m := range c.hs.Cfg.Members {
		if m.Voter || !c.isCaughtUp(now, m.ID) {
			delete(c.mem.caughtUp, m.ID)
			continue
		}
		if _, ok := c.mem.caughtUp[m.ID]; !ok {
			c.mem.caughtUp = setBounded(c.mem.caughtUp, m.ID, now)
		}
	}
}

// runAutopilot makes at most one automatic membership change, because a majority must store each configuration before
// the next is installed (R14). Join requests have the highest priority, followed by promotions and then demotions.
func (c *Core) runAutopilot(now Instant) {
	// A node repeats its join request until it has joined, so forget requests that are no longer being repeated.
	for id, j := range c.mem.joinRequests {
		if now.SinceMin(j.at) > 10*c.timing.MinElection {
			delete(c.mem.joinRequests, id)
		}
	}
	if c.checkSettled() != nil {
		return
	}
	// Ignore [Core.SetPaused] if the application cannot make progress without a change of voters.
	paused := c.mem.paused && !c.hook.AwaitsVoters()
	if c.processNextJoin(now, paused) {
		return
	}
	if paused {
		return
	}
	for _, id := range sortedKeys(c.mem.caughtUp) {
		if c.mayPromote(now, id) && c.tryReconfigure(now, ChangePromote, Member{ID: id}) {
			return
		}
	}
	if id := c.voterToDemote(now); id != "" {
		c.tryReconfigure(now, ChangeDemote, Member{ID: id}) // if this fails, the next tick retries it
	}
}

// PendingVotes returns the members that this leader may soon promote or demote automatically. These are the responding
// learners that will be promoted once they have caught up (R17), and the next voter to be demoted, if any (R16).
func (c *Core) PendingVotes(now Instant) (ids []NodeID) {
	if c.role != RoleLeader || c.opt.Membership == nil {
		return nil
	}
	for _, m := range c.hs.Cfg.Members {
		if !m.Voter && c.tracker.recentlyAcked(now, m.ID) && c.shouldPromote(m.ID) {
			ids = append(ids, m.ID)
		}
	}
	if id := c.voterToDemote(now); id != "" {
		ids = append(ids, id)
	}
	return ids
}

// mayPromote reports whether a learner that has caught up is eligible for automatic promotion, and has stayed caught up
// for long enough (R17).
func (c *Core) mayPromote(now Instant, id NodeID) bool {
	return c.shouldPromote(id) && now.SinceMin(c.mem.caughtUp[id]) >= c.promotionDelay()
}

// shouldPromote reports whether a learner is eligible for automatic promotion once it has caught up.
func (c *Core) shouldPromote(id NodeID) bool {
	admission, _ := c.hs.Cfg.Admission(id)
	// An admitted member ([AdmissionMember]) is promoted even if there are already [Membership.MaxVoters] voters.
	hasRoom := admission.State == AdmissionMember || len(c.hs.Cfg.Voters()) < c.opt.Membership.MaxVoters
	// Do not undo a demotion that an operator or the node itself has requested (R16).
	keptOut := admission.State == AdmissionNoVote || c.tracker.ack(id).fitness == Leaving
	return hasRoom && !keptOut
}

// promotionDelay returns how long a learner must stay caught up before it is promoted. There is no delay if the
// application is stalled until it gets new voters: no new data is arriving for the learner to keep up with, so waiting
// would only prolong the stall.
func (c *Core) promotionDelay() time.Duration {
	if c.hook.AwaitsVoters() {
		return 0
	}
	return caughtUpTimeouts * c.timing.MinElection
}

// voterToDemote returns the voter that should be demoted next, or "" if there is none. Among the unresponsive voters,
// it chooses the one that has been silent the longest (R16).
//
// A voter for which [Hook.Outdated] is true counts as unresponsive immediately. It cannot acknowledge new data, so it
// reduces the cluster's fault tolerance just as a dead voter does.
//
// Gossip alone never causes a demotion, because it also declares overloaded nodes dead.
func (c *Core) voterToDemote(now Instant) NodeID {
	voters := c.hs.Cfg.Voters()
	var silent []NodeID
	for _, id := range voters {
		if id != c.hs.ID && (c.hook.Outdated(id) || c.isSilent(now, id)) {
			silent = append(silent, id)
		}
	}
	// Aim for an odd number of voters, and at least three. Going from five voters to four gains nothing, because a
	// majority is still three, and the demoted node could no longer help by coming back. The same applies to going from
	// three voters to two. With an odd number of voters, two must therefore be unresponsive before the first is
	// demoted.
	need := 1
	if len(voters)%2 == 1 {
		need = 2
	}
	if len(voters) < 4 || len(silent) < need {
		return ""
	}
	return slices.MinFunc(silent, func(a, b NodeID) int {
		return cmp.Or(cmp.Compare(c.tracker.timeSinceAck(now, b), c.tracker.timeSinceAck(now, a)), cmp.Compare(a, b))
	})
}

// isSilent reports whether neither this leader nor any other responding voter has heard from the voter id for
// [Membership.DemoteAfter]. The leader's own view is not enough, because only the link between the leader and that
// voter may be down (R16).
func (c *Core) isSilent(now Instant, id NodeID) bool {
	k := c.opt.Membership.DemoteAfter
	if k <= 0 || c.tracker.timeSinceAck(now, id) < k {
		return false
	}
	// The voter has stopped acknowledging heartbeats. Check that it has not sent any other messages either, to this
	// leader or to other voters.
	return c.isSilentLocally(now, id) && !c.reachedByVoter(now, id)
}

// reachedByVoter reports whether any responding voter, other than the leader, says that it can reach the member id. A
// voter that does not track reachability is assumed to reach it, so that nobody is demoted in case of doubt.
func (c *Core) reachedByVoter(now Instant, id NodeID) bool {
	for _, v := range c.hs.Cfg.Voters() {
		if v == id || v == c.hs.ID || !c.tracker.recentlyAcked(now, v) {
			continue
		}
		if a := c.tracker.ack(v); !a.reachableKnown || slices.Contains(a.reachable, id) {
			return true
		}
	}
	return false
}
