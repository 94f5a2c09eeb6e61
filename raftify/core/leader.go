package core

import (
	"cmp"
	"encoding/binary"
	"math"
	"slices"
	"time"
)

// tickLeader sends the heartbeats, and steps down if this leader can no longer do its work.
func (c *Core) tickLeader(now Instant) {
	// A leader without a majority can commit nothing, and the others may be electing a successor. It steps down, so
	// that clients and the application stop relying on it (R18).
	lost := c.lostQuorum(now)
	if lost && !c.inStallGrace(now) {
		c.stepDown(now, "lost quorum: a majority is not acknowledging heartbeats", 0)
		return
	}
	if !lost {
		c.stallGrace.spent = false
	}
	// The heartbeats of a winner keep all voters sticky. If its takeover is stuck, it has to make room itself (R6).
	if c.takingOver && now.SinceMax(c.progressAt) > c.withBackoff(2*c.timing.MinElection) {
		c.failures++
		c.stepDown(now, "takeover made no progress", 1)
		// It stays out longer after each failure. Otherwise it would always win again before the voters that campaign
		// late.
		c.campaignHoldoff.after = c.withBackoff(c.campaignHoldoff.after)
		return
	}
	// The application proposes nothing during a transfer, so each of its two phases has a time limit (R22).
	if c.transfer != nil && now.SinceMax(c.transfer.start) > c.timing.MinElection {
		if c.transfer.sent {
			// A delayed TimeoutNow may still elect the target at any moment. This leader could never have a lease again
			// in this term, so it does not go on.
			c.stepDown(now, "the transfer target did not take over", 1)
			return
		}
		c.emitEvent(Event{Kind: EventTransfer, Detail: "target did not catch up: the transfer is cancelled"})
		c.transfer = nil
		c.hook.Transferring(now, false)
		c.notifyHook(now)
	}
	if c.wantsMoreVotes && now.SinceMin(c.resend) >= c.timing.Heartbeat {
		c.resend = now
		c.requestVotes()
	}
	if now.SinceMax(c.lastHB) >= c.timing.Heartbeat {
		c.broadcastHeartbeat(now)
	}
	c.transferIfUnfit(now)
}

// broadcastHeartbeat sends a heartbeat to every other member, and records the time. A lease counts from this moment,
// because a voter cannot have received the heartbeat any earlier (R21).
func (c *Core) broadcastHeartbeat(now Instant) {
	c.hbSeq++
	c.lastHB = now
	c.sent = append(c.sent, sentHeartbeat{c.hbSeq, now})
	// An answer to a heartbeat this old could extend neither the lease nor the leadership.
	for len(c.sent) > 1 && now.SinceMin(c.sent[0].at) > 2*c.timing.MinElection {
		c.sent = c.sent[1:]
	}
	// Other nodes get a configuration only once it is durable here. The application counts acknowledgements with the
	// durable configuration, so no other node may be ahead of that one (R10, R14).
	cfg := c.durableCfg
	att := c.hook.HeartbeatAttachment()
	for _, m := range c.hs.Cfg.Members {
		if m.ID == c.hs.ID {
			continue
		}
		hb := Message{Type: MsgHB, Seq: c.hbSeq, Attachment: att}
		// A member that has acknowledged the configuration, and still answers, does not get it again. A long
		// configuration does not fit a datagram, and would need a connection for each heartbeat.
		if c.acks[m.ID].cfgKey != cfg.Version || !c.recentlyAcked(now, m.ID) {
			hb.Cfg = &cfg
		}
		c.send(m.ID, hb)
	}
	// A single voter is its own majority, and gets no answer that would finish its rounds.
	c.finishReadRounds()
}

// stepHeartbeatAck records a member's answer to a heartbeat. The quorum check, the lease, reads and changes of the
// configuration all rest on these answers.
func (c *Core) stepHeartbeatAck(now Instant, m Message) {
	if c.role != RoleLeader {
		return
	}
	// The heartbeat is too old, or was not sent in this term. Either way its send time is unknown.
	if len(c.sent) == 0 || m.Seq < c.sent[0].seq || m.Seq > c.hbSeq {
		return
	}
	// Answers may arrive out of order. A second answer to the same heartbeat counts only if it reports a newer
	// configuration, see ackHeartbeat.
	a := c.acks[m.From]
	older := m.Seq < a.seq
	repeated := m.Seq == a.seq && m.CfgVersion.Compare(a.cfgKey) <= 0
	if a.received && (older || repeated) {
		return
	}
	c.acks[m.From] = ackState{
		received:       true,
		sent:           c.sent[m.Seq-c.sent[0].seq].at,
		seq:            m.Seq,
		cfgKey:         m.CfgVersion,
		reachableKnown: m.OK,
		reachable:      m.Reachable,
		fitness:        m.Fitness,
		lease:          c.protectedLease(m),
	}
	c.finishReadRounds()
	c.finishLeaves(now)
}

