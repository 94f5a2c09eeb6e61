// Package execution builds and executes blocks, and makes committed blocks final.
//
// # Promise
//
// A block is final when it is committed and has its signature from package consensus (raftify/PROTOCOL.md, R12).
// Results of an execution that a snapshot install has overtaken never reach the
// replication core, nor does a signature of a replaced block reach the store.
//
// # Data flow
//
//	transactions -> pool -> build -----> Loop.Propose --+
//	                                                    +--> replication core --> store, followers
//	blocks of the leader -> execute ---> Loop.Executed -+            |
//	                          |                                  committed --> signer (leader only)
//	                          |                                      |            |
//	                          |                                      |        Signatures <--> members
//	                          |                                      |            |
//	                     state cache --------------------------> finalizer <------+
//	                                                                 |--> FinalChain --> readers
//	                                                                 |--> Observer
//	                                                                 \--> checkpointer --> store
//
// # Owners
//
//	Engine         the blocks to execute and those in flight, under its lock; one goroutine executes and builds
//	txPool         the transactions that wait for a block, with their attempts, under its lock
//	stateCache     the states that can be built on, under its lock
//	finalizer      the committed blocks that wait for a signature; one goroutine publishes them in order
//	FinalChain     the newest final blocks, under its lock; the finalizer adds them
//	checkpointer   which states are written and pruned; one goroutine writes
//	owner loop     the height up to which blocks were handed to the finalizer
//
// The engine waits for the finalizer when too many blocks are committed and not final. The finalizer waits for each
// signature, and for the checkpointer when too much new state is only in memory. Neither of them, nor the owner loop,
// waits for the engine.
//
// # Generations
//
// A snapshot install replaces the state that everything is built on. It starts a new generation of the state cache. All
// work carries the generation that it began in, and ends without a result when that generation has ended.
package execution
