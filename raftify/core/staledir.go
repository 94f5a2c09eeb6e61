package core

import "errors"

// ErrStaleDir is returned by [New] if the data directory has been found to be a stale copy: it was restored from a
// backup or copied, and lacks state that the node had already reported to others. The node may have forgotten votes and
// acknowledgements, so the directory is never used again.
//
// The usual remedy is to empty the directory, so that the node rejoins from scratch (R3.6). That works only if the
// other members have a leader, so the error text does not recommend it. If most members have stale directories,
// emptying them could destroy the last copy of the data.
var ErrStaleDir = errors.New("the data directory is a stale copy, probably restored from a backup")

// ProvenStaleReason checks whether this node could prove that a member has lost state, if that member started with the
// state s. It returns a description of what is missing, or "" if there is no proof.
//
// Unlike [Core.checkRun], it considers only the evidence that this node could send to the member, such as a
// [Statement], and ignores what it has seen in ordinary messages.
func (c *Core) ProvenStaleReason(s HighWaterMark) string {
	e := c.evidenceMessage(c.peerRecordFor(s.ID, s.Inc))
	return c.checkEvidence(s, &e)
}

// isEvidence reports whether a [Statement], a node's summary of its own earlier state, can be used to prove that a data
// directory is outdated. If the cluster has node keys, the statement must be signed by the accused node, or a single
// forged message could stop a healthy node permanently. Without node keys no signature is required, because an attacker
// could forge any other message just as well (R3.6).
func (c *Core) isEvidence(s *Statement) bool {
	return s != nil && s.Boot > 0 && (len(s.Sig) > 0 || c.opt.Sign == nil)
}

// evidenceMessage returns a [MsgStale], which tells a member that its data directory is outdated. The evidence consists
// of the member's latest [Statement] and [ExitNotice], if this node has them. Even without evidence, the message can
// keep the member from voting; see [Core.stepObjection] (R3.8).
func (c *Core) evidenceMessage(m peerRecord) Message {
	e := Message{Type: MsgStale, Seq: m.refused.session}
	if c.isEvidence(&m.statement) {
		e.Statement = &m.statement
	}
	// A signed exit notice is evidence too, because it proves that the member once reached that boot number. Omit the
	// notice if it is for the very process that this node rejected as outdated, since it then says nothing about
	// earlier state.
	g, ok := c.exitedRuns[m.ID]
	hasSignedNotice := ok && g.Inc == m.Inc && len(g.Sig) > 0
	if hasSignedNotice && g.highWaterMark().run() != m.refused {
		e.ExitNotice = &g.ExitNotice
	}
	return e
}

// checkEvidence compares a node's state s with the [Statement] and the [ExitNotice] in m. If either proves that the
// node once had a later state than s, it returns a description of what is missing. Otherwise it returns "".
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

// sendEvidence tells a member that its data directory is outdated, so that it stops. The message is harmless if it
// arrives late, because a node whose directory is up to date ignores it.
func (c *Core) sendEvidence(m peerRecord) {
	if e := c.evidenceMessage(m); e.Statement != nil || e.ExitNotice != nil || e.Seq != 0 {
		c.sendAfterWrite(c.voteWriteSeq(), m.ID, e, false)
	}
}

// stepStale handles a claim that this node's data directory is an outdated copy. Any node can make that claim, so this
// node abandons its directory only if the message contains evidence (R3.6).
//
// The evidence is compared with this node's state at startup, not with its current state. Reaching a higher term since
// then does not bring back the votes that it has forgotten.
func (c *Core) stepStale(now Instant, m Message) error {
	reason := c.checkEvidence(c.firstStatement.HighWaterMark, &m)
	if reason == "" {
		return c.stepObjection(m)
	}
	c.markDirStale(now, reason)
	return nil
}

// markDirStale permanently marks the data directory as unusable, and drops all unsent messages.
//
// The flag must be written to disk. Every restart increments the boot number, so after enough restarts the other
// members could no longer tell that the directory is outdated (R3.6).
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

// isReplacedIn reports whether cfg lists this node's id with a different incarnation, which means that another data
// directory has taken this node's place. The leader's messages for that id may still arrive here. This node must not
// follow them, because it would look healthy although its acknowledgements are ignored (R3.10).
func (c *Core) isReplacedIn(cfg Configuration) bool {
	m, ok := cfg.Member(c.hs.ID)
	return ok && m.Inc != c.hs.Inc
}

// alarmIfReplaced raises an alarm and forgets the leader if the current configuration lists a different data directory
// under this node's id. It does nothing if old, the previous configuration, also listed a different directory.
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
