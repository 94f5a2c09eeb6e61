package core

import (
	"maps"
	"slices"
)

// A node must not send a message that a crash could make untrue. For example, if it sent a vote and then forgot it in a
// crash, it could vote twice in one term. This file therefore holds back each message that reports hard state until
// that state is durable (R1).

// heldMessage is an outgoing message that cannot be sent until a hard-state write is durable.
type heldMessage struct {
	seq  uint64 // sequence number of the write that must be durable first
	term Term
	msg  Message
	// report is set if the message grants a vote. The description of this node's data ([Hook.Report]) is then attached
	// just before the message is sent.
	report bool
}

// hardStateWrite describes a hard-state write that is not durable yet, so that [Core.finishWrite] knows what to do when
// it completes. Some fields record the term in which an action was scheduled, because the term may change before the
// write completes.
type hardStateWrite struct {
	seq       uint64
	cfg       Configuration
	term      Term
	installed bool      // the write contains a configuration that this node created as the leader
	takeover  Term      // if not 0, the write contains this node's first configuration as that term's leader
	ownVote   Term      // if not 0, the write contains this node's vote for itself in that term
	stale     string    // if not empty, the write marks the data directory as stale, for this reason
	boot      ClusterID // if not zero, the write contains this node's promise to form the cluster that it proposed
}

// Header returns the header for a message from this node to a peer. It contains the current term. The application must
// put it on its own messages too.
func (c *Core) Header(to NodeID) Header {
	return Header{
		ClusterID: c.hs.ClusterID, From: c.hs.ID, To: to, Inc: c.hs.Inc, Boot: c.hs.Boot,
		Session: c.opt.Session, Term: c.hs.Term,
	}
}

// withHeader returns m with its header filled in, ready to be sent to the given receiver.
func (c *Core) withHeader(to NodeID, m Message) Message {
	m.Header = c.Header(to)
	// If this node was restored from a backup, the receiver must not adopt its configuration. Until the receiver has
	// checked for that, attach a signed summary of this node's state at startup. See [Core.checkConfigSender] (R3.9).
	if m.Cfg != nil && c.startupCheck.isWaitingFor(to) {
		m.Statement = c.startupCheckMessage().Statement
	}
	return m
}

// send queues a message without waiting for any write. The caller must ensure that the message reports only state that
// is already durable.
func (c *Core) send(to NodeID, m Message) {
	if c.hs.Stale {
		return
	}
	c.out = append(c.out, c.withHeader(to, m))
}

// pendingWriteSeq returns the sequence number of the write after which all changes made to the hard state so far are
// durable. It ignores writes that only update [HardState.Statements], because no message has to wait for those.
func (c *Core) pendingWriteSeq() uint64 {
	if c.dirty {
		return c.hseq + 1
	}
	return c.dirtySeq
}

// voteWriteSeq returns the sequence number of the write that makes the current term and vote durable. A message that
// reports only the term and the vote does not have to wait for later writes.
func (c *Core) voteWriteSeq() uint64 {
	if c.voteDirty {
		return c.hseq + 1
	}
	return c.voteSeq
}

// setVote changes this node's vote in the current term, and schedules a hard-state write.
func (c *Core) setVote(v Vote) {
	c.hs.Vote = v
	c.dirty = true
	c.voteDirty = true
}

// sendWhenDurable sends a message once the current hard state is durable, so that a crash cannot undo what the message
// reports (R1). If report is set, the result of [Hook.Report] is attached at that point.
func (c *Core) sendWhenDurable(to NodeID, m Message, report bool) {
	c.sendAfterWrite(c.pendingWriteSeq(), to, m, report)
}

// sendAfterWrite sends a message once the write with the sequence number seq is durable. The message must not report
// any state that is newer than that write.
//
// If a message with the same type and receiver is already waiting for that write, the new message replaces it. This
// keeps the queue from growing while the disk hangs.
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

