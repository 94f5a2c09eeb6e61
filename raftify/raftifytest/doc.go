// Package raftifytest helps to test programs that embed raftify. Unit tests of a job need only [Leadership].
//
// The rest simulates time, networks and disks, and checks the invariants of the election. A program that replicates
// data with package driver can test its core.Hook under the same faults.
//
// # Parts
//
// Everything runs in one goroutine, in simulated true time: a time.Duration since the start of the simulation. The
// nodes see only their own clocks.
//
//	Cluster      the queue of events, methods for single faults, and Inject for random ones
//	Node         a core.Core and its driver: each input is one turn, whose output goes to the disk and the network
//	Application  the layer above the election, with its own messages and data; optional
//	Net          loss, delay, reordering, repetition, and links that are cut in one or both directions
//	Disk         a queue of writes with group commit: a crash loses some of the newest writes that are not fsynced
//	Clock        the clocks of a node: they drift within the bound, stop, or are stepped by an operator
//	Rand         the only source of randomness of a run: a seed determines all faults and their rates
//	Checker      checks what nodes write, send and report, and names the broken invariant
//
// Package node/sim/protocol runs the block chain as an Application. Package schedule plays text files on a Cluster.
//
// # Invariants
//
// Checker checks I1, I2, I11, I13 (for the election), I15, R9 and R14 of PROTOCOL.md. An alarm of a core is a violation
// as well, since no fault of Faults should raise one. Cluster.Settle checks I14.
//
// # Limits
//
// Turns and the fsync of the boot number at a start take no time.
package raftifytest
