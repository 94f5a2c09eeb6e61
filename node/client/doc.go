// Package client is the Go client for the HTTP API of a baton cluster. It sends a request to other nodes if a node is
// dead, slow, disconnected or has no leader.
//
// # Promise
//
// [Client.Submit] sends the same signed bytes to one node after the other until an answer is final: a receipt, or a
// rejection that every node would give. This is safe because the cluster executes a transaction at most once and always
// answers it with the same receipt.
//
//   - After a connection error, a truncated answer, 429 or 5xx, the client uses the next node immediately. It waits
//     before it uses a node again, and respects Retry-After.
//   - If a node is silent for twice its usual latency ([Options.Hedge]), the client also uses the next node. The first
//     receipt counts, and a rejection waits briefly for the other attempts. Later calls begin with the node that has
//     answered. So keep one Client for all calls, and give it the addresses of all nodes.
//   - If the context ends first, the error is [ErrUnavailable] (the transaction was not proposed) or
//     [ErrUnknownOutcome] (it may or may not become final: submit the same transaction again).
//
// Reads work in the same way, and so does [Client.DryRun], which shows what a transaction would do. The
// client stays with any node that answers, so all of its nodes should keep the same history and index.
//
// # Hedging delay
//
// The delay before the client also uses the next node is twice the 97th percentile of the last 128 samples, limited to
// between 40 ms and 3 s. It is 250 ms before the first response, and doubles for each further silent node. A sample is
// the highest latency within 100 ms, ignoring bad_nonce. So that outages count for little, the delay exceeds 250 ms
// only up to four times the highest median of seven consecutive samples.
//
// Single transactions, batches, reads of the state and reads of the history each have their own delay. If some of your
// queries are much slower than the rest, give them their own Client. Otherwise they are sent to several nodes, or slow
// down the failover of the other reads.
//
// A refusal that may be specific to one node, such as not_found for pruned history, no_index or bad_token, waits up to
// 3 s for the requests that are still open.
//
// Hedging needs one URL for each node. If a host name has several addresses, a new connection tries the next address
// after 250 ms, and a client with a single URL moves to the next address after a failure or a timeout.
//
// # Many transactions
//
// Concurrent calls of Submit share requests, which costs the nodes half as much. While 8 requests to a node are
// unanswered, further calls wait for at most a millisecond and then travel as one list. A list is answered when all of
// its transactions are decided, so a transaction whose nonce is too high can delay the others by 2 s.
// [Client.SubmitAll] sends its transactions in their order, and shares no request with other calls.
//
// # Payments
//
// Most programs should use a [Sender] instead of Submit. It assigns the nonces of one account, sends concurrent calls
// as a batch, and gives each call one of three results: a receipt, a final rejection ([ErrRejected]), or an
// [*UnknownOutcomeError] that [Sender.Resume] can settle later. With a [Hook], a service stores each transaction before
// it is sent, and so pays exactly once even if it crashes or runs as several copies. The section "Make a payment
// exactly once" in node/docs/API.md shows a complete service.
//
// # Trust
//
// Transactions name the hash of the genesis block, so that they are valid on one chain only. The client reads the hash
// from a node unless [Options.Chain] has it.
//
// The client trusts the nodes' answers, with these exceptions: it compares receipts with the sent transaction, and
// [Client.VerifyBlock], [Client.VerifyEvents], [Client.ProvenAccount] and [Client.State] verify signatures by the key
// of each height. They begin with Options.Signers, and learn of rotations from all nodes. A signature covers the hash
// of the genesis block, so they also refuse the answers of another chain with the same key.
//
// # Concurrency
//
// A Client and a Sender are safe for concurrent use.
//
// # Compatibility
//
// 0.1.x keeps all names, and the types in their signatures. The exception are the methods for bridges, which are
// experimental: Bridges, Withdrawal and Withdrawals.
package client
