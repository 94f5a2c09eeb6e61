package core

import (
	"cmp"
	"encoding/binary"
	"math"
	"slices"
	"time"
)

func (c *Core) tickLeader(now Instant) {
	if lost := c.lostQuorum(now); lost && !c.inStallGrace(now) {
		c.stepDown(now, "no majority answers heartbeats", 0)
		return
	} else if !lost {
		c.stallGrace.spent = false
	}
	if c.takingOver && now.SinceMax(c.progressAt) > c.withBackoff(2*c.timing.MinElection) {
		c.failures++
		c.stepDown(now, "takeover makes no progress", 1)
		c.stayOut.after = c.withBackoff(c.stayOut.after) // otherwise it wins again before voters that campaign late
		return
	}
	if c.transfer != nil && now.SinceMax(c.transfer.start) > c.timing.MinElection {
		if c.transfer.sent {
			c.stepDown(now, "the transfer target did not take over", 1)
			return
		}
		c.event(Event{Kind: EventTransfer, Detail: "target did not catch up: the transfer is cancelled"})
		c.transfer = nil
		c.hook.Transferring(now, false)
		c.observe(now)
	}
	if c.wantsMoreVotes && now.SinceMin(c.resend) >= c.timing.Heartbeat {
		c.resend = now
		c.requestVotes()
	}
	if now.SinceMax(c.lastHB) >= c.timing.Heartbeat {
		c.broadcastHB(now)
	}
	c.transferIfUnfit(now)
}

// broadcastHB sends a heartbeat to every other member. The lease counts from this moment. A member that has
// acknowledged the configuration, and still answers, does not get it again: a long configuration would need a
// connection for each heartbeat.
func (c *Core) broadcastHB(now Instant) {
	c.hbSeq++
	c.lastHB = now
	c.sent = append(c.sent, sentHB{c.hbSeq, now})
	for len(c.sent) > 1 && now.SinceMin(c.sent[0].at) > 2*c.timing.MinElection {
		c.sent = c.sent[1:]
	}
	cfg := c.durableCfg // of R14: this node's own copy is durable first
	att := c.hook.HeartbeatAttachment()
	for _, m := range c.hs.Cfg.Members {
		if m.ID == c.hs.ID {
			continue
		}
		hb := Message{Type: MsgHB, Seq: c.hbSeq, Attachment: att}
		if c.acks[m.ID].cfgKey != cfg.Version || !c.answers(now, m.ID) {
			hb.Cfg = &cfg
		}
		c.send(m.ID, hb)
	}
	c.finishRounds()
}

func (c *Core) stepHBAck(now Instant, m Message) {
	if c.role != RoleLeader {
		return
	}
	if len(c.sent) == 0 || m.Seq < c.sent[0].seq || m.Seq > c.hbSeq {
		return // outdated, or not sent in this term
	}
	a := c.acks[m.From]
	if a.received && (m.Seq < a.seq || m.Seq == a.seq && m.CfgVersion.Compare(a.cfgKey) <= 0) {
		return // a repeated answer counts only if it reports a newer configuration
	}
	c.acks[m.From] = ackState{
		received: true, sent: c.sent[m.Seq-c.sent[0].seq].at, seq: m.Seq, cfgKey: m.CfgVersion, reachableKnown: m.OK,
		reachable: m.Reachable,
		fitness:   m.Fitness,
		lease:     c.protectedLease(m),
	}
	c.finishRounds()
	c.finishLeaves(now)
}

// protectedLease returns the lease duration by the timings of the sender of an HBAck (R21).
func (c *Core) protectedLease(ack Message) time.Duration {
	if len(ack.Attachment) != 8 {
		return c.timing.LeaseDuration()
	}
	return max(time.Duration(binary.BigEndian.Uint64(ack.Attachment)), 0)
}

// majoritySent returns the quorum time: the majority-th newest send time of acknowledged heartbeats among the voters.
// This node counts as now. A voter that has acknowledged none counts as floor. ok is false if fewer than a majority
// have acknowledged one.
func (c *Core) majoritySent(now, floor Instant) (at Instant, ok bool) {
	sent := make([]sentHB, 0, len(c.hs.Cfg.Members))
	ever := 0
	for _, m := range c.hs.Cfg.Members {
		if !m.Voter {
			continue
		}
		switch a := c.acks[m.ID]; {
		case m.ID == c.hs.ID:
			sent = append(sent, sentHB{math.MaxUint64, now})
			ever++
		case a.received:
			sent = append(sent, sentHB{a.seq, a.sent})
			ever++
		default:
			sent = append(sent, sentHB{0, floor})
		}
	}
	// Sorts by number, not by time: a stopped clock gives two heartbeats the same time.
	slices.SortFunc(sent, func(a, b sentHB) int { return cmp.Compare(b.seq, a.seq) })
	maj := len(sent)/2 + 1
	if len(sent) < maj {
		return floor, false
	}
	return sent[maj-1].at, ever >= maj
}

// lostQuorum reports whether the quorum time is too old (R18). A leader that checks it in time steps down before
// others can elect another one.
func (c *Core) lostQuorum(now Instant) bool {
	at, ever := c.majoritySent(now, c.electedAt)
	limit := c.timing.QuorumTimeout()
	if !ever {
		limit = c.timing.MinElection
	}
	return now.SinceMax(at) > limit
}

