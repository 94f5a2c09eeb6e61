// Package hedge decides when a request without an answer is also sent to another server.
//
// A machine that loses power or its network closes no connection, so its silence is the only sign. The time to wait
// follows the latencies that were seen: it is short on a fast cluster, and long on a slow or distant one, where short
// waits would multiply the load. See "hedged requests" in Dean and Barroso, The Tail at Scale (2013).
//
// The TypeScript client has the same rules in hedge.ts.
package hedge

import (
	"slices"
	"sync"
	"time"
)

const (
	// Initial is the delay before the first answer.
	Initial = 250 * time.Millisecond
	// Longest bounds the delay, so that a server which answers later and later cannot raise it without end.
	Longest = 3 * time.Second

	// A sample is the highest latency among the answers of one period. A change of the leader delays all open requests,
	// and they are answered together. So it counts as one sample, however busy the client is.
	period = 100 * time.Millisecond
	// samples is how many of the newest samples count.
	samples = 128
	// outliers is how many of the highest samples are ignored, so that a failover does not slow down the next one.
	// Delays that are more frequent than that count as the cluster's normal speed.
	outliers = 3
	// A series of failovers leaves more high samples than that, but with fast answers between them. So the delay
	// exceeds Initial only if the cluster has been slow for a while: it is at most spread times the highest median of
	// any stretch of consecutive samples. The price is that scattered slow requests are hedged, however regular.
	stretch = 2*outliers + 1
	spread  = 4
)

// Estimator has the recent latencies of one kind of request. The zero value has seen none. It is safe for concurrent
// use.
type Estimator struct {
	mu        sync.Mutex
	recent    []time.Duration // the samples, the oldest first
	periodEnd time.Time       // of the newest sample
	usual     time.Duration   // the highest sample that is no outlier
	sustained time.Duration   // the highest median of a stretch
}

// Delay returns how long to wait for an answer before another server is asked too. That is twice the highest usual
// latency, within the bounds above, but not less than least.
func (e *Estimator) Delay(least time.Duration) time.Duration {
	e.mu.Lock()
	defer e.mu.Unlock()
	if len(e.recent) == 0 {
		return Initial
	}
	most := min(max(spread*e.sustained, Initial), Longest)
	return max(min(2*e.usual, most), least)
}

// Observe records the answer that has just arrived for a request that was sent at that time.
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
	ignored := min(outliers, len(sorted)/4) // a few samples have no outliers yet
	e.usual = sorted[len(sorted)-1-ignored]
	e.sustained = highestMedian(e.recent, min(stretch, len(e.recent)))
}

// highestMedian returns the highest median of any n consecutive values. Of two middle values the lower one counts.
func highestMedian(values []time.Duration, n int) (highest time.Duration) {
	window := make([]time.Duration, n)
	for i := range len(values) - n + 1 {
		copy(window, values[i:])
		slices.Sort(window)
		highest = max(highest, window[(n-1)/2])
	}
	return highest
}
