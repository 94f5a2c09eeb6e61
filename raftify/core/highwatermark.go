package core

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// Position is the promised position: how much of the application's data a node has acknowledged as durable.
type Position struct {
	Synced Term
	Height uint64
}

// Compare returns -1, 0 or +1.
func (p Position) Compare(o Position) int {
	return cmp.Or(cmp.Compare(p.Synced, o.Synced), cmp.Compare(p.Height, o.Height))
}

// HighWaterMark is what one run of a node has shown to others. A later run of the same directory must begin with at
// least as much, otherwise the directory is a stale copy (R3).
type HighWaterMark struct {
	ID            NodeID
	Inc           Inc
	Boot, Session uint64
	Term          Term
	Cfg           ConfigVersion
	Pos           Position
}

// Statement is a node's signed description of its own run.
type Statement struct {
	HighWaterMark
	// Sig is made with the node's own key, or nil without a key. The driver removes a statement with a wrong
	// signature before the core gets the message. Sig is never modified.
	Sig []byte
}

// run identifies one run of a directory.
type run struct{ boot, session uint64 }

func (s HighWaterMark) run() run { return run{s.Boot, s.Session} }

// Lacks compares a run that has shown s with what its incarnation has shown before, o. It returns what is missing in
// s, or "". All checks for stale copies of a directory use it: with the node's own records, with the memory of its
// peers, and with evidence.
func (s HighWaterMark) Lacks(o HighWaterMark) string {
	switch {
	case s.ID != o.ID || s.Inc != o.Inc || s.run() == o.run():
		return ""
	case s.Boot < o.Boot:
		return fmt.Sprintf("it is run %d of this directory, but run %d was seen before", s.Boot, o.Boot)
	case s.Boot == o.Boot:
		return fmt.Sprintf("another run %d of this directory was seen before", o.Boot)
	case s.Term < o.Term:
		return fmt.Sprintf("it is in term %d, but was in term %d before", s.Term, o.Term)
	case s.Cfg.Compare(o.Cfg) < 0:
		return fmt.Sprintf("it has configuration %d.%d, but had %d.%d before", s.Cfg.CTerm, s.Cfg.Ver, o.Cfg.CTerm,
			o.Cfg.Ver)
	case s.Pos.Compare(o.Pos) < 0:
		return fmt.Sprintf("it has data up to %d of term %d, but acknowledged %d of term %d before",
			s.Pos.Height, s.Pos.Synced, o.Pos.Height, o.Pos.Synced)
	}
	return ""
}

