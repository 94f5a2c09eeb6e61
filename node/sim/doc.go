// Package sim runs whole nodes in virtual time, in a bubble of testing/synctest. The nodes and replicas are those
// of the packages node and replica, with their gossip, peer links, database and HTTP API. Only the machine below them
// is simulated, by package simulated.
//
//	seed ──> plan: cluster, faults ──> machines: network, disks, clocks ──> nodes, replicas <── clients (package load)
//	                                                                              │                   │
//	                                                                     traces, chains, state     answers
//	                                                                              └──> package judge
//
// In about a quarter of the runs the replicas are also listeners, approvers and submitters of a bridge. Users deposit
// and withdraw on an external chain (package devchain).
//
// The first replica is also an indexer. Its SQLite database is a real file, without faults of its own.
//
// A run with a virtual minute of faults takes four seconds of processor time on average. `make sim` runs many seeds,
// and `make sim-long` goes on with the seeds of testdata/long.json.
//
// # Faults
//
// A seed has some of the kinds in faults.go. They affect the network, processes (killed, stopped, frozen), machines
// (power, clocks), disks (slow, full, failing, emptied, restored), what operators and clients do (members, upgrades,
// bursts, hostile connections), and the external chain of a bridge (reorganisations, no provider). No fault depends on
// another one. So when a seed fails, the test runs it again with fewer faults, until none can be left out, and prints
// these with the command that repeats the run.
//
// With -operator a seed is a short story of what people do by hand ([DrawOperatorPlan], testdata/operator.json). Only
// these runs have recoveries: from any set of survivors, stale copies, archives and replicas, and beside the old
// cluster. They also restore two machines at once from snapshots, and add a removed member again with its directory.
//
// With -thief the acts of an operator follow each other ([DrawThiefPlan]): new node keys, remove and add, rotations,
// old config files, old backups, recoveries from backups, and a second site. A thief copies all files of a machine
// before its node key is revoked, and keeps them. He dials all machines with these keys and asks for processor keys,
// runs nodes, also at the address of the real one, and recovers a cluster of his own. No leader may admit or answer
// him, he may get no newer processor key, and `recover keep` must end each halt that he causes. A copy is given up only
// if a recovery has no survivor that knows of its revocation, and a remaining machine has its key.
//
// With -dated the application stores the date, which changes while nodes are down ([DrawDatedPlan]).
//
// TestSenders runs payment services on the Go client's Sender under the same faults, on a chain with fees. They share
// accounts, crash and resume, and each caller's result is compared with the chain. -sender-seeds selects the seeds.
//
// Package apptest runs the application of a user on the same machines, with clients and checks of its own ([StartApp]).
//
// # Checks
//
// Package judge checks each run: the invariants that traces show, one chain on all nodes, reproducible state roots,
// each acknowledged payment exactly once, no rejected payment, linearizable reads, the sum of all money, and with a
// bridge the sums on both chains. After the last fault all clients must get answers, and all nodes the same height.
// Stopped nodes must leave no goroutine and no memory. Chaos runs with real processes (scripts/chaos) use the same
// checks and the same clients.
//
// # Limits
//
//   - `make sim` builds the nodes with a changed Go runtime (scripts/virtual), so that a seed takes the same course
//     each time. With the ordinary runtime the seed determines the faults, but not the order of goroutines, and a
//     failure may need several attempts to repeat. Some seeds vary with either runtime, for example those that
//     restore a backup. The cause is not known; the real file of the index is a suspect.
//   - Computing takes no virtual time, so nothing here tests speed.
//   - The database's log and the fsyncs of directories are never slow and never fail: with the ordinary runtime,
//     virtual time stops while a goroutine waits for a mutex.
//   - No run lasts as long as a retention. For a late client the nodes hide old receipts instead of pruning them.
//   - A frozen process stops when it reads its clocks or receives something, not in between.
//   - Kernels, real disks, signals and the admin socket are tested by scripts/chaos.
package sim
