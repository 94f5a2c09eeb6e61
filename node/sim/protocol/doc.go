// Package protocol simulates a complete cluster, elections and chain, in one goroutine and in virtual time. Package
// raftifytest provides the machines: network, disks, clocks and the election. This package adds the chain as their
// application: the production core of node/consensus/replication, an executor and clients. A checker verifies the
// invariants of PROTOCOL.md after each step.
//
// # A run
//
// [Run] takes a seed that determines the whole run, so a failure can be replayed. The seed first selects the cluster
// size (3 or 5), the sizes of windows, batches and caches, the speed of disks, executors and network, and the kinds and
// rates of faults. Each run has only some kinds of faults, because runs with all of them would resemble each other.
// Faults then occur for some seconds of virtual time while clients submit transactions and read. Finally a random
// majority is repaired and connected, and it must commit new blocks within a time limit. Faults of the other nodes
// remain.
//
//	draw --> boot --> chaos (nemesis, clients, reads) --> heal a majority --> commits resume (I14) --> all settled
//
// # Real and simulated parts
//
// After each input the hard state and then the chain's writes enter the queue of one raftifytest.Disk, as in the real
// driver. A crash may also lose commits that were written without an fsync.
//
//   - Network: messages are lost, delayed, duplicated and reordered, even where TCP would preserve the order.
//   - Executor: a small ledger in which each transaction is valid exactly once.
//   - Versions: in some runs the chain switches to a second version of the ledger, and nodes restart with programs that
//     have one of the two or both. New programs observe, and the votes follow the code (PROTOCOL U1 to U9).
//   - Snapshots: in some runs nodes prune old blocks. A node that lacks blocks installs a snapshot of another node's
//     newest certified block, sometimes with a crash during the installation.
//
// # The checker
//
// [Checker] adds the invariants of the chain to those of raftifytest.Checker. It receives the messages, writes,
// commits, signatures and reads of all nodes in the order of true time, and it also accepts a trace of real processes.
// A violation begins with the number of its invariant: "I8: ...". Panics of a core's own assertions and alarms that
// name an invariant are violations too.
//
// A run can also be written to a [Recording], which `make prove` replays against the specification in scripts/proof.
//
// # Schedules
//
// The schedules of PROTOCOL.md that concern the chain are text files in testdata/schedules, in the language of package
// raftifytest/schedule. Further schedules cover restored disks (36, 41), snapshots (37, 38), followers that reach only
// other followers (39) and a follower that waits for a snapshot (40). Each has a mutation test under the build tag
// faults: with the rule disabled, the checker must report an invariant by its number. A crash, a timeout or another
// panic does not count. The schedules that elections alone can show are in raftifytest.
//
//	go test ./node/sim/protocol -run TestSchedules/07 -v                   # one schedule, with its trace
//	go test ./node/sim/protocol -run TestSimulation                        # 2,000 seeds
//	go test ./node/sim/protocol -run TestSimulation -seeds 5000-6000       # others
//	go test ./node/sim/protocol -run TestSimulation -seeds 17-17 -v        # one, with its trace
//	make mutation-test FAULTS=./node/sim/protocol
//
// # Limits
//
// Disks may be lost, or damaged above the commit, one at a time. Damage below the commit is tested in the store. Nodes
// are not Byzantine. A step of a core takes no virtual time.
//
// The time limit of I14 is 10 minET. It is twice that when no node is fit to lead, and four times when a voter of the
// majority has refused a block of the current term, because the leader's watchdog must first end the term. While a
// chain holds a block whose state root other nodes cannot reproduce, only elections without that node's vote succeed.
// If no such majority exists, progress is counted but not required.
package protocol
