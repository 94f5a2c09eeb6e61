package core

import (
	"cmp"
	"slices"
	"time"
)

// This file has the changes of the members that a leader makes by itself (R16, R17), see [Membership].

// caughtUpTimeouts is how long a learner must have been caught up before its promotion, in election timeouts (R17).
const caughtUpTimeouts = 2

// tickMembers does the periodic work of the membership.
func (c *Core) tickMembers(now Instant) {
	k, leads := c.opt.Membership, c.role == RoleLeader && !c.takingOver
	if leads {
		c.noteCaughtUp(now)
	}
	if k == nil {
		return
	}
	if leads {
		c.changeAutomatically(now)
	}
	if now.SinceMin(c.mem.joinSent) >= 2*c.timing.MinElection && (c.hasMoved() || c.longWithoutLeader(now)) {
		c.mem.joinSent = now
		c.sendJoins()
	}
	if k.DemoteAfter > 0 && c.hs.Cfg.Version.Ver > 0 && now.SinceMin(c.mem.pingSent) >= c.timing.MinElection {
		c.mem.pingSent = now
		for _, m := range c.hs.Cfg.Members {
			if m.ID != c.hs.ID && now.SinceMin(c.mem.heard[m.ID].at) >= c.timing.MinElection {
				c.sendDurable(m.ID, Message{Type: MsgPing}, false)
			}
		}
	}
}

// isCaughtUp reports whether a learner answers and has all but the newest blocks of this leader.
func (c *Core) isCaughtUp(now Instant, id NodeID) bool {
	return c.answers(now, id) && c.acks[id].cfgKey.Compare(c.mem.since) >= 0 && c.hook.CaughtUp(id)
}

// noteCaughtUp notes since when each learner has been caught up.
func (c *Core) noteCaughtUp(now Instant) {
	for _, m := range c.hs.Cfg.Members {
		if _, ok := c.mem.caughtUp[m.ID]; m.Voter || !c.isCaughtUp(now, m.ID) {
			delete(c.mem.caughtUp, m.ID)
		} else if !ok {
			c.mem.caughtUp = setBounded(c.mem.caughtUp, m.ID, now)
		}
	}
}

// changeAutomatically takes the next automatic step, if one is due and R14 allows it: nodes join first, then learners
// are promoted, then silent voters are demoted.
func (c *Core) changeAutomatically(now Instant) {
	for id, j := range c.mem.joinRequests {
		if now.SinceMin(j.at) > 10*c.timing.MinElection {
			delete(c.mem.joinRequests, id)
		}
	}
	if c.settled() != nil {
		return
	}
	paused := c.mem.paused && !c.hook.AwaitsVoters()
	if c.admitNext(now, paused) || paused {
		return
	}
	for _, id := range sortedKeys(c.mem.caughtUp) {
		if c.mayPromote(now, id) && c.tryChange(now, ChangePromote, Member{ID: id}) {
			return
		}
	}
	if id := c.voterToDemote(now); id != "" {
		c.tryChange(now, ChangeDemote, Member{ID: id}) // after an error it tries again with the next tick
	}
}

// PendingVotes returns the members whose votes this leader may soon change by itself: the learners that answer and are
// promoted once they have caught up (R17), and the voter that is demoted next (R16).
func (c *Core) PendingVotes(now Instant) (ids []NodeID) {
	if c.role != RoleLeader || c.opt.Membership == nil {
		return nil
	}
	for _, m := range c.hs.Cfg.Members {
		if !m.Voter && c.answers(now, m.ID) && c.wantedAsVoter(m.ID) {
			ids = append(ids, m.ID)
		}
	}
	if id := c.voterToDemote(now); id != "" {
		ids = append(ids, id)
	}
	return ids
}

// mayPromote reports whether a learner that is caught up may be promoted (R17).
func (c *Core) mayPromote(now Instant, id NodeID) bool {
	return c.wantedAsVoter(id) && now.SinceMin(c.mem.caughtUp[id]) >= c.promoteAfter()
}

// wantedAsVoter reports whether a learner is promoted once it has caught up. MaxVoters does not limit members that an
// operator has invited.
func (c *Core) wantedAsVoter(id NodeID) bool {
	admission, _ := c.hs.Cfg.Admission(id)
	wanted := admission.State == AdmissionMember || len(c.hs.Cfg.Voters()) < c.opt.Membership.MaxVoters
	return wanted && admission.State != AdmissionNoVote && c.acks[id].fitness != Leaving
}

// promoteAfter returns how long a learner must have been caught up before its promotion.
func (c *Core) promoteAfter() time.Duration {
	if c.hook.AwaitsVoters() {
		return 0
	}
	return caughtUpTimeouts * c.timing.MinElection
}

// voterToDemote returns the voter that has been silent for the longest time, if demoting it leads to an odd number of
// at least three voters (R16). Otherwise it returns "". Voters that the application calls outdated count as silent,
// also without DemoteAfter: they take part in no majority, and the others could survive one failure less.
func (c *Core) voterToDemote(now Instant) NodeID {
	voters := c.hs.Cfg.Voters()
	var silent []NodeID
	for _, id := range voters {
		if id != c.hs.ID && (c.hook.Outdated(id) || c.isSilent(now, id)) {
			silent = append(silent, id)
		}
	}
	need := 1
	if len(voters)%2 == 1 {
		need = 2
	}
	if len(voters) < 4 || len(silent) < need {
		return ""
	}
	return slices.MinFunc(silent, func(a, b NodeID) int {
		return cmp.Or(cmp.Compare(c.silentSince(now, b), c.silentSince(now, a)), cmp.Compare(a, b))
	})
}

// isSilent reports whether a voter was silent for DemoteAfter, and no other voter can reach it.
func (c *Core) isSilent(now Instant, id NodeID) bool {
	k := c.opt.Membership.DemoteAfter
	return k > 0 && c.silentSince(now, id) >= k && c.silentHere(now, id) && !c.reachedByVoter(now, id)
}

// reachedByVoter reports whether a voter that answers can reach id, or sends no list of reachable members.
func (c *Core) reachedByVoter(now Instant, id NodeID) bool {
	for _, v := range c.hs.Cfg.Voters() {
		if v == id || v == c.hs.ID || !c.answers(now, v) {
			continue
		}
		if a := c.acks[v]; !a.reachableKnown || slices.Contains(a.reachable, id) {
			return true
		}
	}
	return false
}
