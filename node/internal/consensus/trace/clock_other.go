//go:build !linux

package trace

import (
	"time"

	"github.com/baton-ha/baton/raftify/core"
)

// sharedClockNanos reads the wall clock, because there is no portable monotonic clock that processes share.
func sharedClockNanos() int64 { return time.Now().UnixNano() }

// nanosBetween returns 0. On this platform the trace uses the wall clock, which cannot be compared with the node's
// monotonic clock.
func nanosBetween(core.Instant, int64) int64 { return 0 }
