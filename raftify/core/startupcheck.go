package core

import (
	"fmt"
	"maps"
	"time"
)

// coldStartTimeouts is Timing.ColdStart in election timeouts.
const coldStartTimeouts = 10

// ColdStart returns how long nodes that have all just started wait for a missing member. They may all have been
// restored from backups, and only the missing member could reveal that (R3.7).
func (t Timing) ColdStart() time.Duration { return coldStartTimeouts * t.MinElection }

// startupCheck asks all members whether they remember more of this node's incarnation than its directory has. The
// directory may be a stale copy, so the node does not vote, campaign or acknowledge data until the check ends (R3.7).
//
// The answers of a majority would prove nothing, since the member that remembers may be the missing one. But to wait
// for all members would let one failed node and one restart stop the cluster. So the check ends in one of three ways:
//
//   - All members have answered.
//   - A member has answered whose own check is over, so it was not restored together with this node. MinElection must
//     have passed too. That gives the others time to answer and costs nothing, because a new run is sticky for so long
//     anyway (R4).
//   - ColdStart has passed since the first contact with a member. The time before does not count, because the network
//     of a restored machine may come up long after the node.
//
// Members that have not answered by then are asked for the rest of the run, see startupCheckPending.
type startupCheck struct {
	on        bool
	start     Instant
	last      Instant         // when the question was sent last
	responded map[NodeID]bool // members that remember no more than the directory has; nil: this run asks nobody
	vouched   bool            // one of them had finished its own check
	coldStart timer           // zero before the first contact
	objected  bool            // a member remembers more and has no evidence: the check never ends
	reported  bool            // EventAwaitsMembers was published
}

func (s *startupCheck) clone() startupCheck {
	d := *s
	d.responded = maps.Clone(s.responded)
	return d
}

// isWaitingFor reports whether the answer of a member is still missing.
func (s *startupCheck) isWaitingFor(id NodeID) bool { return s.responded != nil && !s.responded[id] }

// withholdsAck reports whether the heartbeats of a leader must stay unanswered. A leader that has answered the question
// gets its answers before the check is over, so that the restart of a follower does not cost it the quorum (R3.7).
func (s *startupCheck) withholdsAck(leader NodeID) bool {
	return s.objected || s.on && s.isWaitingFor(leader)
}

// beginStartupCheck is called when a node with a configuration starts, and when a node without one adopts its first.
// A node without automatic membership could not join again with an empty directory, so it does not ask.
func (c *Core) beginStartupCheck(now Instant) {
	if c.opt.Membership == nil || len(c.hs.Cfg.Members) < 2 {
		return
	}
	c.startupCheck = startupCheck{on: true, start: now, responded: map[NodeID]bool{}}
	if c.isVoter() && c.hs.Cfg.Majority() == 1 { // the only voter does not depend on a contact
		c.beginColdStart(now)
	}
}

// beginColdStart starts the wait for missing members, unless it runs already.
func (c *Core) beginColdStart(now Instant) {
	if a := &c.startupCheck; a.on && a.coldStart.after == 0 {
		a.coldStart = timer{now, c.timing.ColdStart()}
	}
}

// endStartupCheck gives this run its rights. It keeps the list of answers, because the missing members are still asked.
func (c *Core) endStartupCheck(now Instant) {
	if c.startupCheck.on {
		c.startupCheck = startupCheck{responded: c.startupCheck.responded}
		c.notifyHook(now)
	}
}

// pendingMembers returns the members that have not answered the question of this run.
func (c *Core) pendingMembers() []NodeID {
	var ids []NodeID
	for _, m := range c.hs.Cfg.Members {
		if m.ID != c.hs.ID && c.startupCheck.isWaitingFor(m.ID) {
			ids = append(ids, m.ID)
		}
	}
	return ids
}

