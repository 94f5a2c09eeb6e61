package core

import (
	"maps"
	"slices"
)

type heldMessage struct {
	seq  uint64 // the hard-state write that must be durable first
	term Term
	msg  Message
	// report: the hook provides the attachment when the message is released.
	report bool
}

// hardStateWrite is a hard-state write that is not durable yet, with the actions that wait for it. Several may be
// pending on a slow disk, and the term may change meanwhile. So each action names the term that it belongs to.
type hardStateWrite struct {
	seq       uint64
	cfg       Configuration
	term      Term
	installed bool      // it has a configuration that this leader installed
	takeover  Term      // it has cfg.cterm of this node's takeover of that term, or 0
	ownVote   Term      // it has this node's vote for itself in that term, or 0
	stale     string    // it marks the directory as a stale copy, for this reason, or ""
	boot      ClusterID // it has this node's promise of its own proposal, or zero
}

// header returns the sender's part of a message.
func (c *Core) header(to NodeID) Header {
	return Header{
		ClusterID: c.hs.ClusterID, From: c.hs.ID, To: to, Inc: c.hs.Inc, Boot: c.hs.Boot,
		Session: c.opt.Session, Term: c.hs.Term,
	}
}

// Header returns the header of an application message to a peer, in the current term.
func (c *Core) Header(to NodeID) Header { return c.header(to) }

// addressed completes a message for its receiver.
func (c *Core) addressed(to NodeID, m Message) Message {
	m.Header = c.header(to)
	if m.Cfg != nil && c.stillAsks(to) { // see checkConfigSender
		m.Statement = c.question().Statement
	}
	return m
}

func (c *Core) send(to NodeID, m Message) {
	if c.hs.Stale {
		return
	}
	c.out = append(c.out, c.addressed(to, m))
}

// pendingWrite returns the number of the write that has all changes so far, except for statements of other members.
func (c *Core) pendingWrite() uint64 {
	if c.dirty {
		return c.hseq + 1
	}
	return c.dirtySeq
}

// voteWrite returns the number of the write that has the current term and vote. Later changes do not count.
func (c *Core) voteWrite() uint64 {
	if c.voteDirty {
		return c.hseq + 1
	}
	return c.voteSeq
}

// setVote changes the vote of the current term.
func (c *Core) setVote(v Vote) {
	c.hs.Vote = v
	c.dirty, c.voteDirty = true, true
}

// sendDurable sends a message once the present state is durable, and only if the term is still the same then (R1).
func (c *Core) sendDurable(to NodeID, m Message, report bool) {
	c.sendAfter(c.pendingWrite(), to, m, report)
}

// sendAfter sends a message once write seq is durable. The message must not assert more than that write has. It
// replaces a message of the same type that waits for the same write, so the queue stays short while a disk hangs.
func (c *Core) sendAfter(seq uint64, to NodeID, m Message, report bool) {
	if c.hs.Stale {
		return
	}
	h := heldMessage{seq: seq, term: c.hs.Term, msg: c.addressed(to, m), report: report}
	if h.seq <= c.durable {
		c.release(h)
		return
	}
	for i, o := range c.held {
		if o.seq == h.seq && o.term == h.term && o.msg.To == to && o.msg.Type == m.Type {
			c.held[i] = h
			return
		}
	}
	c.held = append(c.held, h)
}

func (c *Core) release(h heldMessage) {
	if h.term != c.hs.Term {
		return
	}
	if h.report {
		h.msg.Attachment = c.hook.Report()
	}
	c.out = append(c.out, h.msg)
}

