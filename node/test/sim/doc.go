// Package sim runs complete nodes in virtual time, inside a testing/synctest bubble. It uses the production code of
// packages processor and replica, including gossip, peer links, the database and the HTTP API. Only the underlying
// machine is simulated, by package simulated.
//
//	seed ──> plan: cluster, faults ──> machines: network, disks, clocks ──> nodes, replicas <── clients (package load)
//	                                                                              │                   │
//	                                                                     traces, chains, state    responses
//	                                                                              └──> package checker
//
// In about a quarter of the runs, the replicas also act as the listeners, approvers and submitters of a bridge, and
// users deposit and withdraw funds on an external chain (package devchain).
//
// The first replica also runs the indexer. Its SQLite database is a real file, and no faults are injected into it.
//
// The seed also chooses each machine's number of workers, and how large a job must be before the machine splits it.
// Even small blocks are therefore preloaded, updated in parallel and built early, although a run uses only one thread.
// A quarter of the ordinary runs have the short round trips and frequent bursts that early building requires.
//
// A run with one virtual minute of faults takes four seconds of CPU time on average. `make sim SIMS=nodes` runs
// many seeds.
//
// # Faults
//
// Each seed selects a subset of the fault kinds in faults.go. They affect the network, processes (killed, stopped,
// frozen), machines (power, clocks), disks (slow, full, failing, wiped, restored), the actions of operators and
// clients (membership changes, upgrades, bursts, hostile connections), and the external chain of a bridge
// (reorganisations, an unreachable provider). Faults are independent of each other. When a seed fails, the test can
// therefore rerun it with fewer and fewer faults until it finds a minimal set, which it prints along with the command
// that reproduces the run.
//
// A simulated chain is so short that a replay or a backfill would finish at once. In a third of the runs, both are
// therefore slow: a lagging node installs a snapshot, and the next faults arrive while it still has a gap.
//
// With -operator, each seed is a short scenario of manual operations ([RandomOperatorPlan]).
// Unlike ordinary runs, these include disaster recovery: from any combination of survivors, stale copies, archives and
// replicas, and even while the old cluster is still running. They also restore two machines from snapshots at the same
// time, and re-add a removed member that has kept its data directory. Half of them end by testing the verdict of
// `baton status`: after replacing data directories and injecting faults that last, the operator stops as many nodes, or
// destroys as many disks, as the verdict allows. The chain must continue, and no final block may be lost.
//
// With -attacker, each seed is a sequence of operator actions in the presence of an attacker ([RandomAttackerPlan]):
// replacing node keys, removing and adding members, rotating the processor key, restoring old config files and backups,
// recovering from backups, and switching to a second site. The attacker copies all files of a machine before its node
// key is revoked, and keeps them. With the stolen keys it dials every machine and requests processor keys, runs nodes
// (sometimes at the real node's address), and recovers a cluster of its own. No leader may admit the attacker or
// respond to it, the attacker must not obtain a newer processor key, and `recover keep` must resolve every halt that it
// causes. The attacker stops using a copy only if a recovery has no survivor that knows of the revocation, and one of
// the remaining machines uses the revoked key.
//
// With -dated, the application is non-deterministic: it stores the current date, which changes while nodes are down
// ([RandomDatedPlan]).
//
// With -promises, nodes are alive but of little use: they refuse blocks, lag behind, have full disks, or have links
// that fail in one direction or only for large packets ([RandomPromisePlan]). During or shortly after these faults, the
// operator stops a node that `check --stop` approves, and the chain must commit again within ten election timeouts.
// Every node and replica that has been ready for a few seconds must serve a read and a payment. In a third of these
// runs, a node then returns under sustained load, and must become ready while the load continues.
//
// TestSenders runs payment services built on the Go client's Sender under the same faults, on a chain with fees. The
// services share accounts, crash and restart, and each caller's result is compared with the chain.
// TestSendersThroughRecoveries keeps services with idempotency keys running through recoveries and a rollback, while an
// eavesdropper replays their transactions. TestSendersInOrder runs the client's Queue, and also checks the order of the
// payments. The flag -sender-seeds selects the seeds of these tests.
//
// Package apptest runs a user's application on the same simulated machines, with its own clients and checks
// ([StartApp]).
//
// # Checks
//
// Package checker checks every run. It verifies the protocol invariants in the traces, and that all nodes have the same
// chain, state roots are reproducible, every acknowledged payment executed exactly once, no rejected payment executed,
// reads are linearizable and the money supply is conserved (on both chains, if there is a bridge). After the last
// fault, all clients must receive responses and all nodes must reach the same height. Stopped nodes must not leak
// goroutines or memory. The chaos tests with real processes (node/test/chaos) use the same checks and clients.
//
// A recovery without --force must keep every block that a running replica or the backup store holds, even if the store
// is unmounted at first.
//
// Throughout every run, each machine's store is also checked for lost final blocks (I22). Only the retention period,
// an emptied or restored data directory, or a recovery from another source excuses a loss. A crash may undo only the
// writes that no fsync has covered yet.
//
// # Limits
//
//   - `make sim` builds the nodes with a patched Go runtime (node/test/sim/virtual), so that runs are deterministic.
//     With the standard runtime the seed determines the faults but not the goroutine schedule, so reproducing a failure
//     may take several attempts. The patches remove only the sources of non-determinism that we have found.
//   - Computation takes no virtual time, so these tests say nothing about performance.
//   - The database's log and directory fsyncs are never slow and never fail, because with the standard runtime virtual
//     time stops while a goroutine waits for a mutex.
//   - No run lasts as long as a real retention period. Nodes prune only in the restore scenario and in tests that set
//     [Plan.Retention], with periods of a minute or less.
//   - The network models TCP's retransmission timeouts and back-off, but neither fast retransmit nor lost
//     acknowledgements.
//   - A frozen process only pauses when it next reads a clock or receives something.
//   - Kernels, real disks, signals and the admin socket are not covered here, but by node/test/chaos.
//
// The names in this package are not part of baton's stable API, and may change in any release.
package sim
