package core

import "time"

// tickLeader sends heartbeats when they are due, and steps down if this leader can no longer do its job.
func (c *Core) tickLeader(now Instant) {
	// A leader that cannot reach a majority cannot commit anything, and the other nodes may be electing a successor.
	// Step down, so that clients and the application stop relying on this node (R18).
	lost := c.tracker.lostQuorum(now, c.hs.Cfg)
	if lost && !c.inStallGrace(now) {
		c.stepDown(now, "lost quorum: a majority is not acknowledging heartbeats", 0)
		return
	}
	if !lost {
		c.stallGrace.spent = false
	}
	// Step down if the takeover (fetching the voters' latest data) is stuck. No other node can replace this leader
	// otherwise, because its heartbeats keep the voters from starting an election (R6).
	if c.takingOver && now.SinceMax(c.progressAt) > c.withBackoff(2*c.timing.MinElection) {
		c.failures++
		c.stepDown(now, "takeover made no progress", 1)
		// Wait longer before campaigning after each failure. Otherwise this node would always be re-elected before
		// voters that wait longer to campaign, such as those that are behind.
		c.campaignHoldoff.after = c.withBackoff(c.campaignHoldoff.after)
		return
	}
	// The application accepts no proposals during a leadership transfer, so give up if the target takes too long to
	// catch up or to win its election (R22).
	if c.transfer != nil && now.SinceMax(c.transfer.start) > c.timing.MinElection {
		if c.transfer.sent {
			// The transfer cannot be cancelled, because a delayed [MsgTimeoutNow] could still get the target elected at
			// any moment. This leader could never hold a lease again in this term, so it steps down.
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
	if now.SinceMax(c.tracker.lastSent) >= c.timing.Heartbeat {
		c.broadcastHeartbeat(now)
	}
	c.transferIfUnfit(now)
}

// broadcastHeartbeat sends a heartbeat to every other member.
func (c *Core) broadcastHeartbeat(now Instant) {
	seq := c.tracker.recordHeartbeat(now)
	// Send the durable configuration, even if a newer one is being written. The application uses the durable
	// configuration to decide which voters count towards a commit, so no other node may receive a newer one yet (R10,
	// R14).
	cfg := c.durableCfg
	att := c.hook.HeartbeatAttachment()
	for _, m := range c.hs.Cfg.Members {
		if m.ID == c.hs.ID {
			continue
		}
		hb := Message{Type: MsgHB, Seq: seq, Attachment: att}
		// Omit the configuration if the member has acknowledged this version and is still responding. A large
		// configuration takes several packets, and losing any of them would delay the heartbeat.
		if c.tracker.ack(m.ID).cfgKey != cfg.Version || !c.tracker.recentlyAcked(now, m.ID) {
			hb.Cfg = &cfg
		}
		c.send(m.ID, hb)
	}
	// If this leader is the only voter, it is a majority by itself and needs no acknowledgements, so pending reads can
	// finish now.
	c.finishReadRounds()
}

// stepHeartbeatAck records a member's acknowledgement of a heartbeat. The leader uses these records to check its
// quorum, renew its lease, confirm reads and decide when it may change the configuration.
func (c *Core) stepHeartbeatAck(now Instant, m Message) {
	if c.role != RoleLeader || !c.tracker.recordAck(m) {
		return
	}
	c.finishReadRounds()
	c.finishLeaves(now)
}

// lease returns the period during which no other node can become the leader (R21). See [ackTracker.lease].
//
// A voter may vote during that period in three cases, but in each of them the lease is no longer in use: this process
// has exited, this node is transferring its leadership, or this node has stepped down and is campaigning again.
func (c *Core) lease() Lease {
	// A new leader has no lease until it has adopted its voters' latest data, because it may lack committed data before
	// that.
	if !c.isActiveLeader() || c.timing.Lease == 0 {
		return Lease{}
	}
	// Once this leader has told a transfer target to campaign, the voters may elect that target at any moment. See
	// [Core.advanceTransfer].
	if c.leaseRevoked {
		return Lease{}
	}
	return c.tracker.lease(c.hs.Term, c.hs.Cfg)
}

// RequestRound sends a round of heartbeats to confirm a linearizable read, and returns the round's number. Once a
// majority has acknowledged it, the core emits an [EventRound] with this number or a greater one. The caller can use
// one round for all reads that arrived before the call.
//
// This is Raft's ReadIndex algorithm, and does not depend on clocks. If a majority acknowledges a heartbeat that was
// sent after the read started, no newer leader existed when the read started (R20).
func (c *Core) RequestRound(now Instant) (uint64, error) {
	if !c.isActiveLeader() {
		return 0, ErrNotLeader
	}
	round := c.tracker.addReadRound()
	c.broadcastHeartbeat(now)
	return round, nil
}

// finishReadRounds emits an [EventRound] for the latest round from [Core.RequestRound] that a majority has
// acknowledged. One event is enough, because it also confirms all earlier rounds.
func (c *Core) finishReadRounds() {
	if done := c.tracker.takeConfirmedRound(c.hs.Cfg); done > 0 {
		c.emitEvent(Event{Kind: EventRound, Seq: done})
	}
}

// Transfer starts transferring leadership to the voter named by to, or to the most suitable voter if to is empty. It
// returns before the transfer completes; watch [Core.Status] and the events for the outcome. A named target must be
// [Fit], or at least fitter than this leader.
//
// The application first stops proposing, so that the target can catch up. [Core.advanceTransfer] then tells the target
// to campaign (R22).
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
	if !c.tracker.recentlyAcked(now, to) {
		return ErrUnreachable
	}
	fitness := c.tracker.ack(to).fitness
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

// bestTransferTarget returns the most suitable target for a leadership transfer, or "" if no other voter is responding.
// It prefers the voter with the best [Fitness]. Ties go to a voter that has caught up, then to the voter that has
// acknowledged the latest heartbeat, and finally to the smallest id.
func (c *Core) bestTransferTarget(now Instant) NodeID {
	best := NodeID("")
	bestReady := false
	bestFitness := Leaving
	var bestSeq uint64
	for _, id := range c.hs.Cfg.Voters() {
		if id == c.hs.ID || !c.tracker.recentlyAcked(now, id) {
			continue
		}
		a := c.tracker.ack(id)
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

// advanceTransfer sends [MsgTimeoutNow] to the target of a leadership transfer once the target has caught up. It then
// resends the message periodically, in case it was lost.
func (c *Core) advanceTransfer(now Instant) {
	t := c.transfer
	if !t.sent {
		if !c.hook.TransferReady(t.to) {
			return
		}
		// Wait until the target has stored the current configuration, because voters refuse a candidate with an older
		// one (R5).
		if c.tracker.ack(t.to).cfgKey.Ver != c.hs.Cfg.Version.Ver {
			return
		}
		// Give up the lease before telling the target to campaign, because the voters will elect it without waiting for
		// the lease to expire. The message could be delayed indefinitely and still trigger that election, so the lease
		// stays revoked for the rest of the term (R22).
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

// LastHeard returns how long ago this leader sent the latest heartbeat that the member id has acknowledged. ok is false
// if the member has not acknowledged any.
func (c *Core) LastHeard(now Instant, id NodeID) (d time.Duration, ok bool) {
	a := c.tracker.ack(id)
	return now.SinceMax(a.sent), a.received
}
