// Package raftifytest helps to test programs that embed raftify. Unit tests of a job need only [Leadership].
//
// The rest simulates time, networks and disks, and checks the invariants of the election. A program that replicates
// data with package driver can test its core.Hook under the same faults.
//
// # Parts
//
// Everything runs in one goroutine, in simulated true time: a time.Duration since the start of the simulation. The
// nodes see only their own clocks. Each part can be used alone. A simulator asks each part for its Next instant, moves
// to the earliest one, and lets that part Step.
//
//	Rand     the only source of randomness of a run: a seed determines all faults and their rates
//	Net[M]   a network for messages of any type: loss, delay, reordering, repetition, and links that are cut in one
//	         or both directions
//	Clock    the clocks of a node: they drift within the bound, stop, or are stepped by an operator
//	Disk[W]  a queue of writes of any type with group commit: a crash loses some of the newest writes that are not
//	         fsynced
//	Checker  checks what nodes write, send and report, and names the broken invariant
//	Cluster  several core.Core on these parts, with methods for single faults, and Faults for random ones
//
// # Invariants
//
// Checker checks I1, I2, I11, I13 (for the election), I15, R9 and R14 of PROTOCOL.md. An alarm of a core is a violation
// as well, since no fault of Faults should raise one. Cluster.Settle checks I14.
//
// # Limits
//
// The fsync of the boot number at a start takes no time. Cluster runs elections without an application. The simulator
// of the chain is node/nodetest.
package raftifytest
