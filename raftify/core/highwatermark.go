package core

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// A node whose data directory was restored from a backup has forgotten votes and acknowledgements, and cannot detect
// that by itself. Each node therefore remembers the highest state that every other member has reported, and ignores a
// member that restarts with less (R3.3).
//
// This file maintains those records. startupcheck.go makes a starting node consult the other members before it votes,
// and staledir.go stops a node whose directory turns out to be such a stale copy.

// Position measures how much of the application's data a node has acknowledged as durable, like the term and index of
// the last log entry in Raft. [Position.Synced] is the term of the latest leader whose data the node has adopted, and
// [Position.Height] is the height up to which the node has that data. PROTOCOL.md calls this the promised position.
type Position struct {
	Synced Term
	Height uint64
}

// Compare returns -1 if p is behind o, 0 if they are equal, and +1 if p is ahead. It compares the terms first.
func (p Position) Compare(o Position) int {
	return cmp.Or(cmp.Compare(p.Synced, o.Synced), cmp.Compare(p.Height, o.Height))
}

// HighWaterMark is the highest state that a node has reported to others: its boot number, term, configuration version
// and amount of acknowledged data. The remaining fields identify the data directory and the run (the process) that
// reported it.
//
// None of the four values ever decreases in an intact data directory. If a node restarts with a lower value, its
// directory must be a stale copy, such as a restored backup (R3.3).
type HighWaterMark struct {
	ID            NodeID
	Inc           Inc
	Boot, Session uint64
	Term          Term
	Cfg           ConfigVersion
	Pos           Position
}

// Statement is a node's [HighWaterMark], signed by that node. The other members store it. If the node later starts from
// an older copy of its data directory, they send the statement back as proof that it has lost state (R3.4).
type Statement struct {
	HighWaterMark
	// Sig is the signature made with the node's key, or nil if the cluster has no node keys. The driver removes a
	// statement with an invalid signature before the message reaches the core. The slice must not be modified.
	Sig []byte
}

// runID identifies one run (one execution of the process) among those that have used the same data directory.
type runID struct{ boot, session uint64 }

func (s HighWaterMark) run() runID { return runID{s.Boot, s.Session} }

// StaleReason checks whether a node has lost state across a restart. s is the state that the node reports now, and o is
// the state that it reported earlier. If s is behind o, the result describes what is missing. Otherwise it is "". All
// checks for restored or copied data directories use this comparison (R3.3).
func (s HighWaterMark) StaleReason(o HighWaterMark) string {
	switch {
	case s.ID != o.ID || s.Inc != o.Inc || s.run() == o.run():
		// Marks from different data directories cannot be compared. If both marks come from the same process, a lower
		// value only means that a message was delayed.
		return ""
	case s.Boot < o.Boot:
		return fmt.Sprintf("the boot number is %d, but previously reached %d", s.Boot, o.Boot)
	case s.Boot == o.Boot:
		// The boot numbers are equal but the sessions differ, so two processes have started from the same state of the
		// data directory.
		return fmt.Sprintf("boot number %d was already used by another process", o.Boot)
	case s.Term < o.Term:
		return fmt.Sprintf("the term is %d, but previously reached %d", s.Term, o.Term)
	case s.Cfg.Compare(o.Cfg) < 0:
		return fmt.Sprintf("the configuration version is %d.%d, but previously reached %d.%d",
			s.Cfg.CTerm, s.Cfg.Ver, o.Cfg.CTerm, o.Cfg.Ver)
	case s.Pos.Compare(o.Pos) < 0:
		return fmt.Sprintf("the data ends at height %d in term %d, but the node acknowledged height %d in term %d",
			s.Pos.Height, s.Pos.Synced, o.Pos.Height, o.Pos.Synced)
	}
	return ""
}

// merge returns o with its term, configuration version and position each raised to at least the value in s.
func (s HighWaterMark) merge(o HighWaterMark) HighWaterMark {
	o.Term = max(o.Term, s.Term)
	if o.Cfg.Compare(s.Cfg) < 0 {
		o.Cfg = s.Cfg
	}
	if o.Pos.Compare(s.Pos) < 0 {
		o.Pos = s.Pos
	}
	return o
}

// HighWaterMark returns a summary of this node's state, which other members use to detect a restore from a backup. It
// includes only durable state, so none of its values can decrease in a crash.
func (c *Core) HighWaterMark() HighWaterMark {
	return HighWaterMark{
		ID: c.hs.ID, Inc: c.hs.Inc, Boot: c.hs.Boot, Session: c.opt.Session, Term: c.durableTerm,
		Cfg: c.durableCfg.Version, Pos: c.hook.Position(),
	}
}