// lease returns the lease of R21. The value has its own start, and each reader compares it with the clock.
func (c *Core) lease() Lease {
	if c.role != RoleLeader || c.takingOver || c.timing.Lease == 0 || c.leaseGivenUp {
		return Lease{}
	}
	own := c.timing.LeaseDuration()
	l := Lease{Valid: true, Term: c.hs.Term, Start: c.lastHB, D: own}
	if c.hs.Cfg.Majority() == 1 {
		return l
	}
	// This node counts as newer than all acknowledgements. The time of the last heartbeat is enough for that.
	at, ok := c.majoritySent(c.lastHB, c.electedAt)
	if !ok {
		return Lease{}
	}
	l.Start = at
	for id, a := range c.acks {
		if a.lease < min(l.D, own) && c.hs.Cfg.IsVoter(id) && a.seq >= c.answeredRound() {
			l.D = a.lease // the lease rests on a voter with shorter timings
		}
	}
	return l
}

// RequestRound starts a heartbeat round for a linearizable read (R20) and returns its number. An EventRound with this
// or a greater number follows when a majority has answered. Reads that arrive together share a round.
func (c *Core) RequestRound(now Instant) (uint64, error) {
	if c.role != RoleLeader || c.takingOver {
		return 0, ErrNotLeader
	}
	c.readRounds = append(c.readRounds, c.hbSeq+1)
	c.broadcastHB(now)
	return c.hbSeq, nil
}

// answeredRound returns the newest heartbeat round that a majority has answered.
func (c *Core) answeredRound() uint64 {
	seqs := []uint64{}
	for _, id := range c.hs.Cfg.Voters() {
		if id == c.hs.ID {
			seqs = append(seqs, c.hbSeq)
		} else {
			seqs = append(seqs, c.acks[id].seq)
		}
	}
	slices.SortFunc(seqs, func(a, b uint64) int { return cmp.Compare(b, a) })
	return seqs[c.hs.Cfg.Majority()-1]
}

func (c *Core) finishRounds() {
	if len(c.readRounds) == 0 {
		return
	}
	reached, done := c.answeredRound(), uint64(0)
	for len(c.readRounds) > 0 && c.readRounds[0] <= reached {
		done = c.readRounds[0]
		c.readRounds = c.readRounds[1:]
	}
	if done > 0 {
		c.event(Event{Kind: EventRound, Seq: done})
	}
}

// Transfer starts a leadership transfer to a voter, or with to == "" to the best one (R22). A target that is named
// must be fit to lead, or fitter than this leader. Status and events report the result.
func (c *Core) Transfer(now Instant, to NodeID) error {
	if c.role != RoleLeader || c.takingOver {
		return ErrNotLeader
	}
	if c.transfer != nil {
		return ErrTransferring
	}
	named := to != ""
	if !named {
		to = c.bestTarget(now)
		if to == "" {
			return ErrUnreachable
		}
	}
	if to == c.hs.ID || !c.hs.Cfg.IsVoter(to) {
		return ErrNotVoter
	}
	a := c.acks[to]
	if !a.received || now.SinceMax(a.sent) > c.timing.MinElection {
		return ErrUnreachable
	}
	if named && a.fitness != Fit && a.fitness >= c.fitness {
		return ErrUnfit
	}
	c.transfer = &transfer{to: to, start: now}
	c.event(Event{Kind: EventTransfer, Peer: to})
	c.hook.Transferring(now, true)
	c.observe(now)
	c.runCommands(now)
	return nil
}

// bestTarget prefers the fittest voter, then one that has caught up, then the one that answered last, then the
// smallest id.
func (c *Core) bestTarget(now Instant) NodeID {
	best := NodeID("")
	bestReady := false
	bestFitness := Leaving
	var bestSeq uint64
	for _, id := range c.hs.Cfg.Voters() {
		a := c.acks[id]
		if id == c.hs.ID || !a.received || now.SinceMax(a.sent) > c.timing.MinElection {
			continue
		}
		ready := c.hook.TransferReady(id)
		better := ready && !bestReady || ready == bestReady && a.seq > bestSeq
		if a.fitness != bestFitness {
			better = a.fitness < bestFitness
		}
		if best == "" || better {
			best = id
			bestReady = ready
			bestFitness = a.fitness
			bestSeq = a.seq
		}
	}
	return best
}

// pushTransfer sends TimeoutNow once the target has caught up. Before that the leader gives up its lease for the rest
// of the term.
func (c *Core) pushTransfer(now Instant) {
	t := c.transfer
	if !t.sent {
		if !c.hook.TransferReady(t.to) || c.acks[t.to].cfgKey.Ver != c.hs.Cfg.Version.Ver {
			return // with an older configuration nobody would vote for it
		}
		c.leaseGivenUp = true
		t.sent, t.start = true, now
	} else if now.SinceMax(t.resend) < c.timing.Heartbeat/2 {
		return
	}
	t.resend = now
	c.observe(now)
	c.send(t.to, Message{Type: MsgTimeoutNow})
}

// LastHeard returns how long ago the newest acknowledged heartbeat to id was sent. ok is false if there was none.
func (c *Core) LastHeard(now Instant, id NodeID) (d time.Duration, ok bool) {
	a := c.acks[id]
	return now.SinceMax(a.sent), a.received
}
