//go:build faults

package core

// Mutation tests build this package with the faults tag, and with an overlay from node/test/mutants that replaces this
// file and adds switches for disabling protocol rules. If the overlay is missing, the tests would disable nothing, so
// this constant deliberately fails to compile.
const _ int = "the faults build tag requires the mutant overlay: see go doc ./node/test/mutants"