// protectedLease returns the longest lease that the sender of an HBAck protects with its stickiness. The sender may
// have shorter timings than this leader (R21). If the answer has no duration, the timings are taken to be the same.
func (c *Core) protectedLease(ack Message) time.Duration {
	if len(ack.Attachment) != 8 {
		return c.timing.LeaseDuration()
	}
	return max(time.Duration(binary.BigEndian.Uint64(ack.Attachment)), 0)
}

// quorumAckTime returns the quorum time: the latest time such that a majority of the voters has acknowledged a
// heartbeat that was sent then or later. For example, if the two followers of three voters have acknowledged the
// heartbeats sent at 10 and at 30, the leader and the second follower are a majority, and the quorum time is 30.
//
// This node counts with now. A voter that has acknowledged no heartbeat counts with floor. ok is false if the result is
// floor for that reason.
func (c *Core) quorumAckTime(now, floor Instant) (at Instant, ok bool) {
	sent := make([]sentHeartbeat, 0, len(c.hs.Cfg.Members))
	ever := 0
	for _, m := range c.hs.Cfg.Members {
		if !m.Voter {
			continue
		}
		switch a := c.acks[m.ID]; {
		case m.ID == c.hs.ID:
			sent = append(sent, sentHeartbeat{math.MaxUint64, now})
			ever++
		case a.received:
			sent = append(sent, sentHeartbeat{a.seq, a.sent})
			ever++
		default:
			sent = append(sent, sentHeartbeat{0, floor})
		}
	}
	// Sorts by number, not by time: a stopped clock gives two heartbeats the same time.
	slices.SortFunc(sent, func(a, b sentHeartbeat) int { return cmp.Compare(b.seq, a.seq) })
	maj := len(sent)/2 + 1
	if len(sent) < maj {
		return floor, false
	}
	return sent[maj-1].at, ever >= maj
}

// lostQuorum reports whether a majority has been silent for so long that its voters are about to time out. A leader
// that checks this in time steps down before they do (R18).
func (c *Core) lostQuorum(now Instant) bool {
	at, ever := c.quorumAckTime(now, c.electedAt)
	limit := c.timing.QuorumTimeout()
	if !ever {
		// No majority has answered yet, so the time counts from the election. There is no lease in this state, so the
		// limit needs no margin for clock drift.
		limit = c.timing.MinElection
	}
	return now.SinceMax(at) > limit
}

// lease returns the time in which no other node can become the leader (R21).
//
// A majority has received a heartbeat at the quorum time or later, and each of these voters refuses votes for at least
// Timing.Lease after that. A successor needs the vote of one of them. So no successor exists until that time has
// passed. A voter votes earlier only when this lease has ended: after an exit notice, in a leadership transfer, or for
// this node's own new candidacy. The value has its own start, and each reader compares it with the clock.
func (c *Core) lease() Lease {
	// During the takeover this node may still lack committed data, so it must not act on a lease.
	if !c.isActiveLeader() || c.timing.Lease == 0 {
		return Lease{}
	}
	// After TimeoutNow the voters' stickiness protects nothing, see advanceTransfer.
	if c.leaseRevoked {
		return Lease{}
	}
	own := c.timing.LeaseDuration()
	l := Lease{Valid: true, Term: c.hs.Term, Start: c.lastHB, D: own}
	if c.hs.Cfg.Majority() == 1 {
		return l
	}
	// lease reads no clock. This node only has to count as the latest of the voters, and the time of its last heartbeat
	// is enough for that.
	at, ok := c.quorumAckTime(c.lastHB, c.electedAt)
	if !ok {
		// A vote does not make the voter sticky. Only a heartbeat does, and no majority has acknowledged one yet.
		return Lease{}
	}
	l.Start = at
	// A voter with shorter timings stops being sticky sooner. If the quorum time rests on such a voter, the lease is
	// only as long as that voter protects it. The quorum time rests on the voters that have answered the majority's
	// latest round, or a later one.
	for id, a := range c.acks {
		shorter := a.lease < min(l.D, own)
		if shorter && c.hs.Cfg.IsVoter(id) && a.seq >= c.ackedRound() {
			l.D = a.lease
		}
	}
	return l
}

