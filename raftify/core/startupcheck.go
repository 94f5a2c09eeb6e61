package core

import (
	"fmt"
	"maps"
	"slices"
	"time"
)

// coldStartTimeouts is the duration of [Timing.ColdStart], in election timeouts.
const coldStartTimeouts = 10

// ColdStart returns how long the nodes wait for a missing member before they elect a leader, if all of them have just
// started. They may all have been restored from backups, and only the missing member could reveal that (R3.7).
func (t Timing) ColdStart() time.Duration { return coldStartTimeouts * t.MinElection }

// startupCheck is the state of the check with which a starting node detects that its data directory was restored from a
// backup. The node sends its [HighWaterMark] to all members, and each member responds with [MsgPong], or with
// [MsgStale] if it remembers a higher mark. Until the check ends, the node does not vote, campaign or acknowledge data
// (R3.7).
//
// Responses from a majority would prove nothing, because the missing member may be the only one that remembers. But if
// the node always waited for every member, one failed node plus one restart would stop the cluster. The check therefore
// ends in one of three ways:
//
//   - All members have responded.
//   - A member that has finished its own check has responded, and [Timing.MinElection] has passed since startup. That
//     member was not restored together with this node. The delay gives the others time to respond, and costs nothing,
//     because a node refuses votes for that long after it starts anyway (R4).
//   - [Timing.ColdStart] has passed since the first contact with any member. Earlier time does not count, because a
//     restored machine's network may come up long after the node has started.
//
// The node keeps asking any members that have not responded by then; see [startupCheck.isWaitingFor].
type startupCheck struct {
	on        bool
	start     Instant
	last      Instant         // when this node last sent its requests to the members
	responded map[NodeID]bool // the members that have confirmed this node's state; nil if no check was started
	vouched   bool            // a member has responded after finishing its own [startupCheck]
	coldStart timer           // limits the wait for missing members; zero until the first contact with any member
	objected  bool            // a member has claimed that this node lost data, so this check must never pass
	reported  bool            // whether [EventAwaitsMembers] has already been emitted
}

func (s *startupCheck) clone() startupCheck {
	d := *s
	d.responded = maps.Clone(s.responded)
	return d
}

// isWaitingFor reports whether the member id has yet to confirm that this node started with an up-to-date data
// directory. Until it does, this node sends it only the [Statement] (signed summary) of its state at startup.
//
// A later statement could hide the loss of state. For example, if two nodes are restored from backups and elect a
// leader, they soon reach a higher term than the third member remembers (R3.9).
func (s *startupCheck) isWaitingFor(id NodeID) bool { return s.responded != nil && !s.responded[id] }

// withholdsAck reports whether this node must not acknowledge the given leader's heartbeats, because its own data
// directory may have been restored from a backup.
//
// It is enough for that leader to confirm that the directory is up to date. Waiting for all members could cost the
// leader its quorum whenever a follower restarts (R3.7). But if a member has claimed during the [startupCheck] that
// this node lost state (see [Core.stepObjection]), the result is always true.
func (s *startupCheck) withholdsAck(leader NodeID) bool {
	return s.objected || s.on && s.isWaitingFor(leader)
}

// pending returns those of the other members that have not yet confirmed that this node's data directory is up to date.
func (s *startupCheck) pending(others []NodeID) []NodeID {
	return slices.DeleteFunc(others, func(id NodeID) bool { return !s.isWaitingFor(id) })
}

// beginColdStart starts the timer that limits how long the check waits for missing members, unless the timer is already
// running.
func (s *startupCheck) beginColdStart(now Instant, t Timing) {
	if s.on && s.coldStart.after == 0 {
		s.coldStart = timer{now, t.ColdStart()}
	}
}

// startupVerdict is the result of [startupCheck.tick].
type startupVerdict struct {
	over    bool     // the node has waited long enough for the members
	overdue bool     // the check has just started to delay elections, which the operator should be told
	ask     []NodeID // the members to send a request to
}

// tick decides what a running check must do now. others are all members except this node.
func (s *startupCheck) tick(now Instant, t Timing, others []NodeID) (v startupVerdict) {
	if s.objected {
		return v
	}
	if now.SinceMin(s.start) >= t.MinElection {
		coldStartOver := s.coldStart.after > 0 && s.coldStart.expired(now)
		if s.vouched || coldStartOver {
			return startupVerdict{over: true}
		}
		v.overdue = !s.reported
		s.reported = true
	}
	if s.last == (Instant{}) || now.SinceMin(s.last) >= t.Heartbeat/2 {
		s.last = now
		// This check can end sooner if a member responds after finishing its own check. Until one does, ask even the
		// members that have already responded, because they may have finished since.
		v.ask = others
		if s.vouched {
			v.ask = s.pending(others)
		}
	}
	return v
}

// recordResponse records that the member id remembers no later state of this node. stillChecking is true if the member
// has not finished its own check. It reports whether all of the other members have now responded.
func (s *startupCheck) recordResponse(id NodeID, stillChecking bool, others []NodeID) (complete bool) {
	if s.responded == nil || s.objected {
		return false
	}
	s.responded[id] = true
	s.vouched = s.on && (s.vouched || !stillChecking)
	return len(s.pending(others)) == 0
}

// recordObjection prevents the check from ever passing. It returns false if the check has ended, or has already
// received an objection.
func (s *startupCheck) recordObjection() bool {
	if !s.on || s.objected {
		return false
	}
	s.objected = true
	return true
}

