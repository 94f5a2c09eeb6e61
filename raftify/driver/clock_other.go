//go:build !linux

package driver

import (
	"time"

	"github.com/baton-ha/baton/raftify/core"
)

// processStart is the common origin of all values of systemClock, as on Linux. It never changes.
var processStart = time.Now()

type systemClock struct{}

// Now reads the runtime's monotonic clock, also in the place of the boot clock, and the wall clock.
func (systemClock) Now() core.Instant {
	now := time.Now()
	mono := int64(now.Sub(processStart))
	return core.Instant{Mono: mono, Boot: mono, Real: now.UnixNano()}
}
