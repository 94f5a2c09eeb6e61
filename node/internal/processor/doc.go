// Package processor runs one processor of an app-chain, that is, one member of the cluster that builds and signs the
// chain. While a processor is the leader, it executes signed transactions and builds blocks from them. Otherwise it
// follows the leader. A block is signed only after a majority of the processors has stored it durably.
//
// # Guarantees
//
// No two different blocks are ever signed at the same height, and no acknowledged transaction is ever lost. This holds
// despite crashes, process pauses, incorrect clocks and network faults, provided that a majority of the disks
// survives, the machines are honest, and nobody restores an old disk or runs a second cluster with the same key (see
// concepts/safety.md). The final result of a transaction never changes, on any node.
//
// # Structure
//
//	client -> server -> submit -> execution -> consensus -> blockstore
//	                                               |
//	                                            raftify elects the leader
//
// Package consensus is the core on which the guarantees depend, and package fullnode contains the components that a
// processor shares with a replica. This package wires the components together in wiring.go, and starts and stops them.
// It also reports the node's status, health and metrics, which draw on all components.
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
package processor
