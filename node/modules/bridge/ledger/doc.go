// Package ledger is the part of the bridge that runs on the chain: its messages, its state and its section of the
// genesis file. It is a [chain.Module], and as pure as package chain. Like all of the bridge it is experimental, and
// may change in any release.
//
//	attest    listeners report the contract's events; a quorum executes them
//	withdraw  a user opens a withdrawal; an App calls [Withdraw]
//	approve   approvers sign withdrawals
//	rotate    the chain takes over the keys and settings that the contracts have installed
//	resolve   all three groups drop events that the contract does not have, and burn a shortfall
//
// [Open] reads the bridges of a state, and [Bridges] those of a genesis file. FORMAT.md has the messages and the bytes
// of the state, and ../PROTOCOL.md the rules.
//
// [Withdraw] and the events are for applications. All else may change with every release.
package ledger
