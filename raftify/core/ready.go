package core

import (
	"maps"
	"slices"
)

// A node must not send anything that a crash could make untrue: a vote that it then forgets could be given a second
// time. So each message that reports hard state waits here until that state is durable (R1).

// heldMessage is a message that waits for a write.
type heldMessage struct {
	seq  uint64 // the hard-state write that must be durable first
	term Term
	msg  Message
	// report is set for a granted vote. The hook provides its attachment when the message is released.
	report bool
}

// hardStateWrite is a hard-state write that is not durable yet, with the actions that wait for it. Several may be
// pending on a slow disk, and the term may change meanwhile. So each action names the term that it belongs to.
type hardStateWrite struct {
	seq       uint64
	cfg       Configuration
	term      Term
	installed bool      // it has a configuration that this leader installed
	takeover  Term      // it has the configuration that this node's takeover labelled with that term, or 0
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

// withHeader completes a message for its receiver.
func (c *Core) withHeader(to NodeID, m Message) Message {
	m.Header = c.header(to)
	// The receiver has not confirmed this run yet. It needs the first statement to detect a stale copy before it adopts
	// the configuration, see checkConfigSender (R3.9).
	if m.Cfg != nil && c.startupCheckPending(to) {
		m.Statement = c.startupCheckMessage().Statement
	}
	return m
}

// send sends a message at once. The caller must be sure that the message asserts nothing that is not durable.
func (c *Core) send(to NodeID, m Message) {
	if c.hs.Stale {
		return
	}
	c.out = append(c.out, c.withHeader(to, m))
}

// pendingWriteSeq returns the number of the write that has all changes so far. Statements of other members do not
// count, because no message depends on them.
func (c *Core) pendingWriteSeq() uint64 {
	if c.dirty {
		return c.hseq + 1
	}
	return c.dirtySeq
}

// voteWriteSeq returns the number of the write that first had the current term and vote. A message that asserts only
// these two need not wait for later writes.
func (c *Core) voteWriteSeq() uint64 {
	if c.voteDirty {
		return c.hseq + 1
	}
	return c.voteSeq
}

// setVote changes the vote of the current term.
func (c *Core) setVote(v Vote) {
	c.hs.Vote = v
	c.dirty = true
	c.voteDirty = true
}

// sendWhenDurable sends a message once the current hard state is durable, so that no crash can undo what the message
// asserts (R1).
func (c *Core) sendWhenDurable(to NodeID, m Message, report bool) {
	c.sendAfterWrite(c.pendingWriteSeq(), to, m, report)
}

// sendAfterWrite sends a message once write seq is durable. The message must not assert more than that write has. It
// replaces a message of the same type that waits for the same write, so the queue stays short while a disk hangs.
func (c *Core) sendAfterWrite(seq uint64, to NodeID, m Message, report bool) {
	if c.hs.Stale {
		return
	}
	h := heldMessage{seq: seq, term: c.hs.Term, msg: c.withHeader(to, m), report: report}
	if h.seq <= c.durable {
		c.releaseMessage(h)
		return
	}
	for i, o := range c.held {
		sameWrite := o.seq == h.seq && o.term == h.term
		if sameWrite && o.msg.To == to && o.msg.Type == m.Type {
			c.held[i] = h
			return
		}
	}
	c.held = append(c.held, h)
}

// releaseMessage sends a message whose write is durable.
func (c *Core) releaseMessage(h heldMessage) {
	// The term has changed while the message waited, so the message describes a state that this node has left (R1).
	if h.term != c.hs.Term {
		return
	}
	// The report is read now, not when the vote request arrived. The application's writes share one queue with the hard
	// state. So everything that this node could still acknowledge to an older leader is durable by now, and is in the
	// report. An earlier report could lack a block that the old leader then commits (R1).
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
	invariant(seq <= c.hseq, "durable write %d was never handed out (latest %d)", seq, c.hseq)
	c.durable = seq
	var done []hardStateWrite
	for len(c.pending) > 0 && c.pending[0].seq <= seq {
		done = append(done, c.pending[0])
		c.pending = c.pending[1:]
	}
	old := c.durableCfg.Version
	for _, p := range done {
		c.durableCfg = p.cfg
		c.durableTerm = p.term
	}
	// The answer to the latest heartbeat may have waited for this write. It is also repeated when a newer configuration
	// has become durable, because the leader waits for that before its next change (R14, R15).
	if !c.heartbeat.acked || c.durableCfg.Version != old {
		c.ackHeartbeat(now)
	}
	for _, p := range done {
		c.finishWrite(now, p)
	}
	c.releaseUpTo(seq)
	c.runCommands(now)
}

// finishWrite carries out the actions that have waited for a write. The term or the role may have changed during the
// write, so each action checks that it still applies.
func (c *Core) finishWrite(now Instant, p hardStateWrite) {
	if p.takeover == c.hs.Term && c.role == RoleLeader && c.takingOver {
		c.progressAt = now
		c.hook.TakeoverDurable(now, c.hs.Term)
	}
	if p.ownVote == c.hs.Term {
		c.onSelfVoteDurable(now)
	}
	// Heartbeats carry only a configuration that is durable on the leader. The new one can leave now (R14).
	if p.installed && c.isActiveLeader() && p.cfg.Version == c.hs.Cfg.Version {
		c.notifyHook(now)
		c.broadcastHeartbeat(now)
	}
	if p.stale != "" {
		c.emitEvent(Event{Kind: EventStale, Detail: p.stale})
	}
	if p.boot != (ClusterID{}) {
		c.boot.onPromiseDurable(c, now, p.boot)
	}
}

// releaseUpTo releases the messages that wait for write seq or an earlier one.
func (c *Core) releaseUpTo(seq uint64) {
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
		c.releaseMessage(h)
	}
}

