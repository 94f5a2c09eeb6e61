// Package node runs one processor of an app-chain, that is, one member of the cluster that builds and signs the chain.
// While a processor is the leader, it executes signed transactions and builds blocks from them. Otherwise it follows
// the leader. A block is signed only after a majority of the processors has stored it durably. Package node/cli runs a
// node with your own [chain.App], or with the built-in ledger.
//
// # Guarantees
//
// No two different blocks are ever signed at the same height, and no acknowledged transaction is ever lost. This holds
// despite crashes, process pauses, incorrect clocks and network faults, provided that a majority of the disks
// survives, the machines are honest, and nobody restores an old disk or runs a second cluster with the same key (see
// node/docs/SAFETY.md). The final result of a transaction never changes, on any node.
//
// # Compatibility
//
// In this package, only [Worker] and the AppSection field of [Config], which tests set, are stable across 0.1.x
// releases. Everything else, including Node and Replica, may change in any release. docs/COMPATIBILITY.md lists the
// other stable names, which are in these packages:
//
//	node/cli      Main, which turns an application into a complete binary
//	node/chain    the API for applications
//	node/apptest  test helpers for applications
//	node/client   the HTTP API client, including the node/api and blockstore/block types in its signatures
//	raftify       leader election as a standalone library
//
// All other packages of this module may change in any release. So may everything related to the bridge, including its
// names in the packages above (see docs/COMPATIBILITY.md).
//
// # Structure
//
//	client -> server -> submit -> execution -> consensus -> blockstore
//	                                               |
//	                                            raftify elects the leader
//
// Package consensus is the core on which the guarantees depend. Package processor wires the components together,
// and starts and stops them. docs/ARCHITECTURE.md describes the design.
//
// # Durable data
//
// Config.DataDir contains the blocks, the state and the election's hard state, in a single store with a single write
// queue. A marker file in Config.MetaDir detects when DataDir is a stale copy. A failed write or fsync is never
// retried: [Node.Run] returns an error, and the process should exit (R24).
//
// # Limits
//
// Commits and linearizable reads require a majority of the voters. If a transaction has no final result after
// Limits.PendingTimeout, the client receives 504 if a leader may have proposed it, and 503 otherwise. A leader whose
// process exits is replaced immediately if its supervisor sends an exit notice. If its whole machine fails, it is
// replaced after an election timeout.
package node
