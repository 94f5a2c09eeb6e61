// Command baton-chaos injects faults into a real baton cluster on this machine and checks that the cluster keeps its
// promise. `make chaos` runs it.
//
// A run tests a cluster of three `baton` processes, and then one of five. Each process has a host of its own, which is
// a network namespace (internal/sandbox). Clients send payments through all nodes (node/sim/load). Meanwhile the
// program injects faults (internal/nemesis). A seed, which is printed, determines their order. At the end the program
// compares all answers that clients received with the blocks of every node (node/sim/judge). It writes report.html
// for operators, and report.json for CI systems (internal/report).
//
//	hosts (sandbox) -- packets (fabric) -- hosts         baton-chaos
//	   |                                                   |- load      payments, reads, their history
//	   `- baton run (cluster) <--- HTTP -------------------|- nemesis   faults
//	                                                       |- judge     verdicts
//	                                                       `- report
//
// A run fails in each of these cases:
//
//   - An invariant is broken.
//   - The cluster does not recover after a fault.
//   - A process exits without a reason.
//   - The leader never changes.
//   - A kind of fault in the plan is never injected.
//
// Times without service are reported, but no run fails because of them. They depend on the load of the machine.
//
// With --soak one cluster runs for the whole duration, with pruning, a replica and an indexer. Clients use these two as
// well. They share the clients' host and its network faults. A second replica keeps all blocks, and all other nodes and
// the index are checked against it. The first processor, the replica and the indexer are never restarted. The run also
// fails unless their memory, goroutines and open files are level (internal/usage). Small caches and a warm-up make that
// visible within an hour. The disks do grow, because receipts stay for at least a day; the report has that growth.
//
// A soak run also backs up all the time. In the end it restores the last backup on empty disks, and compares the new
// nodes with the chain.
//
// The program needs Linux, and either root or a kernel that allows user namespaces. It changes nothing outside its
// sandbox, so nothing has to be cleaned up, not even after SIGKILL.
//
// `baton-chaos external` tests an existing cluster on other machines instead (internal/external). It only sends the
// payments and checks the receipts, while scripts/ansible/chaos.yml injects the faults. It needs no sandbox.
//
// The program has a Go module of its own, so that baton does not depend on the libraries that only this program uses.
package main
