// Package node is one processor of an app-chain. It takes signed transactions and executes them into blocks while it
// leads. A majority of the processors makes each block durable before it is signed. While another processor leads, this
// one follows. Embed it with a [chain.App] of your own, or use the built-in ledger.
//
// # Promise
//
// No two different blocks of one height are ever signed, and no acknowledged transaction is ever lost. This holds
// through crashes, pauses, wrong clocks and broken networks, if a majority of the disks survives, the machines are
// honest, and nobody restores old disks or runs a second cluster with the key (node/docs/SAFETY.md). The final
// answer to a transaction never changes, on any node.
//
// # Supported packages
//
// Other programs may import these. All other packages of this module may change with every release, and so may the
// bridge (docs/COMPATIBILITY.md).
//
//	cmd/cli                     Main: a whole program for an application
//	cmd/cli/command             Main with a list of modules: cmd/cli/bridge, index, s3 and demo
//	node/chain                  what an application sees
//	node/apptest                tests for an application
//	node/modules/bridge/ledger  Withdraw, and the events of bridges; experimental
//	node/client                 the client of the HTTP API; node/api has its types and errors
//	blockstore/block            blocks, transactions and their signatures
//	node                        a processor or a replica inside a program of your own, with the types of
//	                            [Config] in node/settings, raftify/driver and raftify/core
//	raftify                     the leader election alone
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
// Config.StateDir has a marker that shows when DataDir is a stale copy. After a failed write or fsync [Node.Run]
// returns an error, and the process should exit: nothing is retried (R24).
//
// # Limits
//
// Without a majority of the voters there are no commits and no linearizable reads. A transaction without a final answer
// after Limits.PendingFor is answered 504 if some leader may have proposed it, otherwise 503. A leader that exits is
// replaced at once if its supervisor sends its exit notice, and after an election timeout if its machine stops.
package node
