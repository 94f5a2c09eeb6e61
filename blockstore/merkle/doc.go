// Package merkle is the authenticated map that holds the state of the chain. It is ordered and persistent: an old
// version stays readable while newer ones are built. Its root hash depends only on the entries, not on the order of
// updates.
//
// # Promise
//
//   - Two maps with the same entries have the same root hash, on every node and forever. Golden tests fix the format.
//   - A [Map] never changes. [Map.Update] returns a new one, which shares all unchanged nodes with the old one.
//   - Every node that is read from the store is hashed and compared. Damage is reported as a [*CorruptionError].
//   - A value, or the absence of a key, can be proved to anyone who knows the root: [Map.Prove], [VerifyProof].
//
// # Life of a node
//
//	Update ──> new node, in memory ──Save──> NodeStore ──MarkStored──> cache, evicted when it is full
//	              │                              │
//	              └─ replaced before a Save      └─ retired by a later map: Save lists it, the caller deletes it
//
// Frozen maps are the cheapest to save ([Map.Freeze], [WithFreezeEvery]). Memory holds the nodes that are new since the
// last save ([Map.NewBytes]) and the cache ([WithCacheBytes]). It does not grow with the number of entries.
//
// # Structure
//
// The map is a path-compressed trie over the nibbles of the keys (half bytes, high half first), with up to 16 children
// per node. A node stands for the prefix that the nibbles from the root down to the end of its own path spell. The
// nibble that selects a child is not part of the child's path. A node has a value if a key ends there. A node without a
// value has at least two children, so a set of entries has exactly one tree.
//
//	node = u8      1                                    layout version
//	       uvarint number of nibbles in the path        shortest form
//	       bytes   the nibbles, two per byte, high half first; a zero nibble fills the last byte
//	       u8      flags: bit 0 is set when there is a value; the other bits are zero
//	       with a value: uvarint length (shortest form), bytes
//	       u16     child bitmap, big-endian; bit i is set when there is a child for nibble i
//	       32 bytes per set bit, lowest nibble first: the child's hash
//
//	hash of a node    = SHA-256("baton/state/node/v1\n" || node)
//	root of a map     = hash of its root node
//	root of the empty = SHA-256("baton/state/empty/v1\n")
//
// # Stored nodes
//
// A node is stored under a number, its [NodeID], followed by the ids of its children: for each child, in order, the
// difference to its own id as a uvarint. No hash covers the ids. A wrong id leads to a node with another hash.
//
// Each id belongs to one place in one line of versions. So an update knows which stored nodes it retires, and pruning
// needs neither reference counts nor a scan of the state. A store by hash would need one of them, because equal
// subtrees in two places share their hash.
//
// # Limits
//
// Keys have 1 to [MaxKeyBytes] bytes, values 0 to [MaxValueBytes]. A map that is older than the oldest saved one may
// find its nodes deleted.
package merkle