// Ready is the work for the driver. The driver owns everything in it.
type Ready struct {
	// HardState, if not nil, is write number Seq. Make it durable after all earlier ones, then call Durable(Seq).
	// Messages do not depend on it, so they may leave at once.
	HardState       *HardState
	Seq             uint64
	Messages        []Message
	Events          []Event
	RegisterResults []RegisterResult
}

// HasReady reports whether Ready would return any work.
func (c *Core) HasReady() bool {
	return c.dirty || c.writeStatements || len(c.out) > 0 || len(c.events) > 0 || len(c.register.results) > 0
}

// Ready returns the work and removes it from the core.
func (c *Core) Ready() Ready {
	r := Ready{Messages: c.out, Events: c.events, RegisterResults: c.register.results}
	c.out = nil
	c.events = nil
	c.register.results = nil
	if c.dirty || c.writeStatements {
		c.hseq++
		if c.dirty {
			c.dirtySeq = c.hseq
		}
		c.dirty = false
		c.writeStatements = false
		if c.voteDirty {
			c.voteDirty = false
			c.voteSeq = c.hseq
		}
		if c.statementsChanged {
			c.hs.Statements = c.statements()
			c.statementsChanged = false
		}
		hs := c.hs
		r.HardState = &hs
		r.Seq = c.hseq
		p := c.nextWrite
		p.seq = c.hseq
		p.cfg = c.hs.Cfg
		p.term = c.hs.Term
		c.nextWrite = hardStateWrite{}
		c.pending = append(c.pending, p)
	}
	return r
}

// Clone returns an independent copy of the core that calls h, a clone of the application's hook. If h is nil, the copy
// gets a clone of the present BasicHook, or else a new one.
//
// Both cores draw from Options.Rand, so for exploration Rand must be a pure function. Both have the events and messages
// that Ready has not returned yet.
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
	d.sent = slices.Clone(c.sent)
	d.readRounds = slices.Clone(c.readRounds)
	if c.transfer != nil {
		t := *c.transfer
		d.transfer = &t
	}
	d.boot = c.boot.clone()
	d.mem = c.mem.clone()
	d.register.results = slices.Clone(c.register.results)
	d.register.requests = slices.Clone(c.register.requests)
	d.startupCheck = c.startupCheck.clone()
	return &d
}
