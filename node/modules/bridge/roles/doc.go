// Package roles implements the node roles that connect a baton chain to a contract on an external chain.
//
//	external chain --events--> listener  --attest-->  chain      a quorum of matching votes credits a deposit
//	chain --open withdrawals--> approver --approve--> chain      a quorum of signatures makes a withdrawal payable
//	chain --signed payments--> submitter ----------> external chain
//
// # Guarantees
//
// Roles are stateless. Each role compares the state of the two chains and sends whatever is missing, so it can be
// killed at any point and restarted with an empty data directory. Several processes may run with the same key, and
// count as one voter. An outage of a role or of the external chain delays deposits and withdrawals, but affects
// nothing else.
//
// An approver trusts no other node (PROTOCOL B6). It signs only if the running hash of the contract's events, as
// reported by its own RPC provider, matches the hash in its own copy of the chain state. A fabricated deposit
// therefore cannot be withdrawn. If the hashes differ, listeners and approvers stop, baton_bridge_diverged is set to
// 1, and all three signer groups (the processor, the listeners and the approvers) must vote on a resolution (B19,
// B20).
//
// # Components
//
// [Roles] runs one loop per role and bridge, plus a watcher loop per bridge that reports the contract's pauses,
// delayed calls and losses. A loop reads the chain through the local node, which implements [Chain], and reads the
// contract through [ContractClient], which package evm implements.
//
// The names in this package are not part of baton's stable API, and may change in any release.
package roles
