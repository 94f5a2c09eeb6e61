// Package consensus is the core of a processor: the owner loop, which runs the election and the replication of blocks
// in one goroutine, and the only code that signs blocks.
//
//	raftify/core   elects the leader   \                     / blockstore   one queue of writes, one fsync
//	                                    +--- Loop (loop.go) -+- Peers        messages to the other members
//	replication    commits blocks      /          |          \ Executor     builds and executes blocks
//	                                      signer (signer.go)
//
// # Promise
//
// No two different blocks of one height are ever signed, and no committed block is ever lost. raftify/PROTOCOL.md has
// the rules, and keyring/PROTOCOL.md those of the processor's keys.
//
// The package imports only raftify, blockstore and the packages below it. TestCoreStandsAlone checks that, and
// TestOneSigner that nothing else signs a block. The rest of the node is behind [Executor], [Peers] and [Observer].
//
// # What else the promise rests on
//
// These parts are outside of the core. Paths begin in the directory node.
//
//   - admin/recovery and admin/archive/import.go write the chain while no election runs (rules F).
//   - bootstrap.go decides when a chain may begin (R26).
//   - internal/execution passes the committed blocks to the signer in order, with the key of their height (Finalize in
//     engine.go), and refuses a chain that lacks its newest signed block at a start (restore.go).
//   - internal/catchup/statesync verifies a state before it replaces the chain (R11).
//   - internal/transport/peer authenticates the members, and internal/cluster/admission.go says which (K8, K9).
//   - Tracker.answer in internal/submit/pending.go sends the 200, and rejection.go the final rejections (T3).
//
// # Durable data
//
// The loop puts the election's hard state and the blocks into one queue of writes, so they reach the disk in the order
// of their steps (R1). A [Marker] outside of the data directory shows when that is a stale copy (R3).
//
// The package is exported for auditors, simulators and commands. It may change with every release.
package consensus
