//go:build !race

package sim

const defaultSeeds = "1-8"

// gcSetting disables automatic garbage collection, which would change the goroutine schedule (see collectGarbage). The
// runtime still collects if memory use exceeds GOMEMLIMIT.
const gcSetting = "GOGC=off"

const withIndex = true

const raceEnabled = false
