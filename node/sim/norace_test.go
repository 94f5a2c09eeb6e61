//go:build !race

package sim

const defaultSeeds = "1-8"

// gcSetting turns automatic garbage collection off, because it changes the order of goroutines. See collectGarbage.
// With more than GOMEMLIMIT the runtime collects all the same.
const gcSetting = "GOGC=off"

const withIndex = true

const raceEnabled = false
