package health

import (
	"time"

	"github.com/baton-ha/baton/node/api"
)

const (
	// missWindow is the period over which the time lost to cache misses is averaged.
	missWindow = 30 * time.Second
	// Cache misses are reported once they take missRaiseShare of a window, and until they take less than
	// missClearShare. The shares refer to elapsed time rather than execution time, because misses do not hold back a
	// node that is mostly idle.
	missRaiseShare = 0.10
	missClearShare = 0.05
)

// CacheMissDetector detects that a state cache is too small for the node's load. It is not safe for concurrent use.
type CacheMissDetector struct {
	// CacheBytes is the size of the state cache.
	CacheBytes int

	windowStart  time.Time
	totalAtStart time.Duration
	problems     []api.Problem // the result of the last complete window
}

// Detect returns a problem if cache misses have recently slowed the node down. total is how long block execution has
// waited for misses of a full cache since the node started. The caller must not modify the result.
func (d *CacheMissDetector) Detect(total time.Duration, now time.Time) []api.Problem {
	if d.windowStart.IsZero() {
		d.windowStart, d.totalAtStart = now, total
	}
	elapsed := now.Sub(d.windowStart)
	if elapsed < missWindow {
		return d.problems
	}
	share := min(1, float64(total-d.totalAtStart)/float64(elapsed))
	d.windowStart, d.totalAtStart = now, total
	if share >= missRaiseShare || share >= missClearShare && d.problems != nil {
		d.problems = []api.Problem{NewProblem(api.ReasonCacheMisses,
			"the state cache (%d MiB) is full, and block execution waits for cache misses %.0f %% of the time",
			d.CacheBytes>>20, 100*share)}
	} else {
		d.problems = nil
	}
	return d.problems
}
