// Package merkle implements the authenticated map that holds the chain state. The map is ordered and persistent: old
// versions remain readable while newer versions are built. Its root hash depends only on its entries, not on the order
// in which they were written.
//
// # Guarantees
//
//   - Two maps with the same entries have the same root hash, on every machine and in every release. Golden tests pin
//     the format.
//   - A [Map] is immutable. [Map.Update] returns a new map that shares all unchanged nodes with the original.
//   - Every node read from the store is verified against its hash. A mismatch is reported as a [*CorruptionError].
//   - A key's value, or its absence, can be proved to anyone who knows the root hash; see [Map.Prove] and
//     [VerifyProof].
//
// # Life cycle of a node
//
//	Update ──> new node, in memory ──Save──> NodeStore and cache ──MarkStored──> read by id
//	              │                              │
//	              └─ replaced before a Save      └─ retired by a later map: Save lists it, the caller deletes it
//
// Saving is cheapest for maps that were marked for saving in advance, or frozen ([Map.Freeze], [WithFreezeBytes]).
// Memory use consists of the nodes created since the last save ([Map.NewBytes]) and the cache ([WithCacheBytes]), and
// does not grow with the number of entries.
//
// # Structure
//
// The map is a path-compressed trie over the nibbles of the keys (half bytes, high half first), with up to 16 children
// per node. Each node represents a key prefix: the nibbles from the root to the end of the node's own path. The nibble
// that selects a child is not part of the child's path. A node has a value if a key ends at that node. A node without
// a value has at least two children, so every set of entries has exactly one tree.
//
// A child is inline, which means that its encoding is part of its parent's, if and only if that encoding is at most 128
// bytes long and contains no hashes. Any other child is referenced by its hash. Small entries such as accounts
// therefore need no hash, id, cache entry or database record of their own. The rule depends only on the child's own
// content, so the tree stays canonical, and an update never has to load a sibling to apply it.
//
//	node = u8      2                                    layout version
//	       uvarint number of nibbles in the path        shortest form
//	       bytes   the nibbles, two per byte, high half first; the last byte is padded with a zero nibble
//	       u8      flags: bit 0 is set when there is a value, and bit 1 when there are inline children
//	       with a value: uvarint length (shortest form), bytes
//	       u16     bitmap, big-endian; bit i is set when there is a hashed child for nibble i
//	       32 bytes per set bit, lowest nibble first: the child's hash
//	       with inline children:
//	           u16  bitmap of the inline children
//	           u8   per set bit: the length of the child's encoding
//	           node per set bit
//
//	hash of a node        = SHA-256("baton/state/node/v1\n" || node)
//	root of a map         = hash of its root node
//	root of the empty map = SHA-256("baton/state/empty/v1\n")
//
// # Stored nodes
//
// Nodes are stored under a numeric [NodeID] rather than under their hash. The stored form is the encoding above,
// followed by one uvarint per hashed child: the node's id minus the child's id. The ids are not hashed, but a wrong id
// is still detected because it leads to a node with a different hash.
//
// Each id is used at only one position in the tree, so an update knows exactly which stored nodes it retires, and
// pruning needs neither reference counts nor a scan of the state. Storing nodes by hash would require one or the
// other, because identical subtrees at different positions have the same hash.
//
// # Limits
//
// Keys are 1 to [MaxKeyBytes] bytes long, and values 0 to [MaxValueBytes] bytes. Reads from a map that is older than
// the oldest retained checkpoint may fail because its nodes have been pruned.
//
// The names in this package are not part of baton's stable API, and may change in any release.
package merkle