// signStatement turns a [HighWaterMark] into a [Statement], which is signed if this node has a key.
func (c *Core) signStatement(s HighWaterMark) Statement {
	if c.opt.Sign == nil {
		return Statement{HighWaterMark: s}
	}
	return Statement{s, c.opt.Sign(s)}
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

// peerRecordFor returns this node's record for a member with the data directory inc, or an empty record if it has none.
func (c *Core) peerRecordFor(id NodeID, inc Inc) peerRecord {
	if m := c.seen[id]; m.Inc == inc {
		return m
	}
	return peerRecord{HighWaterMark: HighWaterMark{ID: id, Inc: inc}}
}

// markFromHeader builds the sender's [HighWaterMark] from a message header, so that [Core.checkRun] can check whether
// the sender has lost state. A header lacks [HighWaterMark.Cfg] and [HighWaterMark.Pos]. They are copied from the
// sender's stored mark, so that they have no effect on the check.
func (c *Core) markFromHeader(h Header) HighWaterMark {
	m := c.peerRecordFor(h.From, h.Inc)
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

// checkRun detects a member that has lost state across a restart. It compares s, the state that the member has just
// reported, with what the member reported before it last restarted (R3.3).
//
// If s is behind, either the member is running on an outdated copy of its data directory, or the message is a delayed
// one from an earlier process. checkRun then returns an error, and sends the member any evidence. It does the same for
// all further messages from a process on an outdated directory. In all other cases, it records s.
func (c *Core) checkRun(s HighWaterMark) error {
	m := c.peerRecordFor(s.ID, s.Inc)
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
		c.sendEvidence(m)
		return dropErrorf("run %d of %s was rejected", s.Boot, s.ID)
	case reason != "" && slices.Contains(m.ended[:], s.run()):
		// This is only a delayed message from before the member restarted, so drop it without raising an alarm.
		c.sendEvidence(m)
		return dropErrorf("run %d of %s has ended: %s", s.Boot, s.ID, reason)
	case reason != "":
		// The member has lost state. Its earlier messages may have been accepted, because a header reveals only the
		// boot number and the term. In that case, undo their effect on this node's record of the member.
		if present {
			m.HighWaterMark = m.past
		}
		m.refused = s.run()
		c.seen[s.ID] = m
		c.tracker.forgetConfig(s.ID)
		c.hook.Forget(s.ID)
		c.emitEvent(Event{
			Kind: EventAlarm, Peer: s.ID, Seq: s.Boot,
			Detail: fmt.Sprintf("ignoring %s, whose data directory is a stale copy and must be replaced: %s",
				s.ID, reason),
		})
		c.sendEvidence(m)
		return dropErrorf("run %d of %s was rejected: %s", s.Boot, s.ID, reason)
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
		c.seen[s.ID] = m
	}
	return nil
}

// Acknowledged checks a member's acknowledgement of the application's data up to pos. Call it after [Core.Admit] has
// accepted the message. It returns false if the member acknowledged more than pos before it restarted. The member has
// then lost data, and the application must ignore the acknowledgement (R3.3).
func (c *Core) Acknowledged(h Header, pos Position) bool {
	s := c.markFromHeader(h)
	s.Pos = pos
	return c.checkRun(s) == nil
}

// stepStatement checks and stores a member's signed summary of its own state. It serves as evidence if the member later
// restarts from an older copy of its data directory (R3.4).
func (c *Core) stepStatement(h Header, s Statement) error {
	if s.ID != h.From || s.Inc != h.Inc || s.run() != (runID{h.Boot, h.Session}) {
		return dropErrorf("%s sent a statement from another run", h.From)
	}
	if err := c.checkRun(s.HighWaterMark); err != nil {
		return err
	}
	m := c.seen[s.ID]
	// Statements can arrive out of order, so a statement from the same process replaces the stored one only if it
	// contains a higher value.
	old := m.statement.HighWaterMark
	showsMore := old.merge(s.HighWaterMark) != old
	if old.run() != s.run() || showsMore {
		m.statement = s
		c.seen[s.ID] = m
		c.statementsChanged = true
	}
	return nil
}

// statements returns the latest [Statement] from each current member, to be saved in the hard state.
func (c *Core) statements() []Statement {
	var out []Statement
	for _, m := range c.hs.Cfg.Members {
		if s := c.seen[m.ID].statement; s.Inc == m.Inc && s.Boot > 0 {
			out = append(out, s)
		}
	}
	return out
}

// statementInterval is how often a node sends its [Statement] to all other members.
const statementInterval = time.Second

// nextStatementDelay returns the time until this node must next send its [Statement]. Statements are normally sent once
// per [statementInterval], but the interval drops to one heartbeat interval when the term or the configuration has
// changed.
//
// A node that has no other members, or no [Options.Membership], sends no statements, so the delay never reaches zero.
func (c *Core) nextStatementDelay(now Instant) time.Duration {
	if c.opt.Membership == nil || len(c.hs.Cfg.Members) < 2 {
		return statementInterval
	}
	every := statementInterval
	if c.statementOutdated() {
		every = c.timing.Heartbeat
	}
	return every - now.SinceMin(c.statementSent)
}

// statementOutdated reports whether the durable term or configuration has changed since this node's latest [Statement].
func (c *Core) statementOutdated() bool {
	return c.durableTerm != c.ownStatement.Term || c.durableCfg.Version != c.ownStatement.Cfg
}

// tickStatement sends a signed summary of this node's state ([Statement]) to all other members when it is due (R3.4).
func (c *Core) tickStatement(now Instant) {
	if c.startupCheck.on || c.nextStatementDelay(now) > 0 {
		return
	}
	c.statementSent = now
	// Request a write to save the [Statement] values received from other members. Skip it if this node's term or
	// configuration has just changed: every hard-state write saves them anyway, and frequent configuration changes
	// would otherwise cost two writes each.
	if c.statementsChanged && !c.statementOutdated() {
		c.writeStatements = true
	}
	if s := c.HighWaterMark(); s != c.ownStatement.HighWaterMark {
		c.ownStatement = c.signStatement(s)
	}
	mine := c.ownStatement
	for _, m := range c.hs.Cfg.Members {
		switch {
		case m.ID == c.hs.ID:
		case c.startupCheckPending(m.ID):
			c.sendAfterWrite(c.voteWriteSeq(), m.ID, c.startupCheckMessage(), false)
		default:
			c.sendAfterWrite(c.voteWriteSeq(), m.ID, Message{Type: MsgPing, Statement: &mine}, false)
		}
	}
}
