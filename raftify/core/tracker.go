package core

import (
	"encoding/binary"
	"maps"
	"math"
	"slices"
	"time"
)

// ackTracker is a leader's record of the heartbeats that it has sent, and of the members' acknowledgements. From these
// it derives whether the leader still has a quorum, how long its lease lasts, and which reads are confirmed.
type ackTracker struct {
	self   NodeID
	timing Timing

	seq        uint64  // sequence number of the latest heartbeat; it keeps growing across terms
	lastSent   Instant // when the latest heartbeat was sent
	electedAt  Instant
	sent       []sentHeartbeat // this term's recent heartbeats, oldest first, with consecutive sequence numbers
	acks       map[NodeID]ackState
	readRounds []uint64 // sequence numbers of the heartbeats that linearizable reads are waiting for, ascending
}

// sentHeartbeat records when a heartbeat was sent. The leader measures its lease from that time, not from the arrival
// of the acknowledgement.
type sentHeartbeat struct {
	seq uint64
	at  Instant
}

// ackState describes the latest heartbeat acknowledgement that the leader has received from a member.
type ackState struct {
	received       bool
	sent           Instant       // when the acknowledged heartbeat was sent
	seq            uint64        // the sequence number of the acknowledged heartbeat
	cfgKey         ConfigVersion // the version of the latest configuration that is durable on the member
	reachableKnown bool          // whether the member tracks which other members it can reach
	reachable      []NodeID
	fitness        Fitness
	lease          time.Duration // the longest lease that is safe with the member's timing settings
}

func (t *ackTracker) clone() ackTracker {
	d := *t
	d.sent = slices.Clone(t.sent)
	d.acks = maps.Clone(t.acks)
	d.readRounds = slices.Clone(t.readRounds)
	return d
}

// start begins tracking for a leader that was elected at now.
func (t *ackTracker) start(now Instant) { t.electedAt, t.acks = now, map[NodeID]ackState{} }

// stop discards everything that is valid only in the leader's term.
func (t *ackTracker) stop() { t.sent, t.acks, t.readRounds = nil, nil, nil }

// ack returns a member's latest acknowledgement, or the zero value if it has sent none.
func (t *ackTracker) ack(id NodeID) ackState { return t.acks[id] }

// forget discards a member's acknowledgement.
func (t *ackTracker) forget(id NodeID) { delete(t.acks, id) }

// forgetConfig forgets which configuration a member has acknowledged, because its restored data directory may no longer
// contain it. The time of its last heartbeat acknowledgement is kept for the lease. That is safe, because every node
// refuses votes for a while after it starts, regardless of what its directory contains.
func (t *ackTracker) forgetConfig(id NodeID) {
	if a, ok := t.acks[id]; ok {
		a.cfgKey = ConfigVersion{}
		t.acks[id] = a
	}
}

// recordHeartbeat returns the sequence number for a new heartbeat, and records its send time. The lease is measured
// from the send time, because no voter can have received the heartbeat earlier than that (R21).
func (t *ackTracker) recordHeartbeat(now Instant) uint64 {
	t.seq++
	t.lastSent = now
	t.sent = append(t.sent, sentHeartbeat{t.seq, now})
	// Forget old heartbeats. Even if one were still acknowledged, it would be too old to renew the lease or to keep
	// this leader from stepping down.
	for len(t.sent) > 1 && now.SinceMin(t.sent[0].at) > 2*t.timing.MinElection {
		t.sent = t.sent[1:]
	}
	return t.seq
}

// recordAck records a [MsgHBAck]. It returns false if the message contains nothing new.
func (t *ackTracker) recordAck(m Message) bool {
	// Ignore the acknowledgement if the heartbeat's send time is unknown, because the heartbeat is too old or was not
	// sent in this term.
	if len(t.sent) == 0 || m.Seq < t.sent[0].seq || m.Seq > t.seq {
		return false
	}
	// Acknowledgements can arrive out of order, so keep only the latest. Accept a second acknowledgement of the same
	// heartbeat only if it reports a newer configuration (see [Core.ackHeartbeat]).
	a := t.acks[m.From]
	older := m.Seq < a.seq
	repeated := m.Seq == a.seq && m.CfgVersion.Compare(a.cfgKey) <= 0
	if a.received && (older || repeated) {
		return false
	}
	t.acks[m.From] = ackState{
		received:       true,
		sent:           t.sent[m.Seq-t.sent[0].seq].at,
		seq:            m.Seq,
		cfgKey:         m.CfgVersion,
		reachableKnown: m.OK,
		reachable:      m.Reachable,
		fitness:        m.Fitness,
		lease:          t.protectedLease(m),
	}
	return true
}

// protectedLease returns the longest lease that is safe with the timing settings of the member that sent ack. If its
// timeouts are shorter than the leader's, the member becomes willing to vote for another node sooner (R21). If ack
// contains no duration, the member is assumed to use the leader's settings.
func (t *ackTracker) protectedLease(ack Message) time.Duration {
	if len(ack.Attachment) != 8 {
		return t.timing.LeaseDuration()
	}
	return max(time.Duration(binary.BigEndian.Uint64(ack.Attachment)), 0)
}

// recentlyAcked reports whether a member has acknowledged a heartbeat that was sent within the last election timeout.
func (t *ackTracker) recentlyAcked(now Instant, id NodeID) bool {
	a := t.acks[id]
	return a.received && now.SinceMax(a.sent) <= t.timing.MinElection
}

