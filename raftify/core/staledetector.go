package core

import (
	"maps"
	"slices"
	"time"
)

// staleDetector remembers the highest state that each other member has reported, to detect a member that restarts from
// a stale copy of its data directory. It also keeps the evidence that can prove this to the member, and this node's own
// [Statement] (R3.3 to R3.6).
type staleDetector struct {
	sign      func(HighWaterMark) []byte // see [Options.Sign]
	heartbeat time.Duration              // see [Timing.Heartbeat]

	seen    map[NodeID]peerRecord
	exited  map[NodeID]exitedRun
	unsaved bool // a member has sent a [Statement] that is not in the hard state yet

	first  Statement // this node's signed [HighWaterMark] from when the process started
	own    Statement // this node's latest signed [HighWaterMark]
	sentAt Instant   // when this node last sent its [Statement] to the members
}

// peerRecord is what this node remembers about another member, to detect whether that member restarts from an outdated
// copy of its data directory. A run is one execution of the member's process.
type peerRecord struct {
	// HighWaterMark contains the highest values that the member has ever reported. Its boot number and session identify
	// the member's current run, which is the latest process that this node has accepted.
	HighWaterMark
	// past is the highest state that the member reported before its latest restart. Messages from its current process
	// are compared with past, not with each other, because they may arrive out of order.
	past HighWaterMark
	// ended lists the member's previously accepted processes, newest first. An outdated message from one of them was
	// merely delayed, and raises no alarm. A process that starts from a restored directory cannot match an entry,
	// because every process has a new random session id.
	ended [4]runID
	// refused identifies the member's latest process that was found to be running on an outdated data directory. All
	// its messages are ignored.
	refused runID
	// statement is the member's latest signed summary of its own state, or zero. It is the only field that is saved in
	// the hard state.
	statement Statement
}

// exitedRun is the [ExitNotice] for a member's most recently exited process, and the time at which it arrived.
type exitedRun struct {
	ExitNotice
	at Instant
}

// newStaleDetector returns the detector for a node that has started with the state start.
func newStaleDetector(opt Options, start HighWaterMark) staleDetector {
	d := staleDetector{
		sign: opt.Sign, heartbeat: opt.Timing.Heartbeat, sentAt: opt.Now,
		seen: map[NodeID]peerRecord{}, exited: map[NodeID]exitedRun{},
	}
	for _, s := range opt.State.Statements {
		d.seen[s.ID] = peerRecord{HighWaterMark: s.HighWaterMark, statement: s}
	}
	d.first = d.signStatement(start)
	d.own = d.first
	return d
}

func (d *staleDetector) clone() staleDetector {
	e := *d
	e.seen = maps.Clone(d.seen)
	e.exited = maps.Clone(d.exited)
	return e
}

// peerRecordFor returns this node's record for a member with the data directory inc, or an empty record if it has none.
func (d *staleDetector) peerRecordFor(id NodeID, inc Inc) peerRecord {
	if m := d.seen[id]; m.Inc == inc {
		return m
	}
	return peerRecord{HighWaterMark: HighWaterMark{ID: id, Inc: inc}}
}

// markFromHeader builds the sender's [HighWaterMark] from a message header, so that [staleDetector.check] can check
// whether the sender has lost state. A header lacks [HighWaterMark.Cfg] and [HighWaterMark.Pos]. They are copied from
// the sender's stored mark, so that they have no effect on the check.
func (d *staleDetector) markFromHeader(h Header) HighWaterMark {
	m := d.peerRecordFor(h.From, h.Inc)
	s := m.HighWaterMark
	if m.run() == (runID{h.Boot, h.Session}) {
		s = m.past
		s.ID = h.From
		s.Inc = h.Inc
	}
	s.Boot = h.Boot
	s.Session = h.Session
	s.Term = h.Term
	return s
}

// check detects a member that has lost state across a restart. It compares s, the state that the member has just
// reported, with what the member reported before it last restarted (R3.3).
//
// If s is behind, either the member is running on an outdated copy of its data directory, or the message is a delayed
// one from an earlier process. check then returns an error, as it does for all further messages from a process on an
// outdated directory. The first time that it rejects such a process, lost describes the missing state. In all other
// cases, it records s.
func (d *staleDetector) check(s HighWaterMark) (lost string, err error) {
	m := d.peerRecordFor(s.ID, s.Inc)
	before := m.HighWaterMark
	present := s.run() == m.run()
	if present {
		before = m.past
	}
	reason := s.StaleReason(before)
	switch {
	case s.run() == m.refused:
		// This process was already found to be running on an outdated data directory, so keep rejecting it. It may have
		// reached a higher term since, but that does not bring back the votes and acknowledgements that it has
		// forgotten.
		return "", dropErrorf("run %d of %s was rejected", s.Boot, s.ID)
	case reason != "" && slices.Contains(m.ended[:], s.run()):
		// This is only a delayed message from before the member restarted, so drop it without raising an alarm.
		return "", dropErrorf("run %d of %s has ended: %s", s.Boot, s.ID, reason)
	case reason != "":
		// The member has lost state. Its earlier messages may have been accepted, because a header reveals only the
		// boot number and the term. In that case, undo their effect on this node's record of the member.
		if present {
			m.HighWaterMark = m.past
		}
		m.refused = s.run()
		d.seen[s.ID] = m
		return reason, dropErrorf("run %d of %s was rejected: %s", s.Boot, s.ID, reason)
	}
	// If this is the first message from a new process, save the state that the member reported before the restart.
	// Later messages are compared with that state.
	if !present {
		m.past = m.HighWaterMark
		copy(m.ended[1:], m.ended[:])
		m.ended[0] = m.run()
	}
	if all := m.merge(s); all != m.HighWaterMark {
		m.HighWaterMark = all
		d.seen[s.ID] = m
	}
	return "", nil
}

