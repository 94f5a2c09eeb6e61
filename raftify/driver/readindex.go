package driver

import (
	"context"
	"fmt"

	"github.com/baton-ha/baton/raftify/core"
)

// readWaiter is one waiting read. Its channel has room for the one result.
type readWaiter struct {
	note func(now core.Instant, c *core.Core)
	ch   chan error
}

// readRounds groups reads. One heartbeat round is in flight at a time, and all reads that arrive meanwhile share the
// next one. Only the owner loop uses it.
type readRounds struct {
	waiting  []*readWaiter
	inFlight []*readWaiter // wait for round seq of term
	term     core.Term
	seq      uint64
	active   bool
}

// ReadRound proves that this node leads at some moment after the call (R20). It calls note, if not nil, in the owner
// loop, then sends a heartbeat round, and returns nil when a majority has answered. The caller may then serve
// everything that was committed when note was called, and everything that was acknowledged to anybody before the
// call. ReadRound returns ErrNotLeader if this node does not lead, and ErrLeadershipLost if it stopped leading before
// a majority answered.
func (n *Node) ReadRound(ctx context.Context, note func(now core.Instant, c *core.Core)) error {
	w := &readWaiter{note: note, ch: make(chan error, 1)}
	if !n.Post(func(core.Instant, *core.Core) { n.rounds.waiting = append(n.rounds.waiting, w) }) {
		return fmt.Errorf("read round: %w", ErrClosed)
	}
	select {
	case err := <-w.ch:
		if err != nil {
			return fmt.Errorf("read round: %w", err)
		}
		return nil
	case <-ctx.Done():
		return fmt.Errorf("read round: %w", ctx.Err())
	case <-n.stopped:
		return fmt.Errorf("read round: %w", ErrClosed)
	}
}

// Round is ReadRound without a note.
func (n *Node) Round(ctx context.Context) error { return n.ReadRound(ctx, nil) }

// advance ends reads that cannot succeed any more, and starts the next round.
func (r *readRounds) advance(now core.Instant, c *core.Core, s *core.Status) {
	leads := s.Role == core.RoleLeader && !s.TakingOver
	if r.active && (!leads || s.Term != r.term) {
		answer(r.inFlight, ErrLeadershipLost)
		r.inFlight, r.active = nil, false
	}
	if r.active || len(r.waiting) == 0 {
		return
	}
	if !leads {
		answer(r.waiting, ErrNotLeader)
		r.waiting = nil
		return
	}
	for _, w := range r.waiting {
		if w.note != nil {
			w.note(now, c)
		}
	}
	seq, err := c.RequestRound(now)
	if err != nil {
		answer(r.waiting, err)
	} else {
		r.inFlight = r.waiting
		r.term = s.Term
		r.seq = seq
		r.active = true
	}
	r.waiting = nil
}

// onAnswered handles the answers of a majority to round seq.
func (r *readRounds) onAnswered(term core.Term, seq uint64) {
	if r.active && term == r.term && seq >= r.seq {
		answer(r.inFlight, nil)
		r.inFlight, r.active = nil, false
	}
}

func (r *readRounds) fail(err error) {
	answer(r.inFlight, err)
	answer(r.waiting, err)
	*r = readRounds{}
}

func answer(ws []*readWaiter, err error) {
	for _, w := range ws {
		w.ch <- err
	}
}
