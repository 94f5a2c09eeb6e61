// Package fastsync implements the transport for fast sync. It transfers state snapshots and final blocks from peers
// to a node that is new or has fallen far behind.
//
// # Guarantees
//
//   - The client accepts only data that is signed by the processor key in effect at its height, or that is covered by
//     the hashes in a signed block. It verifies every state node before storing it. If a [TrustedBlock] is configured,
//     it also checks that the chain contains that block.
//   - A peer that is slow, is unreachable or sends invalid data can only delay a transfer. The client backs off from
//     that peer and uses others. If no usable peer remains, the error lists each peer's last failure.
//   - The client does not download again what an interrupted transfer has already stored. If a snapshot is close to
//     the latest local checkpoint, the client fetches only the difference.
//   - Memory use is independent of the size of the state, on both the client and the server.
//
// Every offered block is committed, because only committed blocks are signed. Installing the downloaded state is the
// caller's responsibility (raftify/PROTOCOL.md R7, R11).
//
// # Requests
//
// The protocol runs over HTTP/2 on the peer port, where members are authenticated by their keys, and over HTTP or
// HTTPS on the read-only listener. Blocks and headers are compressed with zstd if the client accepts it.
// Integers are big-endian.
//
//	GET /sync/v1/states[?at=HEIGHT]
//	    frames (u32 length || bytes): chain ID, genesis hash, latest final block, states...
//	    Each block is encoded as header (package block) || signature || u64 certificate term.
//	    Lists the latest stored states. With at, lists the latest states up to that height and the first above it.
//
//	POST /sync/v1/states, with a decimal height as the body
//	    Asks the server to store its latest state, unless it has already stored a state at or above that height.
//	    Returns without waiting. Restricted to members, because each new state evicts an older state.
//
//	GET /sync/v1/state/{hash}?root=HASH&pos=NIBBLES&from=NIBBLES
//	    (u32 length || node (package merkle))..., in pre-order
//	    Returns about 1 MiB of the subtree whose top node has this hash, starting at position from. If more nodes
//	    remain, the Baton-Next header contains the position at which to resume. root and pos locate the top node,
//	    because nodes are not indexed by hash. The response is immutable and may be cached.
//
//	POST /sync/v1/nodes?root=HASH, with up to 2048 positions in the body, one per line
//	    Returns the nodes at these positions, in request order, as many as fit in the response. Used by clients
//	    that already have most of the state.
//
//	GET /sync/v1/blocks?from=HEIGHT&to=HEIGHT[&events=0]
//	    (u32 length || u32 length of the block || encoded block || encoded events, if any || signature ||
//	    u64 certificate term)..., ascending, as many as fit
//	    With events=0, the events are omitted. A replica requests the blocks that it executes in this form.
//
//	GET /sync/v1/headers?from=HEIGHT&to=HEIGHT
//	    (u32 length || header)..., as many as fit. Used to verify the link to a trusted block.
//
//	GET /sync/v1/keys
//	    rotation (package block)...
//	    Returns all rotations of the processor key. The client queries every peer before it chooses a state and
//	    before it first fetches blocks, and queries a peer again if it sends a block with an unknown signer.
//
//	GET /sync/v1/repair?from=HEIGHT&to=HEIGHT
//	    Like blocks, but available only on the peer port and exempt from the server's limits. Used by a member that
//	    cannot proceed without a block.
//
// A position is the path from the root to a node, written as one hex digit per nibble. Status 404 means that the
// server never had the data or has pruned it, 503 that the server is overloaded, and 500 that its copy is corrupt.
//
// # Transfer
//
//	LatestOffer ──> Offer ──> Transfer: stack of subtrees ──> workers, several per peer ──> blockstore.SubtreeWriter
//	                             ^  split into children            │
//	                             └─────────────────────────────────┘
//
// For each subtree, the scheduler uses the first strategy that applies:
//
//  1. If the subtree is already stored, link to it.
//  2. If an older local state has a node at this position, fetch only the nodes that differ, level by level.
//  3. If an earlier transfer stored parts of the subtree, fetch its top node and handle each child separately.
//  4. Otherwise, fetch all of its nodes in pre-order.
//
// Strategy 2 costs several times as much per node as strategy 4. Once a diff exceeds 64 KiB, the client therefore
// samples nodes to estimate what fraction of the state has changed. If it is more than a fifth, the client stops using
// strategy 2, unless the disk has no room for a second copy of the state. A new node has only the genesis state, so
// nearly everything differs.
//
// A subtree that does not fit in one response is split into its children, which peers can send in parallel. Near the
// end of a transfer, a subtree that one peer is slow to deliver is also requested from another peer.
//
// Nodes do not record the size of their subtrees, so the reported progress is based on the sample as well. A client
// without a local state takes the sample first.
//
// # Certificates
//
// The term of a commit certificate is not covered by any signature (R11). The client therefore accepts it only from
// members of its own cluster (R3), as identified by the Baton-Cluster header, and uses 0 for all other peers.
//
// # Server
//
// The server limits its concurrent requests and the bytes it sends per second, except for repair requests. It also
// paces its state reads at that rate, in short slices, so that the node's API clients are not starved of CPU. While the
// machine is short of CPU time, it limits the CPU time of all long reads as well (package pace).
//
// Stored states are protected from pruning while clients download them: until a minute after the last request, but for
// no longer than an hour. A client that takes longer continues with a newer state.
//
// # Failure handling
//
//	wrong hash, signature or chain; malformed or oversized data   the peer is banned for 10 minutes
//	connection failure, 500 or timeout                            back off from the peer for 250 ms, doubling to 15 s
//	404                                                           try other peers; if none has the data, fetch a
//	                                                              newer state
//	two different signed blocks at the same height                the transfer fails; nothing is accepted
//	no progress for ClientConfig.StallTimeout                     the transfer fails
//	local store error                                             the transfer fails with that error
//	crash                                                         the next transfer reuses the completed parts
//
// # Limitations
//
// A downloaded part (a subtree of up to 1 MiB) can be reused for another state only if it is identical in both. When a
// transfer switches to a newer state, it downloads every changed part again.
//
// The sample can miss a huge subtree among hundreds of small siblings, such as one customer who owns most entries of a
// map. The client may then underestimate the state's size, choose the slower strategy and misreport its progress.
package fastsync
