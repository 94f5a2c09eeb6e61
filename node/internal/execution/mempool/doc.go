// Package mempool holds the transactions that wait for a block on the leader. It is bounded and in memory only. A node
// that stops leading clears its pool, and the nodes that accepted the transactions send them to the next leader.
//
// # Use
//
//	p := mempool.New(settings.Default().Limits, nil)
//	displaced, err := p.Add(tx, client, now)     // from any goroutine
//
//	<-p.Ready()                                  // the goroutine that builds blocks
//	txs := p.Take(maxTxs, maxBytes)
//	b, next, results, err := executor.Build(state, spec, txs)
//	p.Charge(txs, work)
//	over := p.Resolve(txs, results)              // or p.Return(txs) if no block was built
//	behind := p.DropBehind(tx)                   // for each rejected transaction
//
//	late := p.Expire(now)                        // at p.NextExpiry
//
// The caller answers the senders: according to the results, and with an error for the transactions in displaced, over,
// behind and late.
//
// # States of a transaction
//
//	Add ──> ready ──Take──> taken ──Resolve──> deleted   included, rejected, nonce too low
//	          ^               │ │
//	          │<──Return──────┘ │                        block full
//	          │                 v  Resolve               nonce too high
//	          └──Resolve──── waiting ──Expire──> deleted
//
// Add does not know the nonces of the accounts. So a new transaction is ready, unless another one of its account with
// the same or a lower nonce is waiting. Build detects a nonce that is too high, and the transaction waits until an
// earlier one of its account arrives or is included. Then the whole sequence of consecutive nonces becomes ready.
//
// In every account the nonces of ready transactions are not above those of waiting ones.
//
// # Order
//
// Accounts are free, so the shares go by client (PROTOCOL S2). The client that has caused the least work comes next.
// Its accounts alternate with one transaction each, and the transactions of an account are ordered by nonce. Among
// those of a client, transactions that did not fit a block come first in the next one.
//
// # Limits
//
// MempoolTxs and MempoolBytes cover all three states. In a full pool the client that holds the most gives way. An
// account can have at most AheadTxs waiting transactions, those with the lowest nonces, and each waits at most
// AheadWait. [Growth] applies the growth limit of the chain.
package mempool
