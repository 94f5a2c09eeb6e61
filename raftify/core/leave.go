package core

import (
	"errors"
	"slices"
)

// ErrSingleVoter is returned when a Leave would leave fewer than two voters.
var ErrSingleVoter = errors.New("fewer than two voters would remain")

// The reasons for the refusal of a Leave, in LeaveResp.Seq.
const (
	leaveUnsafe = iota + 1
	leaveSingleVoter
)

// Leave asks the leader to demote this node to a learner for the rest of this run (R16). The leader refuses the step
// from two voters to one, unless toOne is set. An EventLeave reports the answer. The caller repeats Leave until then,
// since a message may be lost, and the leader may have to finish an earlier change first.
//
// Leave returns ErrNotMember on a node that is not a member. On the leader it returns ErrSelf, or ErrSingleVoter if a
// successor would refuse the request.
func (c *Core) Leave(now Instant, toOne bool) error {
	if _, ok := c.hs.Cfg.Member(c.hs.ID); !ok {
		return ErrNotMember
	}
	if c.role == RoleLeader {
		if c.tooFewVotersToLeave(toOne) && !c.promotionIsDue(now) {
			return ErrSingleVoter
		}
		return ErrSelf
	}
	c.mem.leaving = true
	if c.leader != "" {
		c.sendWhenDurable(c.leader, Message{Type: MsgLeave, CfgVersion: c.hs.Cfg.Version, OK: toOne}, false)
	}
	c.runCommands(now)
	return nil
}

// reportedFitness returns the fitness for an HBAck. A run that has left reports Leaving, which keeps every leader from
// promoting it. The next run of the node is an ordinary learner.
func (c *Core) reportedFitness() Fitness {
	if c.mem.leaving && !c.isVoter() {
		return Leaving
	}
	return c.fitness
}

// tooFewVotersToLeave reports whether the number of voters forbids a Leave of one of them. The last voter can never
// leave. With a single voter all data rests on one disk, so the step from two to one needs toOne (R16).
func (c *Core) tooFewVotersToLeave(toOne bool) bool {
	voters := len(c.hs.Cfg.Voters())
	return voters < 2 || voters == 2 && !toOne
}

// promotionIsDue reports whether a learner has caught up and will be promoted automatically.
func (c *Core) promotionIsDue(now Instant) bool {
	return c.opt.Membership != nil && slices.ContainsFunc(c.hs.Cfg.Members, func(m Member) bool {
		return !m.Voter && c.shouldPromote(m.ID) && c.isCaughtUp(now, m.ID)
	})
}

// stepLeave demotes a member at its own request (R16). Where it returns without an answer, the member repeats the
// request.
func (c *Core) stepLeave(now Instant, m Message) error {
	if !c.isActiveLeader() {
		return dropErrorf("leave request from %s, but this node is not the leader", m.From)
	}
	if !c.hs.Cfg.IsVoter(m.From) {
		// The demotion is installed. It is confirmed only when it is settled, so that no change of the leader can undo
		// it after the member has stopped. The member must also have reported Leaving, or it would be promoted again.
		if c.acks[m.From].fitness == Leaving && c.Settled(now) == nil {
			c.sendWhenDurable(m.From, Message{Type: MsgLeaveResp, OK: true}, false)
		}
		return nil
	}
	// The request is from before the latest change of the members. It may be a delayed one, and the node may have been
	// promoted again since.
	if m.CfgVersion.Compare(c.mem.since) < 0 {
		return dropErrorf("leave request from %s is based on a different member list", m.From)
	}
	if c.tooFewVotersToLeave(m.OK) {
		// In a rolling restart the previous node is about to get its vote back, and then this one may leave. So the
		// request is refused only if no promotion is due. A new leader cannot judge that yet.
		if !c.promotionIsDue(now) && now.SinceMin(c.electedAt) >= c.timing.MinElection {
			c.sendWhenDurable(m.From, Message{Type: MsgLeaveResp, Seq: leaveSingleVoter}, false)
		}
		return nil
	}
	err := c.ReconfigureConfirmed(now, Change{Kind: ChangeDemote, Member: Member{ID: m.From, Inc: m.Inc}})
	if errors.Is(err, ErrUnsafe) {
		c.sendWhenDurable(m.From, Message{Type: MsgLeaveResp, Seq: leaveUnsafe}, false)
	} else if w, ok := c.mem.removals[m.From]; ok {
		// The removal waits for the answers of the remaining voters. finishLeaves completes it when they arrive.
		w.requestedByMember = true
		c.mem.removals[m.From] = w
	}
	return nil
}

// stepLeaveResp reports the leader's answer to a Leave. After a refusal this node is an ordinary member again.
func (c *Core) stepLeaveResp(m Message) error {
	if m.From != c.leader {
		return dropErrorf("leave response from %s, but the leader is %q", m.From, c.leader)
	}
	e := Event{Kind: EventLeave, Peer: m.From}
	switch {
	case m.OK:
	case m.Seq == leaveUnsafe:
		e.Detail = ErrUnsafe.Error()
	case m.Seq == leaveSingleVoter:
		e.Detail = ErrSingleVoter.Error()
	default:
		return dropErrorf("leave response has the unknown result %d", m.Seq)
	}
	c.mem.leaving = c.mem.leaving && m.OK
	c.emitEvent(e)
	return nil
}
