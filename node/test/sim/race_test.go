//go:build race

package sim

// defaultSeeds is a single seed, because the race detector makes a run ten times slower.
const defaultSeeds = "1-1"

const gcSetting = "GOGC=100"

// withIndex is false because the race detector makes SQLite too slow.
const withIndex = false

const raceEnabled = true