// timeSinceAck returns the age of the latest heartbeat that a member has acknowledged. If the member has not
// acknowledged any, it returns the time since this leader was elected.
func (t *ackTracker) timeSinceAck(now Instant, id NodeID) time.Duration {
	if a := t.acks[id]; a.received {
		return now.SinceMin(a.sent)
	}
	return now.SinceMin(t.electedAt)
}

// quorumActive reports whether a majority of the voters in cfg has recently acknowledged a heartbeat. The leader counts
// itself.
func (t *ackTracker) quorumActive(now Instant, cfg Configuration) bool {
	return cfg.HasQuorum(func(id NodeID) bool { return id == t.self || t.recentlyAcked(now, id) })
}

// quorumSeq returns the highest sequence number such that a majority of the voters has acknowledged that heartbeat or a
// later one. The leader counts as having acknowledged own.
func (t *ackTracker) quorumSeq(cfg Configuration, own uint64) (seq uint64, ok bool) {
	return cfg.QuorumValue(func(id NodeID) (uint64, bool) {
		if id == t.self {
			return own, true
		}
		a := t.acks[id]
		return a.seq, a.received
	})
}

// quorumAckTime returns the quorum time: the latest time such that a majority of the voters has acknowledged a
// heartbeat sent at or after it. For example, suppose that there are three voters, and the two followers have
// acknowledged heartbeats sent at times 10 and 30. The leader and the second follower form a majority, so the quorum
// time is 30.
//
// The leader counts as having acknowledged at now. If too few voters have acknowledged any heartbeat to form a
// majority, the result is the time of the election, and ok is false.
func (t *ackTracker) quorumAckTime(now Instant, cfg Configuration) (at Instant, ok bool) {
	// Compare sequence numbers instead of times, because two heartbeats have the same send time if the clock has
	// stopped.
	seq, ok := t.quorumSeq(cfg, math.MaxUint64)
	if !ok {
		return t.electedAt, false
	}
	for _, a := range t.acks {
		if a.seq == seq {
			return a.sent, true
		}
	}
	return now, true // the leader is a majority by itself
}

// lostQuorum reports whether this leader has gone without acknowledgements from a majority for so long that the voters
// are about to start an election. The limit is slightly shorter than their election timeout, so that the leader steps
// down first (R18).
func (t *ackTracker) lostQuorum(now Instant, cfg Configuration) bool {
	at, ever := t.quorumAckTime(now, cfg)
	limit := t.timing.QuorumTimeout()
	if !ever {
		// No majority has acknowledged a heartbeat yet, so the time is measured from the election. The leader holds no
		// lease in this state, so the limit needs no margin for clock drift.
		limit = t.timing.MinElection
	}
	return now.SinceMax(at) > limit
}

// lease returns the period for which the acknowledgements guarantee that no other node is elected (R21).
//
// The period starts at the time that [ackTracker.quorumAckTime] returns. A majority of the voters received a heartbeat
// at or after that time, and each of them refuses votes for at least [Timing.Lease] afterwards. A successor needs a
// vote from one of them, so it cannot be elected any sooner.
func (t *ackTracker) lease(term Term, cfg Configuration) Lease {
	own := t.timing.LeaseDuration()
	l := Lease{Valid: true, Term: term, Start: t.lastSent, D: own}
	if cfg.isSoleVoter(t.self) {
		return l
	}
	// The current time is not available here, so pass the time of the last heartbeat instead. That is enough to rank
	// the leader as the voter with the most recent acknowledgement.
	at, ok := t.quorumAckTime(t.lastSent, cfg)
	if !ok {
		// There is no lease until a majority has acknowledged a heartbeat. Winning the election is not enough, because
		// a voter that has granted a vote may vote again in a later term immediately. Only a heartbeat makes it refuse
		// votes for a while.
		return Lease{}
	}
	l.Start = at
	// A voter with shorter timeouts becomes willing to vote again sooner, so shorten the lease to what that voter
	// allows. Consider only the voters that the lease may depend on: those that have acknowledged the heartbeat at
	// which it starts, or a later one.
	for id, a := range t.acks {
		shorter := a.lease < min(l.D, own)
		if shorter && cfg.IsVoter(id) && a.seq >= t.ackedRound(cfg) {
			l.D = a.lease
		}
	}
	return l
}

// ackedRound returns the highest sequence number such that a majority of the voters has acknowledged that heartbeat or
// a later one.
func (t *ackTracker) ackedRound(cfg Configuration) uint64 {
	seq, _ := t.quorumSeq(cfg, t.seq)
	return seq
}

// nextRound returns the sequence number that the next heartbeat will have.
func (t *ackTracker) nextRound() uint64 { return t.seq + 1 }

// addReadRound makes a read wait for the next heartbeat, and returns that heartbeat's sequence number.
func (t *ackTracker) addReadRound() uint64 {
	t.readRounds = append(t.readRounds, t.nextRound())
	return t.nextRound()
}

// takeConfirmedRound removes the waiting rounds that a majority has acknowledged. It returns the latest of them, or 0.
func (t *ackTracker) takeConfirmedRound(cfg Configuration) (done uint64) {
	for len(t.readRounds) > 0 && t.readRounds[0] <= t.ackedRound(cfg) {
		done = t.readRounds[0]
		t.readRounds = t.readRounds[1:]
	}
	return done
}
