//go:build race

package sim

import "runtime"

// defaultSeeds is a single seed, because the race detector makes a run ten times slower.
const defaultSeeds = "1-1"

const gcSetting = "GOGC=100"

// withIndex is false because the race detector makes SQLite too slow.
const withIndex = false

const raceEnabled = true

// In Go 1.26, the timers of a synctest bubble share one race detector context, so the detector can crash when two
// threads fire timers at once (see https://go.dev/issue/78156). A simulated cluster fires many timers at the same
// instant, so these tests run on one thread, as the seeds of TestSimulation always do.
func init() { runtime.GOMAXPROCS(1) }