// recordStatement keeps a member's [Statement] as evidence. [staleDetector.check] must have accepted its state.
func (d *staleDetector) recordStatement(s Statement) {
	m := d.seen[s.ID]
	// Statements can arrive out of order, so a statement from the same process replaces the stored one only if it
	// contains a higher value.
	old := m.statement.HighWaterMark
	showsMore := old.merge(s.HighWaterMark) != old
	if old.run() != s.run() || showsMore {
		m.statement = s
		d.seen[s.ID] = m
		d.unsaved = true
	}
}

// saveStatements updates [HardState.Statements] to the latest [Statement] from each current member, if any has arrived
// since the last call.
func (d *staleDetector) saveStatements(hs *HardState) {
	if !d.unsaved {
		return
	}
	d.unsaved = false
	hs.Statements = nil
	for _, m := range hs.Cfg.Members {
		if s := d.seen[m.ID].statement; s.Inc == m.Inc && s.Boot > 0 {
			hs.Statements = append(hs.Statements, s)
		}
	}
}

// recordExit keeps the notice n, and reports whether it is newer than the previous notice for that member.
func (d *staleDetector) recordExit(now Instant, n ExitNotice) bool {
	g, ok := d.exited[n.ID]
	isNew := !ok || g.Inc != n.Inc || g.Boot < n.Boot
	if isNew {
		d.exited[n.ID] = exitedRun{n, now}
	}
	return isNew
}

// exitedAt reports whether the process that sent the header h is known to have exited, and when the notice arrived.
func (d *staleDetector) exitedAt(h Header) (at Instant, exited bool) {
	g, ok := d.exited[h.From]
	return g.at, ok && g.Inc == h.Inc && g.Boot == h.Boot && g.Session == h.Session
}

// pruneExits discards the exit notices of data directories that are not in cfg.
func (d *staleDetector) pruneExits(cfg Configuration) {
	maps.DeleteFunc(d.exited, func(id NodeID, g exitedRun) bool { return !cfg.contains(id, g.Inc) })
}

// isEvidence reports whether a [Statement], a node's summary of its own earlier state, can be used to prove that a data
// directory is outdated. If the cluster has node keys, the statement must be signed by the accused node, or a single
// forged message could stop a healthy node permanently. Without node keys no signature is required, because an attacker
// could forge any other message just as well (R3.6).
func (d *staleDetector) isEvidence(s *Statement) bool {
	return s != nil && s.Boot > 0 && (len(s.Sig) > 0 || d.sign == nil)
}

// evidenceMessage returns a [MsgStale], which tells a member that its data directory is outdated. The evidence consists
// of the member's latest [Statement] and [ExitNotice], if this node has them. Even without evidence, the message can
// keep the member from voting; see [Core.stepObjection] (R3.8).
func (d *staleDetector) evidenceMessage(id NodeID, inc Inc) Message {
	m := d.peerRecordFor(id, inc)
	e := Message{Type: MsgStale, Seq: m.refused.session}
	if d.isEvidence(&m.statement) {
		e.Statement = &m.statement
	}
	// A signed exit notice is evidence too, because it proves that the member once reached that boot number. Omit the
	// notice if it is for the very process that this node rejected as outdated, since it then says nothing about
	// earlier state.
	g, ok := d.exited[m.ID]
	hasSignedNotice := ok && g.Inc == m.Inc && len(g.Sig) > 0
	if hasSignedNotice && g.highWaterMark().run() != m.refused {
		e.ExitNotice = &g.ExitNotice
	}
	return e
}

// checkEvidence compares a node's state s with the [Statement] and the [ExitNotice] in m. If either proves that the
// node once had a later state than s, it returns a description of what is missing. Otherwise it returns "".
func (d *staleDetector) checkEvidence(s HighWaterMark, m *Message) string {
	reason := ""
	if d.isEvidence(m.Statement) {
		reason = s.StaleReason(m.Statement.HighWaterMark)
	}
	if m.ExitNotice != nil && len(m.ExitNotice.Sig) > 0 && reason == "" {
		reason = s.StaleReason(m.ExitNotice.highWaterMark())
	}
	return reason
}

// signStatement turns a [HighWaterMark] into a [Statement], which is signed if this node has a key.
func (d *staleDetector) signStatement(s HighWaterMark) Statement {
	if d.sign == nil {
		return Statement{HighWaterMark: s}
	}
	return Statement{s, d.sign(s)}
}

// statementInterval is how often a node sends its [Statement] to all other members.
const statementInterval = time.Second

// statementDelay returns the time until this node must next send its [Statement]. Statements are normally sent once per
// [statementInterval], but the interval drops to one heartbeat interval when the durable term or configuration has
// changed.
func (d *staleDetector) statementDelay(now Instant, term Term, cfg ConfigVersion) time.Duration {
	every := statementInterval
	if term != d.own.Term || cfg != d.own.Cfg {
		every = d.heartbeat
	}
	return every - now.SinceMin(d.sentAt)
}

// renewStatement returns the [Statement] that this node sends now, for its current state s.
//
// save asks for a hard-state write, to store the statements received from other members. It is false if this node's
// term or configuration has just changed: every hard-state write saves them anyway, and frequent configuration changes
// would otherwise cost two writes each.
func (d *staleDetector) renewStatement(now Instant, s HighWaterMark) (own Statement, save bool) {
	d.sentAt = now
	save = d.unsaved && s.Term == d.own.Term && s.Cfg == d.own.Cfg
	if s != d.own.HighWaterMark {
		d.own = d.signStatement(s)
	}
	return d.own, save
}
