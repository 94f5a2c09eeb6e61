//go:build !linux

package driver

import (
	"time"

	"github.com/baton-ha/baton/raftify/core"
)

// processStart is the fixed origin of all [systemClock] readings in this process.
var processStart = time.Now()

type systemClock struct{}

// Now reads the wall clock and the runtime's monotonic clock, which also stands in for the boot clock.
func (systemClock) Now() core.Instant {
	now := time.Now()
	mono := int64(now.Sub(processStart))
	return core.Instant{Mono: mono, Boot: mono, Real: now.UnixNano()}
}
