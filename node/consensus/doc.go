// Package consensus is the core of a processor: the owner loop, which runs the election and the replication of blocks
// in one goroutine, and the only code that signs blocks.
//
//	raftify/core   elects the leader   \                     / blockstore   one queue of writes, one fsync
//	                                    +--- Loop (loop.go) -+- Peers        messages to the other members
//	replication    commits blocks      /          |          \ Executor     builds and executes blocks
//	                                      signer (signer.go)
//
// A processor is a node that executes blocks, and signs them while it leads. A block is committed when a majority has
// acknowledged it in the leader's term, and final when it is also signed. Clients see only final blocks.
//
// # Promise
//
// No two different blocks of one height are ever signed, and no committed block is ever lost. The election gives each
// term at most one leader. The replication commits at most one block at each height, and gives it to every later
// leader. The signer signs only committed blocks.
//
// Comments give the reason for a rule, and then its number. The rules R, T and the invariants I are in
// raftify/PROTOCOL.md, K in keyring/PROTOCOL.md, U and A in node/chain/PROTOCOL.md, and F in
// node/admin/recovery/PROTOCOL.md.
//
// The package imports only raftify, blockstore and the packages below it. TestCoreStandsAlone checks that, and
// TestOneSigner that nothing else signs a block. The rest of the node is behind [Executor], [Peers] and [Observer].
//
// # What else the promise rests on
//
// These parts are outside of the core, and a fault in one of them can break the promise too. Paths begin in the
// directory node. docs/SAFETY.md has the full list, with the commands for backups and keys.
//
//   - admin/recovery and admin/archive/import.go write the chain while no election runs, so no majority checks them
//     (rules F).
//   - bootstrap.go decides when a chain may begin. A second beginning would sign the same heights again (R26).
//   - internal/execution passes the committed blocks to the signer in order, with the key of their height (Finalize in
//     engine.go). At a start it refuses a chain that lacks its newest signed block (restore.go).
//   - internal/catchup/statesync verifies a snapshot. The core takes it for committed, and replaces the chain by it
//     (R11).
//   - internal/transport/peer authenticates the members, and internal/cluster/admission.go decides which node keys
//     count. The core believes every message of a member (K8, K9).
//   - Tracker.answer in internal/submit/pending.go acknowledges a transaction to its client, and rejection.go rejects
//     it. Clients rely on both answers being final (T3).
//
// # Durable data
//
// The loop puts the election's hard state and the blocks into one queue of writes, so they reach the disk in the order
// of their steps (R1). A [Marker] outside of the data directory shows when that is a stale copy (R3).
//
// The package is exported for auditors, simulators and commands. It may change with every release.
package consensus
