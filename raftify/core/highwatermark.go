package core

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// A node whose data directory was restored from a backup has forgotten votes and acknowledgements, and cannot notice
// that by itself. So each node remembers how far the others have come, and refuses a run that begins with less (R3.3).
// This file has that memory. startupcheck.go makes a new run ask before it votes, and staledir.go stops a run that
// was refused.

// Position is the promised position: how much of the application's data a node has acknowledged as durable.
type Position struct {
	Synced Term
	Height uint64
}

// Compare returns -1, 0 or +1.
func (p Position) Compare(o Position) int {
	return cmp.Or(cmp.Compare(p.Synced, o.Synced), cmp.Compare(p.Height, o.Height))
}

// HighWaterMark is what one run of a node has shown to others. On an intact directory Boot, Term, Cfg and Pos never
// fall. So if a later run begins with less, its directory is a stale copy (R3.3).
type HighWaterMark struct {
	ID            NodeID
	Inc           Inc
	Boot, Session uint64
	Term          Term
	Cfg           ConfigVersion
	Pos           Position
}

// Statement is a node's signed description of its own run. Other members store it, and can later prove with it that a
// copy of the directory is stale (R3.4).
type Statement struct {
	HighWaterMark
	// Sig is made with the node's own key, or nil without a key. The driver removes a statement with a wrong
	// signature before the core gets the message. Sig is never modified.
	Sig []byte
}

// runID identifies one run of a directory.
type runID struct{ boot, session uint64 }

func (s HighWaterMark) run() runID { return runID{s.Boot, s.Session} }

