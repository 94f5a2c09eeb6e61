package core

import "errors"

// ErrStaleDir is returned by New for a directory that lacks state which its incarnation has already reported, because
// it was restored from a backup or copied. It may be missing votes and acknowledgements, so it is never used again.
//
// With an empty directory the node rejoins as a new incarnation (R3.6), but only if the other members have a leader.
// If a majority is stale, their directories may contain the last copy of the data, so the message gives no advice.
var ErrStaleDir = errors.New("the data directory is a stale copy, probably restored from a backup")

// ProvenStaleReason returns what a run lacks according to the evidence that this node has, or "". Unlike checkRun it
// uses only what would convince that run itself.
func (c *Core) ProvenStaleReason(s HighWaterMark) string {
	e := c.evidenceMessage(c.peerRecordFor(s.ID, s.Inc))
	return c.checkEvidence(s, &e)
}

// isEvidence reports whether a statement can prove that a directory is a stale copy. In a cluster with node keys it
// needs the signature of the accused node, or one false message could stop a healthy node for good. In a cluster
// without keys a forger could send any other message in any node's name as well (R3.6).
func (c *Core) isEvidence(s *Statement) bool {
	return s != nil && s.Boot > 0 && (len(s.Sig) > 0 || c.opt.Sign == nil)
}

// evidenceMessage returns a MsgStale for a member, with the statement and the exit notice that this node has of its
// runs. Seq names the refused run, which makes the message an objection if it has no evidence (R3.8).
func (c *Core) evidenceMessage(m peerRecord) Message {
	e := Message{Type: MsgStale, Seq: m.refused.session}
	if c.isEvidence(&m.statement) {
		e.Statement = &m.statement
	}
	// A signed exit notice proves that its run has existed. The notice of the refused run itself proves nothing against
	// that run.
	g, ok := c.exitedRuns[m.ID]
	hasSignedNotice := ok && g.Inc == m.Inc && len(g.Sig) > 0
	if hasSignedNotice && g.highWaterMark().run() != m.refused {
		e.ExitNotice = &g.ExitNotice
	}
	return e
}

// checkEvidence returns what a run lacks according to the evidence in a message, or "".
func (c *Core) checkEvidence(s HighWaterMark, m *Message) string {
	reason := ""
	if c.isEvidence(m.Statement) {
		reason = s.StaleReason(m.Statement.HighWaterMark)
	}
	if m.ExitNotice != nil && len(m.ExitNotice.Sig) > 0 && reason == "" {
		reason = s.StaleReason(m.ExitNotice.highWaterMark())
	}
	return reason
}

// sendEvidence sends a member the evidence against its refused run, so that the run stops. The message does no harm if
// it arrives late: a run that has at least as much as the evidence ignores it.
func (c *Core) sendEvidence(m peerRecord) {
	if e := c.evidenceMessage(m); e.Statement != nil || e.ExitNotice != nil || e.Seq != 0 {
		c.sendAfterWrite(c.voteWriteSeq(), m.ID, e, false)
	}
}

// stepStale handles the claim that this directory is a stale copy. Any node may send the claim, so this node gives its
// directory up only for evidence (R3.6). It compares the evidence with the state in which this run began, because later
// progress does not bring back what the copy has forgotten.
func (c *Core) stepStale(now Instant, m Message) error {
	reason := c.checkEvidence(c.firstStatement.HighWaterMark, &m)
	if reason == "" {
		return c.stepObjection(m)
	}
	c.markDirStale(now, reason)
	return nil
}

// markDirStale marks this directory as unusable, and drops all messages that have not left yet. The mark is durable.
// Otherwise each restart would raise the boot number, until the directory could pass for the latest one (R3.6).
func (c *Core) markDirStale(now Instant, reason string) {
	c.stepDown(now, "data directory is a stale copy", 0)
	c.hs.Stale = true
	c.dirty = true
	c.nextWrite.stale = reason
	c.out = nil
	c.held = nil
	c.leader = ""
	c.endStartupCheck(now)
	c.notifyHook(now)
}

// isReplacedIn reports whether a configuration has another incarnation under this node's id. The leader's messages for
// that incarnation arrive here. If this node followed them it would look healthy, although none of its acknowledgements
// counts (R3.10).
func (c *Core) isReplacedIn(cfg Configuration) bool {
	m, ok := cfg.Member(c.hs.ID)
	return ok && m.Inc != c.hs.Inc
}

// alarmIfReplaced raises an alarm and forgets the leader, if the change from old to the current configuration has
// replaced this incarnation.
func (c *Core) alarmIfReplaced(old Configuration) {
	if !c.isReplacedIn(c.hs.Cfg) || c.isReplacedIn(old) {
		return
	}
	c.leader = ""
	c.emitEvent(Event{
		Kind: EventAlarm, Peer: c.hs.ID, Seq: c.hs.Boot,
		Detail: "the cluster knows this node by a different data directory: replace this directory if the node does " +
			"not rejoin by itself",
	})
}
