// Command bench measures baton and peer systems in the same run and reports ratios.
//
// Each system has real processes on loopback, with data directories on the same disk and real fsyncs. All have
// the HTTP API of package node/internal/server and receive the same signed transactions. The peer is a small ledger on
// hashicorp/raft with raft-wal (package baseline). Each of its nodes verifies each signature once, by itself and with
// the same library as baton, and applies the transfer. But it hashes no state, signs no block and does not encrypt the
// traffic between its nodes. The ratios include this extra work of baton, and the gain of its batches of signatures.
//
// The second peer is the same ledger as the application of four CometBFT validators, with the same HTTP API. They are
// stopped with SIGSTOP while another system is measured, because idle validators use CPU time.
//
// The fsyncs of a transaction are the calls of fsync and fdatasync of all nodes. Counting makes these calls slower, so
// it has a round of its own, with new clusters. --slow-fsync holds each call for a fixed time. It shows how the systems
// compare on a slower disk.
//
// The load generator is a process of its own, so that its CPU time is separate from that of the nodes. It measures one
// system after the other. The order alternates between rounds (A B, B A, ...), so that other load on the machine
// affects all systems alike. The report has the medians of all rounds.
//
// Clients send single transactions, or lists in which each transaction is of another account. The report compares
// baton's lists with the peer's lists and with its single requests. It also has the thread sleeps for each transaction,
// which are the voluntary context switches of the nodes. With few clients, waking up threads costs more than the work.
//
// After the rounds, bench takes CPU profiles of baton's nodes under the large loads. They show what the CPU time of a
// transaction is used for.
//
// At the end, every node must have the right nonce for every account: the number of acknowledged transactions. The exit
// status is 1 if there was an error, if an acknowledged transaction was lost or if a node exited. Low performance does
// not change the exit status.
//
// # Other measurements
//
// `bench failover` causes faults in clusters of three and five nodes, under half of their peak load. It reports the
// longest time that any client waited for one write, the errors that clients got, and the changes of leader without a
// fault. The clients use baton's client library with its defaults. An embedded etcd runs in the same rounds, with the
// same timing and its own library. --how selects the kinds of faults. The kind partition needs iproute2, and root or
// user namespaces.
//
// `bench busy` runs clusters next to programs that never sleep. It kills nothing. It reports how often each cluster
// changed its leader and how long transactions took. --baton can be repeated and accepts whole commands, such as 'nice
// -n 5 bin/baton'. These clusters run at the same time, under the same load.
//
// `bench handover` transfers the leadership under load, by request and by SIGTERM. It reports how long clients of the
// other nodes wait: until the first acknowledgement of a new transaction, and the longest time between two
// acknowledgements. The embedded etcd runs in the same rounds, with short timeouts.
//
// `bench sync` measures how a node catches up, at several sizes of the state: after kill -9, with an empty data
// directory, and after it has missed the last sixth of the accounts. It reports the time until the node is ready, and
// the CPU time of that node and of the others. For the empty node it also reports the old blocks, a plain copy of as
// many bytes as the state has, and the latency of payments at the other nodes.
//
// `bench backup` creates many accounts, and backs the cluster up at two lengths of the chain. It reports the CPU time and
// the bytes of a run, the CPU time of `baton restore`, and the latency of payments with and without a run.
//
// With --before, a second baton binary is measured in the same rounds. This shows whether a change is an improvement.
package main
