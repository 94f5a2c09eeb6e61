package driver

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/baton-ha/baton/raftify/core"
)

// readWaiter is one waiting read. Its channel has room for the one result.
type readWaiter struct {
	note func(now core.Instant, c *core.Core)
	ch   chan error
}

// readRound is a heartbeat round in flight, with the reads that wait for it.
type readRound struct {
	seq   uint64
	began core.Instant
	reads []*readWaiter
}

// readRounds groups reads: all that arrive while a round is in flight share the next one. That begins after the answer,
// or earlier if the voters are far away, see Pace. Only the owner loop uses it.
type readRounds struct {
	waiting  []*readWaiter
	inFlight []readRound // of term, the oldest first
	term     core.Term
	// roundTrip is that of the newest round. It at most doubles, so one late answer does not change the pace.
	roundTrip time.Duration
}

// FarAway is the round trip from which on work does not wait for the answer to earlier work.
const FarAway = 8 * time.Millisecond

// Pace returns how long after one message the next one should leave on a network with this round trip: an eighth of it.
// It returns 0 below FarAway. There it is faster to wait for the answer, and to send more at once.
func Pace(roundTrip time.Duration) time.Duration {
	if roundTrip < FarAway {
		return 0
	}
	return roundTrip / 8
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
	if !leads || s.Term != r.term {
		r.failInFlight(ErrLeadershipLost)
	}
	if len(r.waiting) == 0 {
		return
	}
	if n := len(r.inFlight); n > 0 {
		if pace := Pace(r.roundTrip); pace == 0 || now.SinceMin(r.inFlight[n-1].began) < pace {
			return
		}
	}
	reads := r.waiting
	r.waiting = nil
	if !leads {
		answer(reads, ErrNotLeader)
		return
	}
	for _, w := range reads {
		if w.note != nil {
			w.note(now, c)
		}
	}
	seq, err := c.RequestRound(now)
	if err != nil {
		answer(reads, err)
		return
	}
	r.inFlight = append(r.inFlight, readRound{seq, now, reads})
	r.term = s.Term
}

// onAnswered handles the answers of a majority to round seq. They count for no read that came after that round began.
func (r *readRounds) onAnswered(now core.Instant, term core.Term, seq uint64) {
	for len(r.inFlight) > 0 && term == r.term && r.inFlight[0].seq <= seq {
		round := r.inFlight[0]
		answer(round.reads, nil)
		took := now.SinceMin(round.began)
		r.roundTrip = min(took, cmp.Or(2*r.roundTrip, took))
		r.inFlight = r.inFlight[1:]
	}
}

func (r *readRounds) failInFlight(err error) {
	for _, round := range r.inFlight {
		answer(round.reads, err)
	}
	r.inFlight = nil
}

func (r *readRounds) fail(err error) {
	r.failInFlight(err)
	answer(r.waiting, err)
	r.waiting = nil
}

func answer(ws []*readWaiter, err error) {
	for _, w := range ws {
		w.ch <- err
	}
}
