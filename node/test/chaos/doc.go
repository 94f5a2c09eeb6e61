// Command baton-chaos injects faults into a real baton cluster on this machine and checks that the cluster upholds its
// guarantees. `make chaos` runs it.
//
// A run tests a cluster of three `baton` processes, and then a cluster of five. Each process runs on its own host,
// which is a network namespace (internal/sandbox). Clients send payments through all nodes (node/localnet/load)
// while baton-chaos injects faults (internal/nemesis), in an order determined by a seed that it prints. At the end, it
// checks every response that the clients received against the blocks on every node (node/localnet/checker). It
// writes report.html for operators and report.json for CI systems (internal/report).
//
//	hosts (sandbox) -- packets (fabric) -- hosts         baton-chaos
//	   |                                                   |- load      payments, reads, their history
//	   `- baton run (cluster) <--- HTTP -------------------|- nemesis   faults
//	                                                       |- checker   verdicts
//	                                                       `- report
//
// The processors run with different values of GOMAXPROCS, from 2 to 8. Every few seconds, additional clients send
// batches that are large enough for the nodes to process them in parallel, and for a leader with four or more workers
// to build blocks early. These payments are checked against the chain, but left out of the reported rates and waits.
// Soak runs send no such batches, and other runs suspend them while links are lossy or narrow.
//
// A run fails if any of the following happens:
//
//   - An invariant is violated.
//   - A node that should retain all blocks no longer returns the oldest receipts.
//   - The cluster does not recover from a fault.
//   - A process exits unexpectedly.
//   - Packet loss of 5 %, powered-off followers or a flood of connections repeatedly disturb the other nodes, for
//     example by causing elections.
//   - The cluster does not meet a fault's expectation within 45 s, for example because a connected majority does not
//     serve every client. The fault stays active meanwhile. --list shows the expectation of each kind of fault.
//   - A fault causes a needless election, a slow failover or a late step-down five times in a row. A busy machine
//     occasionally causes these too, so the fault is repeated, and a rare defect shows only as a repetition.
//   - Commits take more than ten election timeouts to resume after the network heals, and this machine did not stall.
//   - A kind of fault in the plan is never injected.
//
// A run is inconclusive if it found no violation but could not complete a check, for example because this machine kept
// stalling or the linearizability check timed out. Repeat it on a quieter machine, or with a longer --election-timeout.
// The exit status is 0 if the run passed, 1 if it failed, and 3 if it was inconclusive.
//
// For each payment that took longer than 2 s, report.json lists every attempt with its time, node and outcome. The
// summary shows the attempts of the slowest payment in each fault that left a majority connected.
//
// With --age N, each cluster starts with N blocks and N accounts (node/test/internal/aged), so that faults also
// interrupt snapshot downloads and backfills. The checks cover these blocks too: at the end, every node must store all
// of them with their events, and return a sample of their receipts unchanged. Generating and checking the blocks does
// not count towards --duration. The nodes' disks are in memory, and each needs about 1 KB per block.
//
// With --soak, a single cluster runs for the whole duration with pruning enabled and a small state cache. Before
// the load starts, a warm-up creates 500,000 accounts (--accounts). A replica and an indexer also serve clients; both
// run on the clients' host and share its network faults. A second replica retains all blocks, and serves as the
// reference for checking the other nodes and the index.
//
// To detect leaks, the first processor, the replica and the indexer are never restarted, and the run fails unless their
// memory, goroutine count and open files level off (internal/usage). The live heap may grow by 36 MiB from the second
// third of the run to the last, because one cache never stays full. A one-hour run therefore fails for a leak of more
// than about 110 MiB per hour, and reports any smaller growth. With far fewer accounts, the warm-up does not fill the
// state cache, and its growth may fail the run. Disk usage does grow, because receipts are retained for at least a day,
// and the report shows by how much.
//
// A soak run also takes backups continuously. At the end, it restores the last backup onto empty disks and compares the
// restored nodes with the chain.
//
// Nodes run as root without any capabilities. The report's directory (--out) must therefore not be inside a directory
// that only another user may enter.
//
// baton-chaos requires Linux, and either root or a kernel that allows user namespaces. It changes nothing outside its
// sandbox, so there is nothing to clean up, even after SIGKILL.
//
// `baton-chaos external` instead tests an existing cluster on other machines (internal/external). It sends
// payments, and checks expectations and receipts, while scripts/ansible/chaos.yml injects the faults. It needs no
// sandbox.
//
// The command is a separate Go module, so that baton does not depend on libraries that only this command uses.
package main
