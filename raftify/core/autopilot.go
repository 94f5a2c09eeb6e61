package core

import (
	"cmp"
	"slices"
	"time"
)

// This file has the changes of the members that a leader makes by itself, see [Membership]. It promotes learners that
// have caught up (R17). It demotes dead voters, so that the remaining ones can survive a further failure (R16).

// caughtUpTimeouts is how long a learner must have been caught up before its promotion, in election timeouts. The wait
// shows that the learner also keeps up (R17).
const caughtUpTimeouts = 2

// tickMembers does the periodic work of the membership.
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
	// A Join also announces a new address, and asks whether this node is still a member (R26.11).
	needsJoin := c.hasMoved() || c.leaderOverdue(now)
	if needsJoin && now.SinceMin(c.mem.joinSent) >= 2*c.timing.MinElection {
		c.mem.joinSent = now
		c.sendJoins()
	}
	// Followers rarely send each other messages. So each node probes the members that are silent, and can then report
	// to the leader which ones it reaches (R16).
	if k.DemoteAfter > 0 && c.hasConfig() && now.SinceMin(c.mem.pingSent) >= c.timing.MinElection {
		c.mem.pingSent = now
		for _, m := range c.hs.Cfg.Members {
			if m.ID != c.hs.ID && now.SinceMin(c.mem.heard[m.ID].at) >= c.timing.MinElection {
				c.sendWhenDurable(m.ID, Message{Type: MsgPing}, false)
			}
		}
	}
}

// isCaughtUp reports whether a learner answers, knows the current members, and has all but the latest data of this
// leader.
func (c *Core) isCaughtUp(now Instant, id NodeID) bool {
	return c.recentlyAcked(now, id) && c.acks[id].cfgKey.Compare(c.mem.since) >= 0 && c.hook.CaughtUp(id)
}

// recordCaughtUp notes since when each learner has been caught up.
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

// runAutopilot makes the next automatic change that is due. It makes at most one, because each configuration
// must be settled before the next (R14). Nodes join first, then learners are promoted, then silent voters are demoted.
func (c *Core) runAutopilot(now Instant) {
	// A node that wants to join repeats its request. One that has stopped doing so is forgotten.
	for id, j := range c.mem.joinRequests {
		if now.SinceMin(j.at) > 10*c.timing.MinElection {
			delete(c.mem.joinRequests, id)
		}
	}
	if c.checkSettled() != nil {
		return
	}
	// A pause does not hold back changes without which the application cannot go on.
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
		c.tryReconfigure(now, ChangeDemote, Member{ID: id}) // after an error it tries again with the next tick
	}
}

// PendingVotes returns the members whose votes this leader may soon change by itself: the learners that answer and are
// promoted once they have caught up (R17), and the voter that is demoted next (R16).
func (c *Core) PendingVotes(now Instant) (ids []NodeID) {
	if c.role != RoleLeader || c.opt.Membership == nil {
		return nil
	}
	for _, m := range c.hs.Cfg.Members {
		if !m.Voter && c.recentlyAcked(now, m.ID) && c.shouldPromote(m.ID) {
			ids = append(ids, m.ID)
		}
	}
	if id := c.voterToDemote(now); id != "" {
		ids = append(ids, id)
	}
	return ids
}

// mayPromote reports whether a learner that is caught up is wanted as a voter, and has kept up for long enough (R17).
func (c *Core) mayPromote(now Instant, id NodeID) bool {
	return c.shouldPromote(id) && now.SinceMin(c.mem.caughtUp[id]) >= c.promotionDelay()
}

// shouldPromote reports whether a learner is promoted once it has caught up.
func (c *Core) shouldPromote(id NodeID) bool {
	admission, _ := c.hs.Cfg.Admission(id)
	// MaxVoters does not limit members that an operator has invited.
	hasRoom := admission.State == AdmissionMember || len(c.hs.Cfg.Voters()) < c.opt.Membership.MaxVoters
	// A promotion must not undo a demotion that an operator or the node itself has asked for (R16).
	keptOut := admission.State == AdmissionNoVote || c.acks[id].fitness == Leaving
	return hasRoom && !keptOut
}

// promotionDelay returns how long a learner must have been caught up before its promotion. If the application is
// stalled until it gets new voters, there is nothing to keep up with, and a wait would only prolong the stall.
func (c *Core) promotionDelay() time.Duration {
	if c.hook.AwaitsVoters() {
		return 0
	}
	return caughtUpTimeouts * c.timing.MinElection
}

// voterToDemote returns the voter that has been silent for the longest time, or "" if no voter should be demoted (R16).
//
// Voters that the application calls outdated count as silent, also without DemoteAfter. They cannot acknowledge
// anything new, so the cluster survives one failure less while they have a vote.
func (c *Core) voterToDemote(now Instant) NodeID {
	voters := c.hs.Cfg.Voters()
	var silent []NodeID
	for _, id := range voters {
		if id != c.hs.ID && (c.hook.Outdated(id) || c.isSilent(now, id)) {
			silent = append(silent, id)
		}
	}
	// The goal is an odd number of voters, and at least three. To go from five to four, or from three to two, leaves
	// the majority as large as it was, and takes the vote from a node that may return. So of an odd number of voters
	// two must be silent before the first one is demoted.
	need := 1
	if len(voters)%2 == 1 {
		need = 2
	}
	if len(voters) < 4 || len(silent) < need {
		return ""
	}
	return slices.MinFunc(silent, func(a, b NodeID) int {
		return cmp.Or(cmp.Compare(c.timeSinceAck(now, b), c.timeSinceAck(now, a)), cmp.Compare(a, b))
	})
}

// isSilent reports whether a voter was silent for DemoteAfter, and no other voter can reach it. The leader's own view
// is not enough: only the link between the two may be cut (R16).
func (c *Core) isSilent(now Instant, id NodeID) bool {
	k := c.opt.Membership.DemoteAfter
	if k <= 0 || c.timeSinceAck(now, id) < k {
		return false
	}
	// The voter has answered no heartbeat. It may still have sent other messages, to this node or to others.
	return c.isSilentLocally(now, id) && !c.reachedByVoter(now, id)
}

// reachedByVoter reports whether another voter that answers can reach id. A voter that sends no list of reachable
// members counts as reaching it: in doubt nobody is demoted.
func (c *Core) reachedByVoter(now Instant, id NodeID) bool {
	for _, v := range c.hs.Cfg.Voters() {
		if v == id || v == c.hs.ID || !c.recentlyAcked(now, v) {
			continue
		}
		if a := c.acks[v]; !a.reachableKnown || slices.Contains(a.reachable, id) {
			return true
		}
	}
	return false
}