// with returns o's run with the greater values of both.
func (s HighWaterMark) with(o HighWaterMark) HighWaterMark {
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

// memory is what this node remembers of a member.
type memory struct {
	HighWaterMark               // the newest run that counts, with the greatest values of all runs so far
	past          HighWaterMark // the same when that run began
	ended         [4]run        // earlier runs that counted, the newest first; a stale copy has none of them
	refused       run           // the newest run that does not count
	// statement is the newest statement of the member, or zero. It is part of the hard state.
	statement Statement
}

// memoryOf returns what this node remembers of an incarnation.
func (c *Core) memoryOf(id NodeID, inc Inc) memory {
	if m := c.seen[id]; m.Inc == inc {
		return m
	}
	return memory{HighWaterMark: HighWaterMark{ID: id, Inc: inc}}
}

// shownBy returns what the header of a message shows of its sender's run. Values that are not in the header are taken
// from memory.
func (c *Core) shownBy(h Header) HighWaterMark {
	m := c.memoryOf(h.From, h.Inc)
	s := m.HighWaterMark
	if m.run() == (run{h.Boot, h.Session}) {
		s = m.past
		s.ID, s.Inc = h.From, h.Inc
	}
	s.Boot = h.Boot
	s.Session = h.Session
	s.Term = h.Term
	return s
}

// checkRun decides whether a run counts: it must have shown at least as much as its incarnation had shown before
// (R3).
func (c *Core) checkRun(s HighWaterMark) error {
	m := c.memoryOf(s.ID, s.Inc)
	before, present := m.HighWaterMark, s.run() == m.run()
	if present {
		before = m.past
	}
	why := s.Lacks(before)
	switch {
	case s.run() == m.refused:
		c.sendEvidence(m)
		return dropped("run %d of %s does not count", s.Boot, s.ID)
	case why != "" && slices.Contains(m.ended[:], s.run()): // a late message
		c.sendEvidence(m)
		return dropped("run %d of %s has ended: %s", s.Boot, s.ID, why)
	case why != "":
		if present {
			m.HighWaterMark = m.past
		}
		m.refused = s.run()
		c.seen[s.ID] = m
		c.dropAcks(s.ID)
		c.event(Event{
			Kind: EventAlarm, Peer: s.ID, Seq: s.Boot,
			Detail: fmt.Sprintf("%s runs on a stale copy of its data directory: %s. "+
				"It is ignored. Stop it, move its data directory aside and start it again", s.ID, why),
		})
		c.sendEvidence(m)
		return dropped("run %d of %s does not count: %s", s.Boot, s.ID, why)
	}
	if !present {
		m.past = m.HighWaterMark
		copy(m.ended[1:], m.ended[:])
		m.ended[0] = m.run()
	}
	if all := m.with(s); all != m.HighWaterMark {
		m.HighWaterMark = all
		c.seen[s.ID] = m
	}
	return nil
}

// dropAcks drops the acknowledgements of a member, since its directory may lack what it acknowledged.
func (c *Core) dropAcks(id NodeID) {
	if a, ok := c.acks[id]; ok {
		a.cfgKey = ConfigVersion{}
		c.acks[id] = a
	}
	c.hook.Forget(id)
}

// Acknowledged applies R3 to an acknowledgement of the application's data that Admit has accepted. If it returns
// false, the application must ignore the acknowledgement, because its sender once acknowledged more.
func (c *Core) Acknowledged(h Header, pos Position) bool {
	s := c.shownBy(h)
	s.Pos = pos
	return c.checkRun(s) == nil
}

// stepStatement handles a member's statement of its own present run.
func (c *Core) stepStatement(h Header, s Statement) error {
	if s.ID != h.From || s.Inc != h.Inc || s.run() != (run{h.Boot, h.Session}) {
		return dropped("%s sends a statement of another run", h.From)
	}
	if err := c.checkRun(s.HighWaterMark); err != nil {
		return err
	}
	m := c.seen[s.ID]
	if old := m.statement.HighWaterMark; old.run() != s.run() || old.with(s.HighWaterMark) != old {
		m.statement = s
		c.seen[s.ID] = m
		c.statementsChanged = true
	}
	return nil
}

// statements returns the newest statements of the members, for the hard state.
func (c *Core) statements() []Statement {
	var out []Statement
	for _, m := range c.hs.Cfg.Members {
		if s := c.seen[m.ID].statement; s.Inc == m.Inc && s.Boot > 0 {
			out = append(out, s)
		}
	}
	return out
}

// stateEvery is the interval at which a node repeats its statement to all members.
const stateEvery = time.Second

// untilStatement returns the time until this node has to send its statement: one second after the last one, or one
// heartbeat after it if the term or configuration has changed. A node without other members, or without automatic
// membership, sends none.
func (c *Core) untilStatement(now Instant) time.Duration {
	if c.opt.Membership == nil || len(c.hs.Cfg.Members) < 2 {
		return stateEvery
	}
	every := stateEvery
	if c.statementOutdated() {
		every = c.timing.Heartbeat
	}
	return every - now.SinceMin(c.statementSent)
}

func (c *Core) statementOutdated() bool {
	return c.durableTerm != c.ownStatement.Term || c.durableCfg.Version != c.ownStatement.Cfg
}

// tickStatement sends this node's statement to all members when it is due. New statements of others are part of each
// write. They get one of their own only after a second without a change, so a change of the register costs one write.
func (c *Core) tickStatement(now Instant) {
	if c.startupCheck.on || c.untilStatement(now) > 0 {
		return
	}
	c.statementSent = now
	c.writeStatements = c.writeStatements || c.statementsChanged && !c.statementOutdated()
	if s := c.HighWaterMark(); s != c.ownStatement.HighWaterMark {
		c.ownStatement = c.signStatement(s)
	}
	mine := c.ownStatement
	for _, m := range c.hs.Cfg.Members {
		switch {
		case m.ID == c.hs.ID:
		case c.stillAsks(m.ID):
			c.sendAfter(c.voteWrite(), m.ID, c.question(), false)
		default:
			c.sendAfter(c.voteWrite(), m.ID, Message{Type: MsgPing, Statement: &mine}, false)
		}
	}
}
