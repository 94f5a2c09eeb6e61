// Package replication makes blocks durable on a majority of the voters before anybody signs them. It is a pure core:
// one struct, [Chain], that one caller steps. It does no I/O, reads no clock and starts no goroutine. raftify/core
// elects the leader, and calls the Chain as its core.Hook. The driver is the code that steps both and carries out their
// actions: node/internal/consensus.
//
// Numbers in comments, such as R10 or I8, refer to the rules and invariants of raftify/PROTOCOL.md, which names their
// tests.
//
// # Promise
//
// At most one block is ever committed at a height (I8), and every later leader has it in its chain (I9). Only committed
// blocks are signed. So no two different blocks of one height are ever signed.
//
// # Differences from Raft
//
// The chain is the log, and a block is an entry. Terms, majorities and one leader for each term are as in Raft. The
// differences are:
//
//   - Voters do not compare logs, so the winner of an election may lack committed blocks. Each vote reports the voter's
//     [Position], and the winner adopts the greatest one before it proposes. This is the takeover, and the winner's tip
//     at its end is the takeover block (takeover.go).
//   - A position is (synced term, height), not the term and index of the last entry. The synced term is the term of the
//     last leader whose chain the node has adopted. The adoption is one atomic write, called SYNC (chainsync.go).
//   - A follower acknowledges only after its SYNC to the leader's term. So the leader can commit inherited blocks by
//     counting acknowledgements, without an entry of its own term (maybeCommit in leader.go).
//   - A block is executed before it is appended, not after its commit. A follower that gets another state root refuses
//     the block (follower.go).
//   - A commit travels as a certificate (term, height, hash) that any node can pass on. A node that lacks blocks
//     fetches them from any member (relay.go, fetch.go), or installs a snapshot (installsnapshot.go).
//   - The members are not entries of the log. The election core keeps them, and asks [Chain.MayReconfigure] before each
//     change.
//
// Read [Position] first, then takeover.go, ack in follower.go, and maybeCommit.
//
// # Leader and follower
//
//	        elected             both writes durable
//	voter ----------> takeover ---------------------> leading: Propose, send, count acks
//	                     |                               |
//	                     | no progress                   |
//	                     v                               v
//	                  step down <------ higher term, no quorum, no commit in time, block refused
//
// Within its term a leader only appends to its chain. The one exception is that it drops its own refused blocks, and
// that ends its leadership (R9, R13). A follower adopts the leader's chain up to the takeover block, and cuts its own
// tail. Then it executes, appends and acknowledges the leader's proposals. The leader may propose at once, but counts
// no commit below the takeover block. A height at or above that block is committed when a majority has acknowledged it
// in this term (R10).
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
// The chain, the synced term, the latest commit, and the last term in which this node sent a Nack. [Ready] hands out
// writes in order. The store applies each write atomically and reports it through [Chain.Durable] in the same order.
// The chain in memory includes writes that are not durable yet; positions and acknowledgements never do.
//
// A block is appended only after its state root was reproduced here. [Ready] asks for the execution, [Chain.Executed]
// returns the result, and the term and the tip are checked again in the step that appends the block, because they
// may have changed during the execution (R8).
//
// # Limits
//
//   - This package does not repair corrupt blocks at or below the commit. It fetches lost blocks above the commit again
//     (Options.PromisedPosition), and until then the node neither campaigns nor acknowledges (R25).
//   - Uncommitted blocks are bounded by MaxInflight, and blocks of other chains by number and size.
//   - A follower that lacks more blocks than the leader has in memory fetches them in batches, from any node.
package replication
