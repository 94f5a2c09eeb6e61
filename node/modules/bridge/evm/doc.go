// Package evm connects a bridge to its contract on an Ethereum chain, over JSON-RPC.
//
// # Promise
//
// A [Client] stores nothing that matters: a new one behaves the same. It can therefore be stopped at any moment.
//
//   - [Client.Events] returns final events without a gap, in the order of their ids.
//   - [Client.Relay] costs gas a second time only in rare cases, and never pays twice: the contract pays each
//     withdrawal once.
//
// # Providers
//
// A Client uses one provider at a time. After an error it repeats the operation with the next one, and stays there.
// Each provider must have the expected chain id. Answers have a size limit and a time limit. If a provider refuses
// a long range of blocks, the client asks for a shorter one.
//
// Events carry the contract's running hash, and the client checks it. This finds missing and damaged events. It does
// not find a provider that invents a consistent history. The bridge is safe against that as long as its approvers use
// other providers than its listeners do: approvers compare [Client.History] with the state of the baton chain.
//
// # Transactions in flight
//
// The Client sends a payment without waiting for earlier ones, each with the next nonce. It keeps a transaction until
// it is in a block:
//
//	no provider accepted it        it sends the same transaction again
//	in no block within Patience    it sends it with a higher fee
//	unknown ones of an earlier run it waits up to Patience, then it replaces them
//
// It does this inside of calls. It has no goroutine of its own.
package evm