// tickStartupCheck ends the check when its time is over, and repeats the question until then.
func (c *Core) tickStartupCheck(now Instant) {
	a := &c.startupCheck
	if !a.on || a.objected {
		return
	}
	if now.SinceMin(a.start) >= c.timing.MinElection {
		coldStartOver := a.coldStart.after > 0 && a.coldStart.expired(now)
		if a.vouched || coldStartOver {
			c.endStartupCheck(now)
			return
		}
		if !a.reported {
			a.reported = true
			c.emitEvent(Event{Kind: EventAwaitsMembers, Detail: fmt.Sprintf("members %v may remember state that is "+
				"missing from this data directory: delaying elections until they respond, for up to %v after the "+
				"first contact with any member",
				c.pendingMembers(), c.timing.ColdStart())})
		}
	}
	if a.last != (Instant{}) && now.SinceMin(a.last) < c.timing.Heartbeat/2 {
		return
	}
	a.last = now
	for _, m := range c.hs.Cfg.Members {
		// A member that has answered during its own check is asked again, because it may have finished that check
		// since.
		if m.ID != c.hs.ID && (a.isWaitingFor(m.ID) || !a.vouched) {
			c.sendWhenDurable(m.ID, c.startupCheckMessage(), false)
		}
	}
}

// startupCheckMessage returns the message that asks a member whether it remembers more than this run began with.
func (c *Core) startupCheckMessage() Message {
	s := c.firstStatement
	return Message{Type: MsgPing, Seq: c.opt.Session, Statement: &s}
}

// startupCheckPending reports whether a member has yet to compare the beginning of this run with its memory. Until then
// it gets only the first statement. A later one would hide a stale copy, because restored nodes that elect a leader
// soon have a higher term than the member remembers (R3.9).
func (c *Core) startupCheckPending(id NodeID) bool { return c.startupCheck.isWaitingFor(id) }

// checkConfigSender judges the statement that comes with a configuration, before the configuration is adopted. Restored
// nodes may have elected a leader while this node was away. Their configuration then has a greater version, but must
// not replace the one here, which has what they have forgotten (R3.9).
func (c *Core) checkConfigSender(m Message) error {
	if m.Cfg == nil || m.Statement == nil {
		return nil
	}
	// This node remembers only its own members. checkSender deals with all other senders.
	sender, ok := c.hs.Cfg.Member(m.From)
	if !ok || sender.Inc != m.Inc || m.ClusterID != c.hs.ClusterID {
		return nil
	}
	return c.stepStatement(m.Header, *m.Statement)
}

// stepPing handles the three uses of a Ping:
//
//   - With a statement and a Seq it is the question of a startup check. It gets an answer only if the statement shows
//     at least as much as this node remembers (R3.7).
//   - With a statement alone it is the periodic statement, and needs no answer (R3.4).
//   - With neither it only probes whether this node is reachable (R16).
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

// stepPong records that a member remembers no more than this run began with. The answer must repeat this run's session,
// because an answer to an earlier run proves nothing about this one.
func (c *Core) stepPong(now Instant, m Message) {
	a := &c.startupCheck
	if a.responded == nil || a.objected || m.Seq != c.opt.Session {
		return
	}
	a.responded[m.From] = true
	senderStillChecks := m.OK
	a.vouched = a.on && (a.vouched || !senderStillChecks)
	if len(c.pendingMembers()) == 0 {
		c.endStartupCheck(now)
	}
}

// stepObjection handles a member's refusal of this run that comes without evidence. The member has seen messages that
// are newer than its last statement of this node. That is not enough to give the directory up. But the member is
// probably right, so this run never ends its check, and never votes (R3.8).
func (c *Core) stepObjection(m Message) error {
	a := &c.startupCheck
	sender, ok := c.hs.Cfg.Member(m.From)
	fromMember := ok && sender.Inc == m.Inc
	aboutThisRun := m.Seq == c.opt.Session
	tooLate := !a.on || a.objected
	if !fromMember || !aboutThisRun || tooLate {
		return dropErrorf("%s claims without evidence that this directory is a stale copy", m.From)
	}
	a.objected = true
	c.alarm("this node is not voting, because %s reports that this node has lost state; replace the data directory "+
		"if it was restored or copied", m.From)
	return nil
}
