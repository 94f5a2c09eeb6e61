// Package replication makes blocks durable on a majority of the voters before anybody signs them. It is a pure core:
// one struct, [Chain], that one caller steps. It does no I/O, reads no clock and starts no goroutine. It implements the
// chain layer of PROTOCOL.md (R7 to R13, R19, R20), and takes part in elections as the core.Hook of raftify/core.
//
// # Promise
//
// At most one block is ever committed at a height (I8), and every later leader has it in its chain (I9). Only committed
// blocks are signed. So no two different blocks of one height are ever signed.
//
// # Leader and follower
//
//	        elected              SYNC(T) durable           majority acked >= take
//	voter ----------> takeover ------------------> leading ------------------------> committing
//	                     |                           |  ^
//	                     | no progress               |  | Propose: append, send, collect acks
//	                     v                           v  |
//	                  step down <------ higher term, no quorum, no commit in time, block refused
//
// A new leader adopts the greatest position of the majority that elected it: it fetches the blocks, executes them and
// writes SYNC(T), one atomic record (takeover.go, chainsync.go). Then its chain only grows (R9). A follower does the
// same with the leader's takeover block, cuts its own tail where it differs, and acknowledges only after that
// (follower.go). A height at or above the takeover block is committed when a majority has acknowledged it in this term
// (leader.go).
//
// A commit certificate (cterm, height, hash) proves that the leader of cterm counted this commit. Any node can send it
// at any time (R11). A node that receives no heartbeats asks the other members for certificates (relay.go). A node that
// lacks much can install a snapshot instead of executing all blocks (installsnapshot.go).
//
// # Messages
//
//	Prop       leader -> all       a block that extends the leader's chain, and the leader's newest commit
//	Ack        follower -> leader  everything up to this block is durable here, in this term
//	Nack       follower -> leader  the state root of this block cannot be reproduced here (R13)
//	Probe      leader -> follower  the blocks up to this one were sent; the follower asks for those it lacks (R8)
//	Committed  any -> any          a certificate and the new signatures; with Resend the sender asks for later ones
//	Fetch      any -> any          a request for blocks, which the driver answers from its store
//
// # Durable data
//
// The chain, the synced term, the newest commit, and the last term in which this node sent a Nack. [Ready] hands out
// writes in order. The store applies each write atomically and reports it through [Chain.Durable] in the same order.
// The chain in memory includes writes that are not durable yet; positions and acknowledgements never do.
//
// A block is appended only after its state root was reproduced here. [Ready] asks for the execution, [Chain.Executed]
// returns the result, and the conditions of R8 are checked again in the step that appends the block.
//
// # Limits
//
//   - Damage at or below the commit is repaired elsewhere. Blocks above it are fetched again (Options.PromisedPosition,
//     R25). Until then the node does not campaign or acknowledge.
//   - Uncommitted blocks are bounded by MaxInflight, and blocks of other chains by number and size.
//   - A follower that lacks more blocks than the leader has in memory fetches them in batches, from any node.
package replication