// Durable reports that hard-state write seq, and all before it, are fsynced.
func (c *Core) Durable(now Instant, seq uint64) {
	if seq <= c.durable {
		return
	}
	invariant(seq <= c.hseq, "durable write %d was never handed out (newest %d)", seq, c.hseq)
	c.durable = seq
	var done []hardStateWrite
	for len(c.pending) > 0 && c.pending[0].seq <= seq {
		done = append(done, c.pending[0])
		c.pending = c.pending[1:]
	}
	old := c.durableCfg.Version
	for _, p := range done {
		c.durableCfg, c.durableTerm = p.cfg, p.term
	}
	if !c.heartbeat.acked || c.durableCfg.Version != old {
		c.acknowledge(now)
	}
	for _, p := range done {
		if p.takeover == c.hs.Term && c.role == RoleLeader && c.takingOver {
			c.progressAt = now
			c.hook.TakeoverDurable(now, c.hs.Term)
		}
		if p.ownVote == c.hs.Term {
			c.ownVoteDurable(now)
		}
		if p.installed && c.role == RoleLeader && !c.takingOver && p.cfg.Version == c.hs.Cfg.Version {
			c.observe(now)
			c.broadcastHB(now)
		}
		if p.stale != "" {
			c.event(Event{Kind: EventStale, Detail: p.stale})
		}
		if p.boot != (ClusterID{}) {
			c.boot.ownPromiseDurable(c, now, p.boot)
		}
	}
	keep := c.held[:0]
	ready := []heldMessage{}
	for _, h := range c.held {
		if h.seq <= seq {
			ready = append(ready, h)
		} else {
			keep = append(keep, h)
		}
	}
	c.held = keep
	for _, h := range ready {
		c.release(h)
	}
	c.runCommands(now)
}

// Ready is the work for the driver. The driver owns everything in it.
type Ready struct {
	// HardState, if not nil, is write number Seq. Make it durable after all earlier ones, then call Durable(Seq).
	// Messages do not depend on it, so they may leave at once.
	HardState *HardState
	Seq       uint64
	Messages  []Message
	Events    []Event
	Answers   []RegisterAnswer
}

// HasReady reports whether Ready would return any work.
func (c *Core) HasReady() bool {
	return c.dirty || c.writeStatements || len(c.out) > 0 || len(c.events) > 0 || len(c.register.answers) > 0
}

// Ready returns the work and removes it from the core.
func (c *Core) Ready() Ready {
	r := Ready{Messages: c.out, Events: c.events, Answers: c.register.answers}
	c.out = nil
	c.events = nil
	c.register.answers = nil
	if c.dirty || c.writeStatements {
		c.hseq++
		if c.dirty {
			c.dirtySeq = c.hseq
		}
		c.dirty, c.writeStatements = false, false
		if c.voteDirty {
			c.voteDirty, c.voteSeq = false, c.hseq
		}
		if c.statementsChanged {
			c.hs.Statements, c.statementsChanged = c.statements(), false
		}
		hs := c.hs
		r.HardState, r.Seq = &hs, c.hseq
		p := c.nextWrite
		p.seq = c.hseq
		p.cfg = c.hs.Cfg
		p.term = c.hs.Term
		c.nextWrite = hardStateWrite{}
		c.pending = append(c.pending, p)
	}
	return r
}

// Clone returns an independent copy with another hook, which is a clone of the application's. Nil: a copy of a
// BasicHook, or a new one. Both copies draw from Options.Rand, so for exploration Rand must be a pure function. Both
// have the events and messages that Ready has not returned yet.
func (c *Core) Clone(h Hook) *Core {
	d := *c
	if h == nil {
		basic := &BasicHook{}
		if b, ok := c.hook.(*BasicHook); ok {
			*basic = b.Clone()
		}
		h = basic
	}
	d.hook = h
	d.pending = slices.Clone(c.pending)
	d.held = slices.Clone(c.held)
	d.out = slices.Clone(c.out)
	d.events = slices.Clone(c.events)
	d.seen = maps.Clone(c.seen)
	d.grants = maps.Clone(c.grants)
	d.votes = maps.Clone(c.votes)
	d.acks = maps.Clone(c.acks)
	d.exitedRuns = maps.Clone(c.exitedRuns)
	d.sent, d.readRounds = slices.Clone(c.sent), slices.Clone(c.readRounds)
	if c.transfer != nil {
		t := *c.transfer
		d.transfer = &t
	}
	d.boot = c.boot.clone()
	d.mem = c.mem.clone()
	d.register.answers, d.register.requests = slices.Clone(c.register.answers), slices.Clone(c.register.requests)
	d.startupCheck = c.startupCheck.clone()
	return &d
}
