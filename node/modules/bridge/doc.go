// Package bridge has the roles that connect a chain with the contract of an external one. It is experimental,
// and may change in any release.
//
//	external chain --events--> listener  --attest-->  chain      a quorum of equal votes credits a deposit
//	chain --open withdrawals--> approver --approve--> chain      a quorum of signatures makes a withdrawal ready
//	chain --signed payments--> submitter ----------> external chain
//
// # Promise
//
// A role stores nothing. It compares the state of the two chains, and sends what is missing. So it may be killed at any
// step, and starts with an empty directory as with a full one. Several processes may run with the same key: they are
// one voter. While roles or the external chain are down, deposits and withdrawals are late, and nothing else is.
//
// An approver trusts no other node (PROTOCOL B6). It signs only while the running hash of the contract's events, from
// its own provider, is the one in its own state of the chain. So invented deposits cannot be withdrawn. If the hashes
// differ, listeners and approvers stop, baton_bridge_diverged is 1, and all three groups decide (B19, B20).
//
// # Parts
//
// [Roles] runs one loop for each role and bridge, and one that reports pauses, delays and losses of the contract.
// A loop reads the chain through the node in its process, which
// implements [Chain], and the contract through [External], which package evm implements.
package bridge
