// Package hedge decides how long to wait for a response before sending the same request to another server as well.
//
// A machine that loses power or network connectivity does not close its connections, so a missing response is the only
// sign of failure. The delay is twice the highest recent latency. It rises with the first slow response, so that an
// overloaded cluster gets few copies, and falls a second later, so that one fault does not slow down the next failover.
// See "hedged requests" in Dean and Barroso, The Tail at Scale (2013).
//
// The TypeScript client implements the same rule in hedge.ts.
//
// The names in this package are not part of baton's stable API, and may change in any release.
package hedge

import (
	"sync"
	"time"
)

const (
	// InitialDelay is the delay used until the first response has been observed.
	InitialDelay = 250 * time.Millisecond
	// MaxDelay caps the delay, so that a server that responds ever more slowly cannot raise it indefinitely.
	MaxDelay = 3 * time.Second
	// peakWindow is how long a slow response takes precedence over faster ones.
	peakWindow = time.Second
	// peakLifetime is how long a slow response can keep the delay above InitialDelay if no other response follows.
	peakLifetime = 10 * time.Second
)

// Estimator computes the hedging delay for one kind of request. The zero value is ready to use. It is safe for
// concurrent use.
type Estimator struct {
	mu     sync.Mutex
	peak   time.Duration
	peakAt time.Time
}

// Delay returns how long to wait for a response before also sending the request to another server: twice the highest
// recent latency, clamped to between least and MaxDelay. Before the first observation, it returns InitialDelay.
func (e *Estimator) Delay(least time.Duration) time.Duration {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.peakAt.IsZero() {
		return InitialDelay
	}
	limit := MaxDelay
	if time.Since(e.peakAt) > peakLifetime {
		limit = InitialDelay
	}
	return max(min(2*e.peak, limit), least)
}

// Observe records the latency of a request that was sent at the given time, and whose response has just arrived.
// delay is the hedging delay that the request used. A longer latency may be an outage, so it is clamped: the delay
// rises to twice InitialDelay, and then at most doubles with each slow request.
func (e *Estimator) Observe(sent time.Time, delay time.Duration) {
	e.mu.Lock()
	defer e.mu.Unlock()
	latency := min(time.Since(sent), max(delay, InitialDelay))
	if now := time.Now(); latency >= e.peak || now.Sub(e.peakAt) > peakWindow {
		e.peak, e.peakAt = latency, now
	}
}