// StaleReason compares a run that has shown s with what its incarnation has shown before, o. It returns a description
// of what is missing in s, or "" if nothing is. All checks for stale copies use it: against the node's own record,
// against the memory of its peers, and against evidence (R3.3).
func (s HighWaterMark) StaleReason(o HighWaterMark) string {
	switch {
	case s.ID != o.ID || s.Inc != o.Inc || s.run() == o.run():
		// Different directories are not comparable. Within one run a lower value is only a delayed message.
		return ""
	case s.Boot < o.Boot:
		return fmt.Sprintf("the boot number is %d, but previously reached %d", s.Boot, o.Boot)
	case s.Boot == o.Boot:
		// The sessions differ, so two processes have started from the same state of the directory.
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

// merge returns o's run with the greater values of both.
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

// HighWaterMark returns what this run may have shown to others. All of it is durable.
func (c *Core) HighWaterMark() HighWaterMark {
	return HighWaterMark{
		ID: c.hs.ID, Inc: c.hs.Inc, Boot: c.hs.Boot, Session: c.opt.Session, Term: c.durableTerm,
		Cfg: c.durableCfg.Version, Pos: c.hook.Position(),
	}
}

// signStatement returns a statement, signed if this node has a key.
func (c *Core) signStatement(s HighWaterMark) Statement {
	if c.opt.Sign == nil {
		return Statement{HighWaterMark: s}
	}
	return Statement{s, c.opt.Sign(s)}
}

// peerRecord is what this node remembers of a member.
type peerRecord struct {
	// HighWaterMark names the latest run that counts, and has the greatest values of all runs so far.
	HighWaterMark
	// past is what HighWaterMark was when that run appeared. The run is compared with past, not with its own later
	// values, because its messages may arrive out of order.
	past HighWaterMark
	// ended has the earlier runs that counted, the newest first. It tells a delayed message from a stale copy, which
	// starts with a new session.
	ended [4]runID
	// refused is the latest run that does not count.
	refused runID
	// statement is the latest statement of the member, or zero. Only this field is part of the hard state.
	statement Statement
}

// peerRecordFor returns what this node remembers of an incarnation.
func (c *Core) peerRecordFor(id NodeID, inc Inc) peerRecord {
	if m := c.seen[id]; m.Inc == inc {
		return m
	}
	return peerRecord{HighWaterMark: HighWaterMark{ID: id, Inc: inc}}
}

// markFromHeader returns what the header of a message shows of its sender's run. A header has no configuration version
// and no position. These are filled in with the values that checkRun compares them with, so they neither fail the check
// nor raise the mark.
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

// checkRun returns an error if a run has shown less than its incarnation had shown before, because its directory is
// then a stale copy. Otherwise it raises the remembered mark to s (R3.3).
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
		// A refused run stays refused. It may have reached a higher term since, but what it has forgotten is still
		// lost.
		c.sendEvidence(m)
		return dropErrorf("run %d of %s was rejected", s.Boot, s.ID)
	case reason != "" && slices.Contains(m.ended[:], s.run()):
		// This is a delayed message of a run that once counted, and no reason for an alarm.
		c.sendEvidence(m)
		return dropErrorf("run %d of %s has ended: %s", s.Boot, s.ID, reason)
	case reason != "":
		// The run may have counted so far, because its first messages showed only the boot number and the term. What it
		// has added to the mark is taken back.
		if present {
			m.HighWaterMark = m.past
		}
		m.refused = s.run()
		c.seen[s.ID] = m
		c.dropAcks(s.ID)
		c.emitEvent(Event{
			Kind: EventAlarm, Peer: s.ID, Seq: s.Boot,
			Detail: fmt.Sprintf("ignoring %s, whose data directory is a stale copy and must be replaced: %s",
				s.ID, reason),
		})
		c.sendEvidence(m)
		return dropErrorf("run %d of %s was rejected: %s", s.Boot, s.ID, reason)
	}
	// A new run has appeared, and counts.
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

// dropAcks forgets which configuration and which data a member has acknowledged, since its directory may lack them now.
// The time of its last answer to a heartbeat is kept: a restarted node is sticky, whatever its directory has.
func (c *Core) dropAcks(id NodeID) {
	if a, ok := c.acks[id]; ok {
		a.cfgKey = ConfigVersion{}
		c.acks[id] = a
	}
	c.hook.Forget(id)
}

// Acknowledged checks an acknowledgement of the application's data, after Admit has accepted its message. It returns
// false if an earlier run of the sender has acknowledged more. The sender then runs on a stale copy, and the
// application must ignore the acknowledgement (R3.3).
func (c *Core) Acknowledged(h Header, pos Position) bool {
	s := c.markFromHeader(h)
	s.Pos = pos
	return c.checkRun(s) == nil
}

// stepStatement checks a member's statement of its own present run, and keeps it as evidence against older copies of
// that directory (R3.4).
func (c *Core) stepStatement(h Header, s Statement) error {
	if s.ID != h.From || s.Inc != h.Inc || s.run() != (runID{h.Boot, h.Session}) {
		return dropErrorf("%s sent a statement from another run", h.From)
	}
	if err := c.checkRun(s.HighWaterMark); err != nil {
		return err
	}
	m := c.seen[s.ID]
	// Statements may arrive out of order. Within one run, only one that shows more replaces the stored one.
	old := m.statement.HighWaterMark
	showsMore := old.merge(s.HighWaterMark) != old
	if old.run() != s.run() || showsMore {
		m.statement = s
		c.seen[s.ID] = m
		c.statementsChanged = true
	}
	return nil
}

// statements returns the latest statements of the members, for the hard state.
func (c *Core) statements() []Statement {
	var out []Statement
	for _, m := range c.hs.Cfg.Members {
		if s := c.seen[m.ID].statement; s.Inc == m.Inc && s.Boot > 0 {
			out = append(out, s)
		}
	}
	return out
}

// statementInterval is the interval at which a node repeats its statement to all members.
const statementInterval = time.Second

// nextStatementDelay returns the time until this node has to send its statement: one second after the last one, or one
// heartbeat after it if the term or configuration has changed. A node without other members, or without automatic
// membership, sends none.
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

// statementOutdated reports whether the term or the configuration has changed since this node's latest statement.
func (c *Core) statementOutdated() bool {
	return c.durableTerm != c.ownStatement.Term || c.durableCfg.Version != c.ownStatement.Cfg
}

// tickStatement sends this node's statement to all members when it is due (R3.4).
func (c *Core) tickStatement(now Instant) {
	if c.startupCheck.on || c.nextStatementDelay(now) > 0 {
		return
	}
	c.statementSent = now
	// New statements of other members are part of each write of the hard state. They get a write of their own only
	// after a second without a change. Otherwise each change of the register would cost two writes.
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
