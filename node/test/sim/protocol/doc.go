// Package protocol simulates the election and replication protocols of a whole cluster, in one goroutine and in
// virtual time. Package raftifytest provides the machines: network, disks, clocks and the election. This package adds
// the chain as their application: the production core from node/internal/consensus/replication, an executor and
// clients. A checker verifies the invariants of raftify/PROTOCOL.md after each step.
//
// # A run
//
// [Run] takes a seed that determines the whole run, so a failure can be replayed. The seed first selects the cluster
// size (3 or 5), the sizes of windows, batches and caches, the speed of disks, executors and network, and the kinds
// and rates of faults. Each run uses only a subset of the fault kinds, because runs that mixed all kinds would all
// look alike. Faults are then injected for a few seconds of virtual time while clients submit transactions and read.
// Finally, a random majority is repaired and reconnected, and must commit new blocks within a time limit. The other
// nodes stay faulty.
//
//	settings --> boot --> chaos (nemesis, clients, reads) --> heal a majority --> commits resume (I14) --> all settled
//
// # Real and simulated parts
//
// After each input, the hard state and then the chain's writes are queued on a single raftifytest.Disk, as in the real
// driver. A crash may also lose commits that were written without an fsync.
//
//   - Network: messages are lost, delayed, duplicated and reordered, even where TCP would preserve the order.
//   - Executor: a small ledger in which each transaction is valid exactly once.
//   - Versions: in some runs the chain upgrades to a second version of the ledger, and nodes restart with binaries
//     that contain either version or both. A node with only the new version observes until the upgrade, and voting
//     rights depend on which code a node has (internals/execution.md U1 to U9).
//   - Snapshots: in some runs nodes prune old blocks. A node that lacks blocks installs a snapshot of another node's
//     latest certified block, and sometimes crashes during the installation.
//
// # The checker
//
// [Checker] extends raftifytest.Checker with the chain's invariants. It receives the messages, writes, commits,
// signatures and reads of all nodes in true-time order, and it also accepts traces from real processes. Each violation
// starts with the number of its invariant: "I8: ...". A failed assertion in a core, or an alarm that cites an
// invariant, also counts as a violation.
//
// A run can also be written to a [Recording], which `make prove` replays against the specification in raftify/proof.
//
// # Schedules
//
// A schedule is a scripted scenario. The schedules that concern the chain are text files in testdata/schedules, written
// in the language of package raftifytest/schedule. Each schedule has a mutation test, under the build tag "faults":
// with the relevant rule disabled, the checker must report a violation of a numbered invariant. A crash, a timeout or
// some other panic does not count.
// Schedules that involve only the election are in raftifytest.
//
//	go test ./node/test/sim/protocol -run TestSchedules/07 -v                   # one schedule, with its trace
//	go test ./node/test/sim/protocol -run TestSimulation                        # 2,000 seeds
//	go test ./node/test/sim/protocol -run TestSimulation -seeds 5000-6000       # a range of seeds
//	go test ./node/test/sim/protocol -run TestSimulation -seeds 17-17 -v        # one seed, with its trace
//	make mutation-test FAULTS=./node/test/sim/protocol
//
// # Limits
//
// Disks may be lost, or corrupted above the committed height, but only one at a time. Corruption below the committed
// height is covered by the store's tests. Nodes are not Byzantine. A step of a core takes no virtual time.
//
// The time limit for progress (I14) is 10 minimum election timeouts (minET). It is doubled when no node is fit to
// lead. It is quadrupled when a voter in the majority has refused a block of the current term, because the leader's
// watchdog must end the term first. While a node's chain contains a block whose state root other nodes cannot
// reproduce, only elections without that node's vote succeed. If there is no majority without that node, progress is
// counted but not required.
//
// The names in this package are not part of baton's stable API, and may change in any release.
package protocol
