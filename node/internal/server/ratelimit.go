package server

import (
	"sync"
	"time"

	"github.com/baton-ha/baton/node/internal/transport/fairshare"
)

// maxTracked bounds the number of clients in each of the two generations.
const maxTracked = 32 << 10

// limiter limits the rate of requests of each client. It is safe for concurrent use.
//
// For each client it stores only one instant: the time at which the client has used nothing of its limit again. A
// client without an entry has used nothing. When a generation is full, the limiter drops the previous one, which can
// only give clients more requests.
type limiter struct {
	mu       sync.Mutex
	cost     time.Duration // time that one request uses up; 0 means no limit
	burst    time.Duration // how far the stored instant may be ahead of now
	max      int
	current  map[fairshare.Client]time.Time
	previous map[fairshare.Client]time.Time
}

func newLimiter(perSecond, burst int) *limiter {
	l := &limiter{max: maxTracked}
	l.set(perSecond, burst)
	return l
}

// set changes the rate to perSecond requests, with bursts of up to burst requests. perSecond 0 means no limit; burst 0
// means burst = perSecond.
func (l *limiter) set(perSecond, burst int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.current, l.previous = map[fairshare.Client]time.Time{}, nil
	l.cost, l.burst = 0, 0
	if perSecond <= 0 {
		return
	}
	if burst <= 0 {
		burst = perSecond
	}
	l.cost = max(time.Second/time.Duration(perSecond), 1)
	l.burst = time.Duration(burst) * l.cost
}

// allow counts one request of a client. If ok is false, the client may try again after wait.
func (l *limiter) allow(now time.Time, client fairshare.Client) (wait time.Duration, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.cost == 0 {
		return 0, true
	}
	due, known := l.current[client]
	if !known {
		due, known = l.previous[client]
	}
	if !known || due.Before(now) {
		due = now
	}
	due = due.Add(l.cost)
	if ahead := due.Sub(now); ahead > l.burst {
		return ahead - l.burst, false
	}
	if len(l.current) >= l.max {
		l.previous, l.current = l.current, make(map[fairshare.Client]time.Time)
	}
	l.current[client] = due
	return 0, true
}

// inUse reports whether a client has used any of its limit.
func (l *limiter) inUse(now time.Time, client fairshare.Client) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.current[client].After(now) || l.previous[client].After(now)
}
