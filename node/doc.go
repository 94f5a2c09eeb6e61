// Package node is one processor of an app-chain. It takes signed transactions and executes them into blocks while it
// leads. A majority of the processors makes each block durable before it is signed. While another processor leads, this
// one follows. Package cmd/cli runs it with a [chain.App] of your own, or with the built-in ledger.
//
// # Promise
//
// No two different blocks of one height are ever signed, and no acknowledged transaction is ever lost. This holds
// through crashes, pauses, wrong clocks and broken networks, if a majority of the disks survives, the machines are
// honest, and nobody restores old disks or runs a second cluster with the key (node/docs/SAFETY.md). The final
// answer to a transaction never changes, on any node.
//
// # Compatibility
//
// Of this package 0.1.x keeps only [Worker], [ReadState], [ErrNoWork], and the field AppSection of [Config], which
// tests set. The rest, with Node and Replica, may change in any release. These packages have the other names that it
// keeps:
//
//	cmd/cli          Main: a whole program for an application
//	cmd/cli/command  Main with a list of modules: cmd/cli/index, s3 and demo
//	node/chain       the half that an application sees; its documentation lists the names
//	node/apptest     tests for an application
//	node/client      the client of the HTTP API, with the types of node/api and blockstore/block in its signatures
//	raftify          the leader election alone
//
// All other packages of this module may change in any release. So may all of the bridge, also its names in the packages
// above (docs/COMPATIBILITY.md).
//
// # Structure
//
//	client -> server -> submit -> execution -> consensus -> blockstore
//	                                               |
//	                                            raftify elects the leader
//
// Package consensus is the core, on which the promise rests. This package connects the parts, and starts and stops
// them. docs/ARCHITECTURE.md has the tree, and follows a transaction, a takeover and a snapshot install file by file.
//
// # Durable data
//
// Config.DataDir has the blocks, the state and the election's promises, in one store with one queue of writes.
// A marker in Config.MetaDir reveals when DataDir is a stale copy. After a failed write or fsync [Node.Run]
// returns an error, and the process should exit: nothing is retried (R24).
//
// # Limits
//
// Without a majority of the voters there are no commits and no linearizable reads. A transaction without a final answer
// after Limits.PendingFor is answered 504 if some leader may have proposed it, otherwise 503. A leader that exits is
// replaced at once if its supervisor sends its exit notice, and after an election timeout if its machine stops.
package node
