//go:build faults

package core

// The overlay of scripts/mutants replaces this file. A build without it would have no switches, so it must fail.
const _ int = "the faults build tag requires the mutant overlay: see go doc ./scripts/mutants"
