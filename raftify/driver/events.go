package driver

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/baton-ha/baton/raftify/core"
)

// subscriberBuffer is the number of unread events that are buffered for each subscriber.
const subscriberBuffer = 256

// Events subscribes to all future events. It returns a channel that delivers them in order, and a function that
// cancels the subscription. The election never blocks on a subscriber: once 256 events are unread, the oldest is
// dropped and counted in [Stats.LostEvents]. To act on leadership changes, use [Node.Leadership], which never misses
// one. The channel is closed when the subscription is cancelled or the node stops.
func (n *Node) Events() (<-chan core.Event, func()) { return n.subs.add() }

type subscribers struct {
	mu     sync.Mutex
	chans  map[chan core.Event]bool
	closed bool
}

func (s *subscribers) add() (<-chan core.Event, func()) {
	ch := make(chan core.Event, subscriberBuffer)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		close(ch)
		return ch, func() {}
	}
	if s.chans == nil {
		s.chans = map[chan core.Event]bool{}
	}
	s.chans[ch] = true
	return ch, func() { s.remove(ch) }
}

func (s *subscribers) remove(ch chan core.Event) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.chans[ch] {
		delete(s.chans, ch)
		close(ch)
	}
}

func (s *subscribers) publish(e core.Event) (lost uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for ch := range s.chans {
		if len(ch) == cap(ch) {
			select {
			case <-ch:
				lost++
			default: // the subscriber has drained the channel in the meantime
			}
		}
		ch <- e // cannot block: there is room now, and we are the only sender
	}
	return lost
}

func (s *subscribers) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	for ch := range s.chans {
		close(ch)
	}
	s.chans = nil
}

// publishEvents dispatches the core's events to pending reads, the log, the application and the subscribers.
func (n *Node) publishEvents(events []core.Event) {
	for _, e := range events {
		if e.Kind == core.EventRound {
			n.rounds.onAcked(n.clock.Now(), e.Term, e.Seq)
		}
		if e.Kind == core.EventStale {
			n.Fail(fmt.Errorf("%w (%s)", ErrStaleDir, e.Detail))
		}
		if e.Kind == core.EventAlarm && e.Peer != n.cfg.ID && e.Seq != 0 {
			e.Detail += n.describeRun(e.Peer, e.Seq)
		}
		n.logEvent(e)
		if n.opt.OnEvent != nil {
			n.opt.OnEvent(e)
		}
		n.counters.lostEvents.Add(n.subs.publish(e))
	}
}

func (n *Node) logEvent(e core.Event) {
	level := slog.LevelInfo
	switch e.Kind {
	case core.EventRound:
		return
	case core.EventVoteRefused, core.EventVoteGranted, core.EventTerm, core.EventRole, core.EventRegister:
		level = slog.LevelDebug
	case core.EventAlarm:
		level = slog.LevelError
		if !n.alarms.allow(e.Detail) {
			return
		}
	case core.EventAwaitsMembers, core.EventBootstrapRefused:
		level = slog.LevelWarn
	case core.EventStale:
		level = slog.LevelError
	case core.EventJoinRefused:
		level = slog.LevelWarn
		if !n.alarms.allow(string(e.Peer) + e.Detail) {
			return
		}
	default:
	}
	if !n.log.Enabled(context.Background(), level) {
		return
	}
	attrs := []any{"term", uint64(e.Term), "role", e.Role.String()}
	if e.Peer != "" {
		attrs = append(attrs, "peer", string(e.Peer))
	}
	if e.Cfg != (core.ConfigVersion{}) {
		attrs = append(attrs, "cterm", uint64(e.Cfg.CTerm), "version", e.Cfg.Ver)
	}
	if e.Detail != "" {
		attrs = append(attrs, "detail", e.Detail)
	}
	n.log.Log(context.Background(), level, "election: "+e.Kind.String(), attrs...)
}

// logLimiter rate-limits log lines by key, so that a condition triggered by every incoming message does not flood the
// log.
type logLimiter struct {
	mu    sync.Mutex
	every time.Duration
	last  map[string]time.Time
}

// maxLimiterKeys is the maximum number of keys that a limiter tracks.
const maxLimiterKeys = 256

func newLogLimiter(every time.Duration) *logLimiter {
	return &logLimiter{every: every, last: map[string]time.Time{}}
}

func (l *logLimiter) allow(text string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	if at, ok := l.last[text]; ok && now.Sub(at) < l.every {
		return false
	}
	if len(l.last) >= maxLimiterKeys {
		clear(l.last)
	}
	l.last[text] = now
	return true
}
