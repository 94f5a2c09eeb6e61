package core

// stallGrace is a short grace period for a node whose process was stalled, for example because its machine was
// overloaded. When the driver resumes, it sees that a timeout has passed before it reads the messages that arrived in
// the meantime. Without the grace period, a follower would campaign although heartbeats are waiting in its socket
// buffer, and a leader would step down although acknowledgements are waiting.
//
// The grace period only delays campaigning and stepping down. It extends neither the leader's lease nor the time for
// which a voter refuses votes, so it does not affect safety (R18).
type stallGrace struct {
	timer timer
	spent bool // no further grace period until the next heartbeat arrives or the leader regains its quorum
}

// stallHeartbeats is the number of heartbeat intervals without a tick after which the driver counts as stalled. A
// driver normally ticks at least once per interval.
const stallHeartbeats = 2

// stallRounds is how many heartbeat intervals a follower waits for its leader after the follower's own process was
// stalled.
const stallRounds = 3

// WasStalled reports whether so much time has passed since last, the time of the previous [Core.Tick], that the driver
// must have been stalled.
func (c *Core) WasStalled(now, last Instant) bool {
	return now.SinceMax(last) > stallHeartbeats*c.timing.Heartbeat
}

// Stalled tells the core that the driver was stalled, so that the node gets time to read its waiting messages before it
// campaigns or steps down. Call it before [Core.Tick] if [Core.WasStalled] returns true.
func (c *Core) Stalled(now Instant) {
	p := &c.stallGrace
	switch c.role {
	case RoleLeader:
		// A leader that has lost its quorum gets the grace period only once, so that repeated stalls cannot keep it in
		// office. A stall during which it kept its quorum does not use up that one chance.
		lost := c.tracker.lostQuorum(now, c.hs.Cfg)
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

// inStallGrace reports whether this node is postponing its timeouts because its process was recently stalled.
func (c *Core) inStallGrace(now Instant) bool { return !c.stallGrace.timer.expired(now) }

// clearStallGrace ends the current grace period, and allows a new one after the next stall.
func (c *Core) clearStallGrace() { c.stallGrace = stallGrace{} }
