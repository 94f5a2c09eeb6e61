package core

import "time"

// leaderContact is what a follower knows about whether its leader is alive. It determines how long the follower stays
// sticky (R4, R23).
type leaderContact struct {
	at          Instant     // when the last heartbeat arrived, or else when this process started
	run         nodeRun     // the leader process that sent the last heartbeat; zero if none has arrived
	notice      *ExitNotice // the proof that this process has exited, which this node attaches to its vote requests
	unreachable bool        // the leader's host has refused a connection since the last heartbeat
}

// nodeRun identifies a run: one execution of a node's process, from start to exit.
type nodeRun struct {
	id            NodeID
	inc           Inc
	boot, session uint64
}

// recordHeartbeat restarts the period in which this node refuses to vote. It also clears any earlier sign that the
// leader has exited, because acknowledging this heartbeat renews the sender's lease.
func (l *leaderContact) recordHeartbeat(now Instant, h Header) {
	l.at, l.run = now, nodeRun{h.From, h.Inc, h.Boot, h.Session}
	l.notice, l.unreachable = nil, false
}

// recordExit stops protecting the leader's lease if n is the first notice for the process that sent the last heartbeat,
// and reports whether it did.
//
// The notice must name exactly that process. A notice for an earlier process of the same node says nothing about the
// current lease (R23). Neither does a notice with a higher boot number, because boot numbers go back when a node
// rejoins the cluster with a restored data directory (R26.10).
func (l *leaderContact) recordExit(n ExitNotice) bool {
	sameDir := n.ID == l.run.id && n.Inc == l.run.inc
	sameRun := n.Boot == l.run.boot && n.Session == l.run.session
	if l.notice != nil || !sameDir || !sameRun {
		return false
	}
	l.notice = &n
	return true
}

// stickyTimeLeft returns how much longer this node, which is not the leader, refuses to vote if no further heartbeat
// arrives. The leader's lease relies on this refusal, so the period must not end before the lease does (R21).
func (l *leaderContact) stickyTimeLeft(now Instant, t Timing) time.Duration {
	d := t.MinElection
	switch {
	case l.notice != nil:
		// An exit notice has proved that the leader's process has exited, so its lease needs no protection (R23).
		return 0
	case l.unreachable:
		// The leader's host has refused a connection. The leader has probably exited, but it could also be alive behind
		// a firewall and rely on its lease, the period in which the voters have promised to elect nobody else. Wait
		// until that period has ended (R23).
		d = t.Lease
	}
	return max(d-now.SinceMin(l.at), 0)
}

// leaderSeemsDown reports whether this node has received an [ExitNotice] for the leader, or the leader's host has
// refused a connection. In either case the node may campaign before its election timeout (R23).
func (l *leaderContact) leaderSeemsDown() bool { return l.notice != nil || l.unreachable }