// releaseMessage sends a held message, now that the write that it was waiting for is durable.
func (c *Core) releaseMessage(h heldMessage) {
	// Drop the message if the term changed while it was waiting, because it describes an outdated state (R1).
	if h.term != c.hs.Term {
		return
	}
	// A vote carries a description of this node's data. Create it only now, because a block from the old leader may
	// still have been on its way to disk when the vote was requested. If the description omitted that block, the old
	// leader could commit it without the new leader ever hearing of it.
	//
	// The application's writes share a queue with the hard state, so by now all such blocks are durable and are
	// included in the description (R1).
	if h.report {
		h.msg.Attachment = c.hook.Report()
	}
	c.out = append(c.out, h.msg)
}

// Durable tells the core that the hard-state write with the sequence number seq (see [Ready.Seq]) and all earlier
// writes have been fsynced. The core then releases the messages that were waiting for them.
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
	oldVersion, oldTerm := c.durableCfg.Version, c.durableTerm
	for _, p := range done {
		c.durableCfg = p.cfg
		c.durableTerm = p.term
	}
	if c.durableTerm != oldTerm {
		c.notifyHook(now)
	}
	// Acknowledge the latest heartbeat if the acknowledgement was waiting for this write. Also acknowledge it again if
	// a newer configuration has just become durable, because the leader cannot make its next membership change until a
	// majority has reported storing this one (R14, R15).
	if !c.heartbeat.acked || c.durableCfg.Version != oldVersion {
		c.ackHeartbeat(now)
	}
	for _, p := range done {
		c.finishWrite(now, p)
	}
	c.releaseUpTo(seq)
	c.runCommands(now)
}

// finishWrite performs the actions that were waiting for a write to become durable. The term or the role may have
// changed during the write, so each action first checks that it still applies.
func (c *Core) finishWrite(now Instant, p hardStateWrite) {
	if p.takeover == c.hs.Term && c.role == RoleLeader && c.takingOver {
		c.progressAt = now
		c.hook.TakeoverDurable(now, c.hs.Term)
	}
	if p.ownVote == c.hs.Term {
		c.onSelfVoteDurable(now)
	}
	// A leader sends a new configuration only after its own copy is durable. That is now the case, so send it without
	// waiting for the next regular heartbeat (R14).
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

// releaseUpTo sends the held messages that were waiting for the write seq or an earlier write.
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

// Ready is a batch of work for the driver: state to write, messages to send, and events and results to deliver. The
// core does not modify it after [Core.Ready] has returned it.
type Ready struct {
	// HardState is the state to write to disk, or nil if there is nothing to write. The driver must perform these
	// writes in order, and call [Core.Durable] after each fsync.
	HardState *HardState
	// Seq is the sequence number of the hard-state write. Pass it to [Core.Durable].
	Seq uint64
	// Messages can be sent immediately, without waiting for the write. The core holds back any message that depends on
	// an unfinished write, and returns it in a later batch.
	Messages        []Message
	Events          []Event
	RegisterResults []RegisterResult
}

// HasReady reports whether [Core.Ready] would return any work.
func (c *Core) HasReady() bool {
	return c.dirty || c.writeStatements || len(c.out) > 0 || len(c.events) > 0 || len(c.register.results) > 0
}

// Ready returns the work that has accumulated since the previous call. The driver must perform all of it, because it is
// returned only once.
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
		c.stale.saveStatements(&c.hs)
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

// Clone returns an independent copy of the core, so that a test can explore several continuations from one state. The
// copy includes the output that [Core.Ready] has not returned yet.
//
// The copy uses h as its hook, which should be a clone of the original's hook. If h is nil, the copy gets a
// [BasicHook], which is cloned from the original's hook if that has the same type.
//
// Both cores share [Options.Rand], so they are independent only if that function has no state.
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
	d.stale = c.stale.clone()
	d.grants = maps.Clone(c.grants)
	d.votes = maps.Clone(c.votes)
	d.tracker = c.tracker.clone()
	if c.transfer != nil {
		t := *c.transfer
		d.transfer = &t
	}
	d.boot = c.boot.clone()
	d.mem = c.mem.clone()
	d.autopilot = c.autopilot.clone()
	d.reach = c.reach.clone()
	d.register.results = slices.Clone(c.register.results)
	d.register.requests = slices.Clone(c.register.requests)
	d.startupCheck = c.startupCheck.clone()
	return &d
}
