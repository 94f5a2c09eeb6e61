package core

// stallGrace gives a stalled node one more round. A driver that did not run for a while reads the clock before it has
// read the waiting messages. A follower would then suspect a leader whose heartbeats are in its socket, and a leader
// would miss answers that it has not read yet. If a whole machine stalls, all of its nodes do that at once.
//
// The grace changes only when a node campaigns or steps down. Stickiness (R4) and leases (R21) follow the clock as
// always, and others may elect a leader meanwhile. It is granted once until the next heartbeat or quorum.
type stallGrace struct {
	timer timer
	spent bool // the grace was used, and is not granted again before the next heartbeat or quorum
}

// stallHeartbeats is how many heartbeats fall due between two turns of a stalled driver. Without a stall there is at
// most one.
const stallHeartbeats = 2

// stallRounds is how many heartbeats a stalled follower waits for its leader.
const stallRounds = 3

// WasStalled reports whether the driver was stalled between its last Tick and now.
func (c *Core) WasStalled(now, last Instant) bool {
	return now.SinceMax(last) > stallHeartbeats*c.timing.Heartbeat
}

// Stalled reports that the driver was stalled. Call it before Tick if WasStalled.
func (c *Core) Stalled(now Instant) {
	p := &c.stallGrace
	switch c.role {
	case RoleLeader:
		// A stall that has not cost the quorum does not use up the grace. A leader that stalls again and again without
		// a quorum gets the grace only once, and then steps down.
		lost := c.lostQuorum(now)
		if !lost || !p.spent {
			*p = stallGrace{timer{now, c.timing.MinElection}, lost}
		}
	case RoleFollower:
		if !p.spent {
			*p = stallGrace{timer{now, stallRounds * c.timing.Heartbeat}, true}
		}
	case RolePreCandidate, RoleCandidate, RoleLearner:
	}
}

// inStallGrace reports whether this node waits because it was stalled.
func (c *Core) inStallGrace(now Instant) bool { return !c.stallGrace.timer.expired(now) }

// clearStallGrace ends the grace.
func (c *Core) clearStallGrace() { c.stallGrace = stallGrace{} }
