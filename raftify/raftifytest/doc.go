// Package raftifytest provides test support for programs that embed raftify. To unit test a job, you only need
// [Leadership].
//
// The rest of the package is a deterministic simulator of clocks, networks and disks that checks the election's
// invariants. A program that replicates data with package driver can use it to test its core.Hook under the same
// faults.
//
// # Components
//
// The simulation runs in a single goroutine. "True time" is the simulator's global clock, expressed as a time.Duration
// since the start of the simulation. Nodes cannot see it, and read only their own drifting clocks.
//
//	Cluster      the event queue, with methods that cause specific faults, and Inject for random faults
//	Node         a core.Core with a simulated driver; a "turn" handles one input and the output that it causes
//	Application  an optional layer above the election, with its own messages and data
//	Net          packet loss, delay, reordering and duplication, and links cut in one or both directions
//	Disk         a write queue with group commit; a crash loses some of the latest writes that were not fsynced
//	Clock        a node's clocks, which can drift within the allowed bound, stop, or be stepped by an operator
//	Rand         the only source of randomness, so that a seed determines all faults and their rates
//	Checker      observes what nodes write, send and report, and identifies any invariant that is violated
//
// Package node/test/sim/protocol runs the blockchain as an Application. Package schedule runs scripted scenarios on
// a Cluster.
//
// # Invariants
//
// Checker checks I1, I2, I11, I13 (for the election), I15, R9 and R14 of PROTOCOL.md. An alarm from a core also counts
// as a violation, because none of the faults in Faults should trigger one. Cluster.Settle checks liveness (I14).
//
// # Limits
//
// Turns take no simulated time, and neither does the fsync of the boot number at startup.
//
// The names in this package are not part of baton's stable API, and may change in any release.
package raftifytest
