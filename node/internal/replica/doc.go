// Package replica is a node without a vote and without the processors' key. It follows the chain, and serves the API.
//
// # Promise
//
//   - It shows no block without the processors' signature, and no state that it has not computed or that does not match
//     a signed root.
//   - A linearizable read, the default, includes everything that any node had answered as final before.
//   - A transaction gets the answer that a processor would give. 200 is sent when the block is on this node, too.
//   - A replica that is cut off responds with 503 to /readyz, to linearizable reads, and to requests for blocks and
//     receipts that it lacks.
//   - A replica that knows that it is on a dead fork serves no blocks, receipts or events.
//
// # Who owns what
//
//	upstream    what is known of the cluster: a processor streams it
//	follower    which height is wanted; it fetches, verifies and executes the blocks up to there
//	readIndex   the reads that wait for an answer of the leader: one request for all of them
//	base.Base   the store, the final chain, reads, repair, catch-up and the API, as on a processor
//
// # Flow of data
//
//	processor -- events ---> upstream --- height ---> follower <-- blocks, states --- sync.listen of processors
//	client ---- reads -----> reads <--- final chain ------+
//	client - transactions -> upstream --> any processor, then this node's own chain confirms the block
//
// # Who may connect
//
// A replica is an ordinary client of the processors: it uses their HTTP API, and their read-only listener for states
// and blocks. It has no key, and no access to the peer port or the gossip port. So a replica that is taken over can do
// no more than any other client. Replicas serve each other in the same way, so that many of them do not burden the
// processors.
//
// # Limits
//
// Freshness depends on the processors that answer: a processor that lies about the newest height can keep a replica
// behind, but cannot make it show a wrong block. A receipt that only processors have is shown if its block can be
// verified. The events of old blocks arrive some time after an installed snapshot; until then the answer is 503.
package replica
