// Package evm is a JSON-RPC client for the bridge contract on an Ethereum chain.
//
// # Guarantees
//
// A [Client] keeps no state that matters for correctness, so it can be stopped at any moment and replaced by a new
// one.
//
//   - [Client.Events] returns final events in id order, without gaps.
//   - [Client.Relay] never pays a withdrawal twice, because the contract pays each id once. In rare cases it spends
//     gas on a duplicate transaction.
//
// # Providers
//
// A provider is a JSON-RPC endpoint. A Client uses one provider at a time. It classifies each error as a rate limit, a
// temporary failure, a revert or a rejection, and takes only the last two for facts. After any other error, it repeats
// the request a few times. It then retries the operation with the next provider, and keeps using that one. Every
// provider must report the expected chain id. Responses are subject to a size limit and a timeout. The client adapts
// its requests for logs to the block range that a provider allows, and continues an interrupted search.
//
// The client verifies events against the contract's running hash, which detects missing and corrupt events. It cannot
// detect a provider that fabricates a consistent history. The bridge is safe against that as long as approvers and
// listeners use different providers, because approvers compare [Client.History] with the state of the baton chain.
//
// # Transactions in flight
//
// The Client sends each payment with the next nonce, without waiting for earlier payments. It tracks every transaction
// until it is mined:
//
//   - If no provider accepted the transaction, the client resends it.
//   - If the transaction is not mined within ResendAfter, the client resends it with a higher fee.
//   - If unknown transactions from an earlier run are pending, the client waits up to ResendAfter, and then replaces
//     them.
//
// A deposit or a deployment is never signed with a second nonce. A call that gives up on a transaction that may still
// be mined returns an [UnknownOutcomeError].
//
// All of this happens during method calls. The Client starts no background goroutine.
//
// The names in this package are not part of baton's stable API, and may change in any release.
package evm
