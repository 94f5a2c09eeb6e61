package cluster

import (
	"slices"
	"sync"
	"time"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/raftify/core"
)

// LeaderLog keeps an in-memory record of the most recent leaders that this node has observed since it started. It
// is safe for concurrent use.
type LeaderLog struct {
	mu      sync.Mutex
	spans   []leaderSpan // each span lasts until the next one starts; the last is ongoing
	dropped uint64
}

// leaderSpan is a period during which one node was the known leader of one term, or during which no leader was known.
type leaderSpan struct {
	leader string
	term   core.Term
	reason string
	from   time.Time // includes the monotonic reading, which is used for durations
}

// maxSpans limits the length of the history. It covers days for a stable cluster, and about an hour for a cluster
// whose leader changes constantly.
const maxSpans = 256

// NewLeaderLog returns a history that starts at now, with no known leader.
func NewLeaderLog(now time.Time) *LeaderLog {
	return &LeaderLog{spans: []leaderSpan{{from: now}}}
}

// Record notes that leader is the leader of term, where "" means that there is no leader. Repeated calls with the same
// leader and term are ignored, and consecutive terms without a leader are merged into one span.
func (h *LeaderLog) Record(leader string, term core.Term, now time.Time) {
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
	h.trim()
}

// trim drops the spans that exceed maxSpans. The caller holds the lock.
func (h *LeaderLog) trim() {
	if over := len(h.spans) - maxSpans; over > 0 {
		h.dropped += uint64(over)
		h.spans = append(h.spans[:0], h.spans[over:]...)
	}
}

// SetReason records why the leader of term was elected. An empty reason is ignored.
func (h *LeaderLog) SetReason(term core.Term, reason string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for i := len(h.spans) - 1; i >= 0 && h.spans[i].term >= term && reason != ""; i-- {
		if s := &h.spans[i]; s.term == term && s.leader != "" {
			s.reason = reason
		}
	}
}

// FillReport describes the current leader's election in r, if that leader is the local node id.
func (h *LeaderLog) FillReport(id string, r *api.NodeReport, now time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	i := len(h.spans) - 1
	last := h.spans[i]
	if last.leader != id {
		return
	}
	r.LeaderReason, r.LeadingMs = last.reason, now.Sub(last.from).Milliseconds()
	if i > 1 && h.spans[i-1].leader == "" { // span 0 is this node's startup, not an outage
		r.LeaderGapMs = last.from.Sub(h.spans[i-1].from).Milliseconds()
	}
}

// ApplyReport adopts a leader's own account of its election from a report that arrived at the given time. A node that
// was frozen or cut off learns of an election late, and would otherwise date the failover from its own return.
func (h *LeaderLog) ApplyReport(r *api.NodeReport, received time.Time) {
	if r.LeaderReason == "" {
		return
	}
	term := core.Term(r.Term)
	if r.LeadingMs > 0 {
		elected := received.Add(-time.Duration(r.LeadingMs) * time.Millisecond)
		h.backdate(term, elected.Add(-time.Duration(r.LeaderGapMs)*time.Millisecond), elected)
	}
	h.SetReason(term, r.LeaderReason)
}

// backdate moves the start of term's first span back to elected, and the start of the preceding gap to lost. It does so
// only until the span has a reason, because later reports would add the drift between the two machines' clocks.
func (h *LeaderLog) backdate(term core.Term, lost, elected time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	i := slices.IndexFunc(h.spans, func(s leaderSpan) bool { return s.term == term && s.leader != "" })
	if i < 1 || h.spans[i].reason != "" || !elected.Before(h.spans[i].from) {
		return
	}
	previous := i - 1 // the previous leader's span
	if h.spans[previous].leader == "" {
		previous--
	}
	if previous < 0 || !h.spans[previous].from.Before(lost) {
		return
	}
	gap := leaderSpan{term: h.spans[i-1].term, from: lost}
	// Keep the local start of the gap if the leader does not know it, or if other leaders may have come in between.
	unknown := lost.Equal(elected) || term > h.spans[previous].term+1
	if noticed := h.spans[previous+1].from; unknown && noticed.Before(lost) {
		gap.from = noticed
	}
	h.spans[i].from = elected
	h.spans = slices.Replace(h.spans, previous+1, i, gap)
	h.trim()
}

// Current returns the current leader ("" if there is none), why it was elected, and when this span started.
func (h *LeaderLog) Current() (leader, reason string, since time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	last := h.spans[len(h.spans)-1]
	return last.leader, last.reason, last.from
}

// Leaders returns the history in its API representation. id is the local node's id.
func (h *LeaderLog) Leaders(id string, now time.Time) api.Leaders {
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
