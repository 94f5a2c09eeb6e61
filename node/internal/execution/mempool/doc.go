// Package mempool holds the transactions that are waiting for a block on the leader. The pool is bounded and is not
// persisted. A node that loses leadership clears its pool, and the nodes that accepted the transactions from clients
// resend them to the next leader.
//
// # Usage
//
//	p := mempool.New(settings.Default().Limits, nil)
//	displaced, err := p.Add(tx, client, now)     // from any goroutine
//
//	<-p.Ready()                                  // the goroutine that builds blocks
//	txs := p.Take(maxTxs, maxBytes)
//	b, next, results, err := executor.Build(state, spec, txs)
//	p.Charge(txs, work)
//	over := p.Resolve(txs, results)              // or p.Return(txs) if no block was built
//	behind := p.DropDependents(tx)                   // for each rejected transaction
//
//	late := p.Expire(now)                        // at p.NextExpiry
//
// The caller is responsible for responding to the senders. It reports the results for executed transactions, and an
// error for the transactions in displaced, over, behind and late.
//
// # Transaction states
//
//	Add ──> ready ──Take──> taken ──Resolve──> deleted   included, rejected, nonce too low
//	          ^               │ │
//	          │<──Return──────┘ │                        block full
//	          │                 v  Resolve               nonce too high
//	          └──Resolve──── waiting ──Expire──> deleted
//
// Add does not know the accounts' current nonces. A new transaction is therefore ready, unless its account already has
// a waiting transaction with the same or a lower nonce. If Build finds that a nonce is too high, the transaction waits
// until an earlier transaction from its account arrives or is included. The whole run of consecutive nonces then
// becomes ready.
//
// Within an account, no ready transaction has a higher nonce than a waiting transaction.
//
// # Ordering
//
// Each account's transactions are ordered by nonce. As far as that allows, one client's transactions are taken in the
// order of their arrival. Without a backlog, so are the transactions of all clients together.
//
// A block that leaves a ready transaction behind counts as a backlog, and the next block uses the fair order. Anyone
// can create accounts for free, so capacity is shared between clients rather than accounts: the client that will have
// caused the least work goes next (internals/execution.md S2).
//
// A transaction that was deferred (see [statemachine.Tx.WasDeferred]) or parked (see [Pool.Park]) stalls its account.
// The account's later transactions only get the room that other accounts leave, and do not count as a backlog. Clients
// take turns to move a deferred transaction to the front of the block.
//
// # Limits
//
// MempoolTxs and MempoolBytes count transactions in all three states. When the pool is full, transactions are evicted
// from the client that occupies the most space. An account can have at most AheadTxs waiting transactions (the lowest
// nonces are kept), and each waits for at most AheadWait. [statemachine.GrowthLimiter] enforces the chain's growth
// limit.
package mempool
