package core

import "errors"

// ErrSingleVoter is returned by [Core.Leave] when fewer than two voters would remain.
var ErrSingleVoter = errors.New("fewer than two voters would remain")

// The reasons for which a leader refuses a request to leave. They are sent in the [Message.Seq] of a [MsgLeaveResp].
const (
	leaveUnsafe = iota + 1
	leaveSingleVoter
)

// Leave asks the leader to demote this node to a learner. The node is not promoted again automatically until it has
// restarted (R16). If only one voter would remain, the leader refuses unless toOne is set.
//
// The leader's response is reported as an [EventLeave]. Call Leave repeatedly until then, because a message may be
// lost, or the leader may have to finish another change first.
//
// Leave returns [ErrNotMember] if this node is not a member. The leader itself cannot leave: it gets [ErrSelf], or
// [ErrSingleVoter] if the request would be refused even after a leadership transfer.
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

// reportedFitness returns the [Fitness] that this node reports in its heartbeat acknowledgements. A learner that has
// called [Core.Leave] reports [Leaving], so that no leader promotes it again automatically. This lasts until the
// process restarts.
func (c *Core) reportedFitness() Fitness {
	if c.mem.leaving && !c.isVoter() {
		return Leaving
	}
	return c.fitness
}

// tooFewVotersToLeave reports whether the cluster has too few voters to let one of them leave. The last voter can never
// leave. Going from two voters to one requires toOne, because all data would then depend on a single disk (R16).
func (c *Core) tooFewVotersToLeave(toOne bool) bool {
	voters := len(c.hs.Cfg.Voters())
	return voters < 2 || voters == 2 && !toOne
}

// promotionIsDue reports whether a learner has caught up and will be promoted automatically.
func (c *Core) promotionIsDue(now Instant) bool {
	return c.opt.Membership != nil && c.autopilot.promotionIsDue(c.clusterView(now))
}

// stepLeave handles a member's request to be demoted to a learner (R16). If the outcome is not known yet, it sends no
// response, and relies on the member to repeat the request.
func (c *Core) stepLeave(now Instant, m Message) error {
	if !c.isActiveLeader() {
		return dropErrorf("leave request from %s, but this node is not the leader", m.From)
	}
	if !c.hs.Cfg.IsVoter(m.From) {
		// The member has already been demoted. It may shut down as soon as it receives the confirmation, so confirm
		// only when the demotion will last.
		//
		// A majority must have stored the configuration, or a new leader could undo the demotion. The member must also
		// have reported [Leaving], or it would be promoted again automatically.
		if c.tracker.ack(m.From).fitness == Leaving && c.Settled(now) == nil {
			c.sendWhenDurable(m.From, Message{Type: MsgLeaveResp, OK: true}, false)
		}
		return nil
	}
	// Ignore a request that predates the latest membership change. It may be a delayed message from a node that has
	// since left and been promoted again.
	if !c.autopilot.isCurrent(m.CfgVersion) {
		return dropErrorf("leave request from %s is based on a different member list", m.From)
	}
	if c.tooFewVotersToLeave(m.OK) {
		// Refuse only if no learner is about to be promoted. In a rolling restart, the previously restarted node will
		// soon be a voter again, and the request can succeed then. A newly elected leader does not refuse either,
		// because it may not have heard from the learners yet.
		if !c.promotionIsDue(now) && now.SinceMin(c.tracker.electedAt) >= c.timing.MinElection {
			c.sendWhenDurable(m.From, Message{Type: MsgLeaveResp, Seq: leaveSingleVoter}, false)
		}
		return nil
	}
	err := c.ReconfigureConfirmed(now, Change{Kind: ChangeDemote, Member: Member{ID: m.From, Inc: m.Inc}})
	if errors.Is(err, ErrUnsafe) {
		c.sendWhenDurable(m.From, Message{Type: MsgLeaveResp, Seq: leaveUnsafe}, false)
	} else {
		// The demotion may be waiting for the remaining voters to acknowledge a heartbeat. Mark it, so that
		// [Core.finishLeaves] completes it as soon as they have.
		c.autopilot.recordLeave(m.From)
	}
	return nil
}

// stepLeaveResp emits an event for the leader's response to [Core.Leave]. If the request was refused, this node no
// longer counts as leaving.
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
