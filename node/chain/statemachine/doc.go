// Package statemachine executes a chain's transactions and blocks. It calls applications, which are written against
// package chain, and implements the rules that no application can change: nonces, account keys, balances, events,
// scheduled messages, oracle responses, upgrades and key rotations.
//
// It is deterministic: given the same [State] and block, every node computes the same next State. An [Executor] reads
// no clock, holds no chain state, and performs no I/O except reading nodes of the state tree. It persists nothing.
// Package execution decides when to build or apply a block, and stores the results.
//
//	                  Parse          Build (leader)
//	signed payload ----------> Tx -------------------> block, State
//	                                                     |
//	                       parent State ---- Apply (other nodes) ----> the same State
//
// A State is immutable. While a block executes, an overlay buffers its writes, counts its state accesses, and rolls
// back a transaction that fails. An application reaches the overlay only through a [chain.Context]. If it panics or
// exceeds a limit, its transaction is rejected. A storage error instead aborts the block, because it says nothing about
// the transaction.
//
// The package also serves the node's other needs for application code:
//
//   - Reads: [Executor.Query], [Executor.ReadMapEntry], [Executor.DryRun] and [MapProof].
//   - Restarts: [Executor.Restore] applies a block's stored result without calling the application.
//   - Upgrades: [Executor.CheckState], [Executor.TryMigrate] and [Executor.Rehearse].
//   - Nondeterminism: [Executor.Record] and [Executor.Diagnose].
//   - Modules, such as the bridge: [Rules] and [Host].
//
// Two documents in node/docs specify what this package implements. reference/formats.md covers transaction payloads,
// the built-in messages and the encoding of the state. internals/execution.md contains the numbered rules that comments
// cite, such as "internals/execution.md U5".
//
// The names in this package are not part of baton's stable API, and may change in any release.
package statemachine
