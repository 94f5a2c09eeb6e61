package execution

import (
	"cmp"
	"context"
	"sync"
	"time"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/health"
	"github.com/baton-ha/baton/raftify/driver"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

const (
	// maxClockSpeed is how many times faster than the node's running time a retentionClock may advance.
	maxClockSpeed = 2
	// minClockSaveInterval and maxClockSaveInterval bound the interval at which a retentionClock is saved.
	minClockSaveInterval = 250 * time.Millisecond
	maxClockSaveInterval = time.Minute
)

// retentionClock keeps a clock error from expiring blocks (PROTOCOL R28). It starts at the machine's wall clock and
// follows it, but never goes back, and advances at most maxClockSpeed times as fast as the monotonic clock. It stands
// still while the node is stopped, because a node cannot tell a long outage from a wrong clock. Its time is
// written before the blocks that it expires are deleted.
//
// A retentionClock is safe for concurrent use.
type retentionClock struct {
	machine driver.Clock
	store   *blockstore.Store
	genesis time.Time // time of block 0

	mu   sync.Mutex
	time time.Time
	mono int64 // monotonic clock when time was last advanced, in nanoseconds
}

// newRetentionClock returns a clock that resumes from the time in the store, if there is one.
func newRetentionClock(cfg *Config, genesis time.Time) *retentionClock {
	c := &retentionClock{machine: cmp.Or(cfg.MachineClock, driver.SystemClock()), store: cfg.Store, genesis: genesis}
	c.time, c.mono = time.UnixMilli(c.store.RetentionTime()), c.machine.Now().Mono
	c.now()
	return c
}

// now advances the clock and returns its time.
func (c *retentionClock) now() time.Time {
	reading := c.machine.Now()
	c.mu.Lock()
	defer c.mu.Unlock()
	elapsed := time.Duration(max(reading.Mono-c.mono, 0)) // a concurrent call may have used a later reading
	c.mono += int64(elapsed)
	// A time before block 0 means that the clock has not started yet, or has started on a machine whose clock was not
	// set. It would take decades to catch up from 1970.
	step := time.Unix(0, reading.Real).Sub(c.time)
	if c.time.After(c.genesis) {
		step = min(step, maxClockSpeed*elapsed)
	}
	c.time = c.time.Add(max(step, 0))
	return c.time
}

// save queues a write of the current time to the store.
func (c *retentionClock) save(sync bool) {
	c.now()
	c.mu.Lock() // keeps the writes in order
	defer c.mu.Unlock()
	c.store.SaveRetentionTime(c.time.UnixMilli(), sync)
}

// run saves the clock periodically until ctx is canceled, and then once more. The interval starts short and doubles, so
// that even a node that keeps crashing soon after startup saves most of its running time.
func (c *retentionClock) run(ctx context.Context, monitor *health.Monitor) {
	for interval := minClockSaveInterval; ctx.Err() == nil; interval = min(2*interval, maxClockSaveInterval) {
		running := wait.Sleep(ctx, interval)
		// A failed write would stop the node. The final write needs no fsync, because the store is about to be closed.
		if _, full := health.FindProblem(monitor.Problems(), api.ReasonDiskFull); !full {
			c.save(running)
		}
	}
}
