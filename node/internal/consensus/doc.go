// Package consensus is the core of a processor. It contains the owner loop, a single goroutine that runs both leader
// election and block replication, and the only code that signs blocks.
//
//	raftify/core   elects the leader   \                     / blockstore   one queue of writes, one fsync
//	                                    +--- Loop (loop.go) -+- Peers        messages to the other members
//	replication    commits blocks      /          |          \ Executor     builds and executes blocks
//	                                      signer (signer.go)
//
// A processor is a node that executes blocks, and signs them while it is the leader. A block is committed once a
// majority has acknowledged it in the leader's term, and final once it has also been signed. Clients see only final
// blocks.
//
// # Guarantees
//
// No two different blocks are ever signed at the same height, and no committed block is ever lost. The election
// ensures that each term has at most one leader. Replication commits at most one block per height, and ensures that
// every later leader has that block. The signer signs only committed blocks.
//
// Comments give the reason for a rule, followed by the rule's number, such as (R10). The letter identifies the document
// that defines the rule: R and I (invariants) are in raftify/PROTOCOL.md, T is in internals/transactions.md, K
// is in internals/keys.md, U and A are in internals/execution.md, and F is in internals/recovery.md.
//
// The package imports only raftify, blockstore and its own subpackages, which [TestCoreImports] enforces.
// [TestOneSigner] checks that no other code signs blocks. The rest of the node is hidden behind the [Executor], [Peers]
// and [Observer] interfaces.
//
// # Safety-critical code outside this package
//
// A bug in any of the following can also break the guarantees. Paths are relative to the node directory.
// internals/testing.md has the complete list, which includes the backup and key commands.
//
//   - internal/recovery and internal/archive/import.go write to the chain while no election is running, so no majority
//     checks their writes (rules F).
//   - internal/processor/bootstrap.go decides when a chain may be bootstrapped. A second bootstrap would sign the
//     same heights again (R26).
//   - internal/execution passes committed blocks to the signer in order, each with the key for its height
//     ([execution.Engine.Finalize]). At startup it rejects a chain that is missing its latest signed block
//     (restore.go).
//   - internal/catchup/fastsync verifies snapshots. The core treats a snapshot as committed and replaces the chain
//     with it (R11).
//   - internal/transport/peer authenticates members, and internal/membership/admission.go decides which node keys are
//     accepted. The core trusts every message from a member (K8, K9).
//   - [submit.Tracker.completeIncluded] acknowledges a transaction to the client, and internal/submit/rejection.go
//     rejects it. Clients rely on both responses being final (T3).
//
// # Durable data
//
// The loop sends the election's hard state and the blocks through the same write queue, so they reach the disk in the
// order in which they were produced (R1). A [Marker] outside the data directory detects when that directory is a stale
// copy (R3).
package consensus
