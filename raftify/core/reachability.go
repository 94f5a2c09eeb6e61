package core

import (
	"maps"
	"slices"
	"time"
)

// reachability tracks which members this node can reach. Each heartbeat acknowledgement lists them, and the leader does
// not demote a voter that another voter can still reach (R16).
type reachability struct {
	self     NodeID
	heard    map[NodeID]peerContact // the last message from each other member; nil if nothing is tracked
	pingSent Instant                // when this node last pinged the members that it had not heard from
}

// peerContact records when this node last accepted a message from a member, and which data directory ([Inc]) the member
// was using.
type peerContact struct {
	inc Inc
	at  Instant
}

func (r *reachability) clone() reachability {
	d := *r
	d.heard = maps.Clone(r.heard)
	return d
}

// recordContact records that this node has accepted a message from a member.
func (r *reachability) recordContact(now Instant, id NodeID, inc Inc) {
	if r.heard != nil {
		r.heard[id] = peerContact{inc, now}
	}
}

// setMembers starts tracking the members of cfg, and forgets all other nodes.
func (r *reachability) setMembers(now Instant, cfg Configuration) {
	maps.DeleteFunc(r.heard, func(id NodeID, h peerContact) bool { return !cfg.contains(id, h.inc) })
	// Treat a new member as if it had just been heard from. This node was not tracking it before, and would otherwise
	// immediately report it as unreachable.
	for _, m := range cfg.Members {
		if _, ok := r.heard[m.ID]; !ok && m.ID != r.self {
			r.recordContact(now, m.ID, m.Inc)
		}
	}
}

// isSilent reports whether this node has received no message from a member for the time limit, which is
// [Membership.DemoteAfter].
func (r *reachability) isSilent(now Instant, id NodeID, limit time.Duration) bool {
	return limit > 0 && now.SinceMin(r.heard[id].at) >= limit
}

// reachable returns the members that are not silent, sorted. known is false if limit disables demotions.
// The leader then assumes that this node can reach every member.
func (r *reachability) reachable(now Instant, limit time.Duration) (ids []NodeID, known bool) {
	if limit <= 0 {
		return nil, false
	}
	for id := range r.heard {
		if !r.isSilent(now, id, limit) {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return ids, true
}

// duePings returns, once per interval, the members that this node has not heard from for that long. Followers rarely
// talk to each other, so their lists would be incomplete without pings.
func (r *reachability) duePings(now Instant, interval time.Duration) []NodeID {
	if now.SinceMin(r.pingSent) < interval {
		return nil
	}
	r.pingSent = now
	return slices.DeleteFunc(sortedKeys(r.heard), func(id NodeID) bool {
		return now.SinceMin(r.heard[id].at) < interval
	})
}
