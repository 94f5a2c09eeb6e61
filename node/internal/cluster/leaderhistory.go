package cluster

import (
	"sync"
	"time"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/raftify/core"
)

// LeaderHistory owns the newest spans of leadership that this node has seen since it started, in memory. Safe for
// concurrent use.
type LeaderHistory struct {
	mu      sync.Mutex
	spans   []leaderSpan // each lasts until the next one begins, the last one until now
	dropped uint64
}

// leaderSpan is a time in which one leader was known for one term, or none.
type leaderSpan struct {
	leader string
	term   core.Term
	reason string
	from   time.Time // with its monotonic part, from which durations are computed
}

// maxSpans covers days of a stable cluster, and about an hour of one that changes its leader all the time.
const maxSpans = 256

// NewLeaderHistory returns a history that begins now, without a leader.
func NewLeaderHistory(now time.Time) *LeaderHistory {
	return &LeaderHistory{spans: []leaderSpan{{from: now}}}
}

// Record adds the leader of a term, "" for none. It adds nothing if this leader was already recorded. Consecutive terms
// without a leader are one span.
func (h *LeaderHistory) Record(leader string, term core.Term, now time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	last := &h.spans[len(h.spans)-1]
	if last.leader == leader && (last.term == term || leader == "") {
		last.term = max(last.term, term)
		return
	}
	if now.Before(last.from) {
		now = last.from
	}
	h.spans = append(h.spans, leaderSpan{leader: leader, term: term, from: now})
	if over := len(h.spans) - maxSpans; over > 0 {
		h.dropped += uint64(over)
		h.spans = append(h.spans[:0], h.spans[over:]...)
	}
}

// SetReason sets why the leader of a term was elected. It ignores an empty reason.
func (h *LeaderHistory) SetReason(term core.Term, reason string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for i := len(h.spans) - 1; i >= 0 && h.spans[i].term >= term && reason != ""; i-- {
		if s := &h.spans[i]; s.term == term && s.leader != "" {
			s.reason = reason
		}
	}
}

// Present returns the newest span.
func (h *LeaderHistory) Present() (leader, reason string, since time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	last := h.spans[len(h.spans)-1]
	return last.leader, last.reason, last.from
}

// Leaders returns the history of the node id.
func (h *LeaderHistory) Leaders(id string, now time.Time) api.Leaders {
	h.mu.Lock()
	defer h.mu.Unlock()
	out := api.Leaders{
		Node: id, Time: now.UnixMilli(), Dropped: h.dropped,
		Spans: make([]api.LeaderSpan, len(h.spans)),
	}
	for i, s := range h.spans {
		end := now
		if i+1 < len(h.spans) {
			end = h.spans[i+1].from
		}
		out.Spans[i] = api.LeaderSpan{
			Leader: s.leader, Term: uint64(s.term), From: s.from.UnixMilli(), Reason: s.reason,
			Micros: max(0, end.Sub(s.from).Microseconds()),
		}
	}
	return out
}