// RequestRound starts a heartbeat round for a linearizable read, and returns its number. An EventRound with this or a
// greater number follows when a majority has answered. Reads that arrive together share a round.
//
// This is Raft's ReadIndex. If a majority answers a heartbeat that was sent after the read began, no later leader
// existed at that moment. The argument needs no clock (R20).
func (c *Core) RequestRound(now Instant) (uint64, error) {
	if !c.isActiveLeader() {
		return 0, ErrNotLeader
	}
	c.readRounds = append(c.readRounds, c.hbSeq+1)
	c.broadcastHeartbeat(now)
	return c.hbSeq, nil
}

// ackedRound returns the latest heartbeat round that a majority has answered.
func (c *Core) ackedRound() uint64 {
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

// finishReadRounds reports the latest requested round that a majority has answered. An answer to a later heartbeat
// counts for all earlier rounds too, so one event is enough.
func (c *Core) finishReadRounds() {
	if len(c.readRounds) == 0 {
		return
	}
	reached := c.ackedRound()
	done := uint64(0)
	for len(c.readRounds) > 0 && c.readRounds[0] <= reached {
		done = c.readRounds[0]
		c.readRounds = c.readRounds[1:]
	}
	if done > 0 {
		c.emitEvent(Event{Kind: EventRound, Seq: done})
	}
}

// Transfer starts a leadership transfer to a voter, or with to == "" to the best one. A target that is named must be
// fit to lead, or fitter than this leader. Status and events report the result.
//
// The application stops proposing, so that the target can catch up. advanceTransfer then tells the target to campaign
// (R22).
func (c *Core) Transfer(now Instant, to NodeID) error {
	if !c.isActiveLeader() {
		return ErrNotLeader
	}
	if c.transfer != nil {
		return ErrTransferring
	}
	named := to != ""
	if !named {
		to = c.bestTransferTarget(now)
		if to == "" {
			return ErrUnreachable
		}
	}
	if to == c.hs.ID || !c.hs.Cfg.IsVoter(to) {
		return ErrNotVoter
	}
	if !c.recentlyAcked(now, to) {
		return ErrUnreachable
	}
	fitness := c.acks[to].fitness
	if named && fitness != Fit && fitness >= c.fitness {
		return ErrUnfit
	}
	c.transfer = &transfer{to: to, start: now}
	c.emitEvent(Event{Kind: EventTransfer, Peer: to})
	c.hook.Transferring(now, true)
	c.notifyHook(now)
	c.runCommands(now)
	return nil
}

// bestTransferTarget returns the best voter for a transfer, or "" if no other voter answers. It prefers the fittest
// voter, then one that has caught up, then the one that answered last, then the smallest id.
func (c *Core) bestTransferTarget(now Instant) NodeID {
	best := NodeID("")
	bestReady := false
	bestFitness := Leaving
	var bestSeq uint64
	for _, id := range c.hs.Cfg.Voters() {
		if id == c.hs.ID || !c.recentlyAcked(now, id) {
			continue
		}
		a := c.acks[id]
		ready := c.hook.TransferReady(id)
		var better bool
		switch {
		case a.fitness != bestFitness:
			better = a.fitness < bestFitness
		case ready != bestReady:
			better = ready
		default:
			better = a.seq > bestSeq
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

// advanceTransfer sends TimeoutNow once the target has caught up, and then repeats it, since it may be lost.
func (c *Core) advanceTransfer(now Instant) {
	t := c.transfer
	if !t.sent {
		if !c.hook.TransferReady(t.to) {
			return
		}
		// The voters would refuse a target with an older configuration (R5).
		if c.acks[t.to].cfgKey.Ver != c.hs.Cfg.Version.Ver {
			return
		}
		// The voters will vote for the target although they are sticky, so the lease must end before TimeoutNow leaves.
		// It ends for the rest of the term, because the message may be delayed for any time and still elect the target
		// (R22).
		c.leaseRevoked = true
		t.sent = true
		t.start = now
	} else if now.SinceMax(t.resend) < c.timing.Heartbeat/2 {
		return
	}
	t.resend = now
	c.notifyHook(now)
	c.send(t.to, Message{Type: MsgTimeoutNow})
}

// LastHeard returns how long ago the latest acknowledged heartbeat to id was sent. ok is false if there was none.
func (c *Core) LastHeard(now Instant, id NodeID) (d time.Duration, ok bool) {
	a := c.acks[id]
	return now.SinceMax(a.sent), a.received
}
