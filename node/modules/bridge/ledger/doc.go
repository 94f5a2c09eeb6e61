// Package ledger implements the on-chain part of the bridge: its messages, its state and its section of the genesis
// file. It is a [chain.Module], and is deterministic like the executor. Like the rest of the bridge, it is
// experimental.
//
//	attest    listeners vote for the contract's events, which are executed once a quorum agrees
//	withdraw  a user opens a withdrawal; an App calls [Withdraw] instead
//	approve   approvers sign withdrawals
//	rotate    the chain adopts the keys and settings that the contracts have installed
//	resolve   all three signer groups vote to drop events that the contract never emitted, and to burn a shortfall
//
// [Open] reads the bridges in a chain state, and [Bridges] reads those in a genesis file. FORMAT.md specifies the
// messages and the state encoding, and ../PROTOCOL.md specifies the rules.
//
// Applications should use only [Withdraw] and the events.
//
// The names in this package are not part of baton's stable API, and may change in any release.
package ledger
