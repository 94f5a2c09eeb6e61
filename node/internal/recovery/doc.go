// Package recovery forms a new cluster when a majority of the old cluster is permanently lost. If that majority
// returns after all, it ensures that at most one of the two clusters keeps signing. See rules F1 to F15 in
// internals/recovery.md, and operating/recover.md for the operator's guide.
//
// # Guarantees
//
//   - A single node, called the first member, forms the new cluster. The others join it like any new member.
//   - The new cluster keeps every final block that is stored on the first member, on any node that responds, or in any
//     of the given sources. Above those blocks, it keeps the blocks that an election among these copies would choose.
//   - A node that has learned of a second cluster running its chain signs nothing, unless its own cluster has been
//     chosen to continue.
//   - The operator of a cluster can always end a halt of that cluster, whatever other nodes have sent.
//
// # The states of a data directory
//
//	        Start                    last write of Start
//	any ─────────────> intent ─────────────────────────────> member <─────┐
//	                  (no node)                          (Agent.Watch)    │ Keep
//	                                       another cluster │              │
//	                                                       └─────────> halted
//	                                                                (HaltedNode)
//
// A node cannot run on a directory that contains an [Intent] or is halted. On a halted directory a [HaltedNode] runs
// instead, which neither takes part in elections nor signs.
//
// # Statuses
//
// All decisions are based on [NodeStatus] values, which nodes exchange on the peer port. Both sides authenticate with
// a key derived from a processor key and the genesis file. This lets the nodes of two clusters recognize each other
// without knowing each other's node keys, and prevents outsiders from halting them. A processor key that the root keys
// have revoked is not accepted. A key rotation granted by the root keys is accepted on any connection, even an
// unauthenticated one.
//
// # Durable data
//
// [State] is stored as a single record in the block store. The first member writes it atomically with the hard state
// of the new cluster.
//
// # Limits
//
// Two clusters that cannot reach each other will both sign. Only the operator can make sure that the old cluster is
// gone.
package recovery