// beginStartupCheck starts asking the members whether this node's data directory is outdated (see [startupCheck]). It
// is called when a node starts, and again when it adopts its first configuration.
//
// The check is skipped if there are no other members to ask. It is also skipped without [Options.Membership], because a
// node that failed it could not rejoin with an empty directory.
func (c *Core) beginStartupCheck(now Instant) {
	if c.opt.Membership == nil || len(c.hs.Cfg.Members) < 2 {
		return
	}
	c.startupCheck = startupCheck{on: true, start: now, responded: map[NodeID]bool{}}
	if c.isVoter() && c.hs.Cfg.isSoleVoter(c.hs.ID) { // a sole voter needs no other member, so its wait starts now
		c.startupCheck.beginColdStart(now, c.timing)
	}
}

// endStartupCheck ends the check for an outdated data directory ([startupCheck]), so that this node may vote, campaign
// and acknowledge data. It keeps the record of which members have responded, because the node continues to ask the
// others.
func (c *Core) endStartupCheck(now Instant) {
	if c.startupCheck.on {
		c.startupCheck = startupCheck{responded: c.startupCheck.responded}
		c.notifyHook(now)
	}
}

// tickStartupCheck periodically asks the members whether this node's data directory is outdated. It ends the
// [startupCheck] once the node has waited long enough for their responses.
func (c *Core) tickStartupCheck(now Instant) {
	if !c.startupCheck.on {
		return
	}
	v := c.startupCheck.tick(now, c.timing, c.hs.Cfg.others(c.hs.ID))
	if v.over {
		c.endStartupCheck(now)
	}
	if v.overdue {
		c.emitEvent(Event{Kind: EventAwaitsMembers, Detail: fmt.Sprintf("members %v may remember state that is "+
			"missing from this data directory: delaying elections until they respond, for up to %v after the "+
			"first contact with any member",
			c.startupCheck.pending(c.hs.Cfg.others(c.hs.ID)), c.timing.ColdStart())})
	}
	for _, id := range v.ask {
		c.sendWhenDurable(id, c.startupCheckMessage(), false)
	}
}

// startupCheckMessage returns the message that asks a member whether this node's data directory is outdated. It carries
// a summary of this node's state at startup, for the receiver to compare with the state that it remembers.
func (c *Core) startupCheckMessage() Message {
	s := c.stale.first
	return Message{Type: MsgPing, Seq: c.opt.Session, Statement: &s}
}

// checkConfigSender returns an error if a message carries a configuration, and the accompanying [Statement] shows that
// the sender was restored from a backup. It must run before the configuration is adopted.
//
// For example, two restored nodes may have elected a leader while this node was offline. Their configuration then has a
// greater version, but adopting it would overwrite the changes that they have forgotten (R3.9).
func (c *Core) checkConfigSender(m Message) error {
	if m.Cfg == nil || m.Statement == nil {
		return nil
	}
	// This node remembers the earlier state only of its own members, so it has nothing to compare for any other sender.
	// [Core.checkSender] handles those.
	sender, ok := c.hs.Cfg.Member(m.From)
	if !ok || sender.Inc != m.Inc || m.ClusterID != c.hs.ClusterID {
		return nil
	}
	return c.stepStatement(m.Header, *m.Statement)
}

// stepPing handles a [MsgPing], which has three uses:
//
//   - A ping with a [Statement] and a nonzero [Message.Seq] is a request from the sender's [startupCheck]. This node
//     responds only if it does not remember a later state of the sender (R3.7).
//   - A ping with only a statement is the sender's periodic report of its state, and needs no response (R3.4).
//   - A ping with neither checks whether this node is reachable, and always gets a response (R16).
func (c *Core) stepPing(m Message) error {
	switch {
	case m.Statement != nil:
		if err := c.stepStatement(m.Header, *m.Statement); err != nil {
			return err
		}
		if m.Seq == 0 {
			return nil
		}
	case m.Seq != 0:
		return dropErrorf("startup check from %s has no statement", m.From)
	}
	c.sendAfterWrite(c.voteWriteSeq(), m.From, Message{Type: MsgPong, Seq: m.Seq, OK: c.startupCheck.on}, false)
	return nil
}

// stepPong records a member's response to the [startupCheck], which confirms that the member remembers no later state
// of this node. The response must echo this process's random [Options.Session], because a response from before a
// restart says nothing about the data directory that is in use now.
func (c *Core) stepPong(now Instant, m Message) {
	if m.Seq == c.opt.Session && c.startupCheck.recordResponse(m.From, m.OK, c.hs.Cfg.others(c.hs.ID)) {
		c.endStartupCheck(now)
	}
}

// stepObjection handles an objection: a member's claim, without evidence, that this node has lost state. A member has
// no evidence if it saw the lost state only in ordinary messages, and not in a signed [Statement].
//
// Without evidence, the node does not abandon its data directory. But the member is probably right, so the node never
// finishes its [startupCheck], and does not vote for as long as this process runs (R3.8). An objection that arrives
// after the check has ended is ignored.
func (c *Core) stepObjection(m Message) error {
	aboutThisRun := m.Seq == c.opt.Session
	if !c.hs.Cfg.contains(m.From, m.Inc) || !aboutThisRun || !c.startupCheck.recordObjection() {
		return dropErrorf("%s claims without evidence that this directory is a stale copy", m.From)
	}
	c.alarm("this node is not voting, because %s reports that this node has lost state; replace the data directory "+
		"if it was restored or copied", m.From)
	return nil
}
