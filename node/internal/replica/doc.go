// Package replica implements a node that neither votes nor holds the processor key. A replica follows the chain and
// serves the API.
//
// # Guarantees
//
//   - A replica serves only blocks signed by the processors, and only state that it has computed itself or verified
//     against a signed root.
//   - A linearizable read, which is the default, includes everything that any node has previously reported as final.
//   - A transaction gets the same response as it would from a processor. The replica responds with 200 only once it
//     has the block itself.
//   - A replica that is cut off responds with 503 to /readyz, to linearizable reads, and to requests for blocks and
//     receipts that it lacks.
//   - If the processors have pruned the receipt of a resent transaction, the replica returns its own, once a processor
//     has confirmed that the replica's latest block is on the chain.
//   - A replica that reaches a processor learns whether it is on a dead fork, and then serves no blocks, receipts or
//     events. The processor must have a leader, and no other processor may confirm the replica's latest block.
//
// # Components
//
//	upstream          the latest cluster status, streamed from a processor
//	follower          the target height; it fetches, verifies and executes blocks up to that height
//	readIndexBatcher  the reads waiting for a read index from the leader, which share one request
//	fullnode.Node     the store, the final chain, reads, repair, catch-up and the API, as on a processor
//
// # Data flow
//
//	processor -- events ---> upstream --- height ---> follower <-- blocks, states --- sync.listen of processors
//	client ---- reads -----> reads <--- final chain ------+
//	client - transactions -> upstream --> any processor, then this node's own chain confirms the block
//
// # Access to the processors
//
// A replica is an ordinary client of the processors: it uses their HTTP API, and their read-only listener for states
// and blocks. It holds no key, and has no access to the peer port. A compromised replica can
// therefore do no more than any other client. Replicas can serve each other in the same way, so that a large number of
// replicas does not overload the processors.
//
// # Limitations
//
// Freshness depends on the processors that respond: a processor that lies about the latest height can keep a replica
// behind, but cannot make it serve an incorrect block. A receipt that only the processors store is served if its block
// can be verified.
package replica
