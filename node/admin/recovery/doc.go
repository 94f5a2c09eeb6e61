// Package recovery forms a new cluster when the majority of the old one is lost for good, and lets at most one sign
// if that majority returns. The rules are F1 to F9 of PROTOCOL.md; node/docs/RECOVERY.md is the guide.
//
// # Promise
//
//   - One node, the first member, forms the new cluster. The others join it as new members do.
//   - The new cluster has every final block that this node, a node that answers, or one of the given sources has. Above
//     those it has the blocks that an election among them would choose.
//   - A node that has learned of a second cluster of its chain signs nothing, unless its own cluster is the chosen one.
//   - The operator of a cluster can end each of its halts, whatever other nodes have sent.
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
// No node runs on a directory that has an intent or is halted. On a halted directory a [HaltedNode] runs instead,
// which neither takes part in elections nor signs.
//
// # Statuses
//
// All decisions follow from [NodeStatus] values, which nodes exchange on the peer port. Both sides prove a key that is
// derived from a processor key and the genesis file. So the nodes of two clusters recognize each other, although
// neither has the other's node key, and nobody else can halt them. A key that the root keys have revoked does not
// count. A rotation that the root keys have granted counts on any connection.
//
// # Durable data
//
// [State] is one record of the block store. The first member writes it together with the hard state of the new
// cluster.
//
// # Limits
//
// Two clusters that cannot reach each other both sign. Only the operator can make sure that the old one is gone.
package recovery
