// Package hedge decides how long to wait for a response before sending the same request to another server as well.
//
// A machine that loses power or network connectivity does not close its connections, so a missing response is the only
// sign of failure. The delay adapts to the observed latencies. It is short on a fast cluster, and long on a slow or
// distant cluster, where short delays would multiply the load. See "hedged requests" in Dean and Barroso, The Tail at
// Scale (2013).
//
// The TypeScript client implements the same rules in hedge.ts.
package hedge

import (
	"slices"
	"sync"
	"time"
)

const (
	// Initial is the delay used until the first response has been observed.
	Initial = 250 * time.Millisecond
	// Longest caps the delay, so that a server that responds ever more slowly cannot raise it indefinitely.
	Longest = 3 * time.Second
	// longestWhenFast caps UniformDelay once responses are fast again.
	longestWhenFast = time.Second

	// period is the length of one sample, which records the highest latency among the responses in that time. A leader
	// change delays all outstanding requests, which then complete together, so it produces a single sample no matter
	// how busy the client is.
	period = 100 * time.Millisecond
	// samples is the number of recent samples that the estimate is based on.
	samples = 128
	// outliers is how many of the highest samples are ignored, so that one failover does not slow down the next.
	// Delays that occur more often than that are treated as the cluster's normal latency.
	outliers = 3
	// stretch and spread handle a series of failovers, which leaves more than outliers high samples, but with fast
	// responses in between. The delay exceeds Initial only if the cluster has been consistently slow: it is capped at
	// spread times the highest median of any stretch consecutive samples. The trade-off is that isolated slow requests
	// are always hedged, even if they occur regularly.
	stretch = 2*outliers + 1
	spread  = 4
)

// Estimator computes the hedging delay for one kind of request from its recent latencies. The zero value is ready to
// use. It is safe for concurrent use.
type Estimator struct {
	mu        sync.Mutex
	recent    []time.Duration // latency samples, oldest first
	periodEnd time.Time       // end of the latest sample's period
	usual     time.Duration   // highest sample, excluding outliers
	sustained time.Duration   // highest median of any stretch consecutive samples
	current   time.Duration   // median of the latest stretch samples
}

// Delay returns how long to wait for a response before also sending the request to another server. This is twice the
// highest recent latency, excluding outliers. It is capped by Longest and by the sustained latency (see stretch), but
// is not less than least. Before the first observation, Delay returns Initial.
func (e *Estimator) Delay(least time.Duration) time.Duration {
	e.mu.Lock()
	defer e.mu.Unlock()
	if len(e.recent) == 0 {
		return Initial
	}
	most := min(max(spread*e.sustained, Initial), Longest)
	return max(min(2*e.usual, most), least)
}

// UniformDelay is like Delay, but for requests that all take a server about the same effort, such as single payments.
// It is capped at one second or at spread times the current latency, whichever is greater.
//
// Delay remembers a stretch of slow responses, so that the next expensive request is not sent to every server. Among
// uniform requests, such a stretch usually means an outage, and remembering it would add seconds to the next failover.
// The trade-off is that if a burst follows fast responses, every request that queues for over a second is hedged.
func (e *Estimator) UniformDelay(least time.Duration) time.Duration {
	delay := e.Delay(least)
	e.mu.Lock()
	defer e.mu.Unlock()
	return min(delay, max(spread*e.current, longestWhenFast))
}

// Observe records the latency of a request whose response has just arrived. sent is the time at which the request was
// sent.
func (e *Estimator) Observe(sent time.Time) {
	e.mu.Lock()
	defer e.mu.Unlock()
	now := time.Now()
	latency := now.Sub(sent)
	newest := len(e.recent) - 1
	switch {
	case !now.Before(e.periodEnd):
		if len(e.recent) == samples {
			e.recent = slices.Delete(e.recent, 0, 1)
		}
		e.recent = append(e.recent, latency)
		e.periodEnd = now.Add(period)
	case latency > e.recent[newest]:
		e.recent[newest] = latency
	default:
		return
	}
	sorted := slices.Sorted(slices.Values(e.recent))
	ignored := min(outliers, len(sorted)/4) // with few samples, ignore at most a quarter as outliers
	e.usual = sorted[len(sorted)-1-ignored]
	n := min(stretch, len(e.recent))
	e.sustained = highestMedian(e.recent, n)
	e.current = highestMedian(e.recent[len(e.recent)-n:], n)
}

// highestMedian returns the highest median of any n consecutive values. If n is even, it uses the lower of the two
// middle values.
func highestMedian(values []time.Duration, n int) (highest time.Duration) {
	window := make([]time.Duration, n)
	for i := range len(values) - n + 1 {
		copy(window, values[i:])
		slices.Sort(window)
		highest = max(highest, window[(n-1)/2])
	}
	return highest
}
