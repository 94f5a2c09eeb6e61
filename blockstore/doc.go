// Package blockstore stores the durable data of a node in one directory, on Pebble: the chain and its indexes, the
// nodes of the application state, and the hard state of the election and of the replication. No other package writes to
// this directory, so it is the one fsync domain that PROTOCOL.md R1 requires.
//
// # Promise
//
//   - A [Batch] becomes durable completely or not at all. Batches become durable in the order of [Store.Enqueue]. After
//     a crash the store holds a prefix of that order, and the prefix contains everything that was acknowledged.
//   - A batch without NoSync is acknowledged (done(nil)) after the fdatasync that covers it.
//   - After the first failed write or fsync the store acknowledges nothing and writes nothing (R24).
//   - The store never truncates or repairs data silently. Contradictory data is reported as a [*CorruptionError].
//
// # One write path
//
//	Enqueue ──> queue ──> writer: merges queued ──┬──> journal: write, fdatasync ──┬──> publishes the new
//	                      batches into a group    └──> Pebble's log, not synced ───┘    summary, calls done
//
// While one group waits for its fdatasync, the next one gathers in the queue. A group in which every batch has NoSync
// is written without an fdatasync. The next synced group makes it durable too.
//
// The journal is a single file. Each record holds the promised position, the hard state and a copy of the groups that
// Pebble's log has not synced yet. So an acknowledged group is in two files from the start, unless it is too large for
// a record. journal.go describes the file, and recovery.go describes what [Open] does with it.
//
// # Durable data
//
// A key is one letter followed by a big-endian number or a hash:
//
//	b height     -> block hash || encoded block (package block)
//	h height     -> block hash
//	i block hash -> height
//	t tx hash    -> height || u32 index, committed only
//	s height     -> signature
//	c height     -> u64 cterm of its commit certificate
//	n u64 id     -> state node (package merkle)
//	k u64 seq    -> checkpoint, encoded like mcheckpoint
//	p position   -> hash || u64 id range || u64 node || u8 top only: a subtree of an unfinished snapshot
//	o u64 seq || u32 chunk -> ids of the nodes that checkpoint seq retired, ascending, as differences, uvarints
//	e height     -> events of the block (package block), if any
//	w height     -> write set of the block (package chain), only above the checkpoint before the newest
//	x height     -> time of a pruned block, and the hashes of its transactions
//	minstalled   -> height of the newest installed snapshot
//	mtrusted     -> height up to which the operator trusts the chain
//	mevents      -> first height of the gapless range of events
//	mbase        -> first height with blocks || with receipts
//	mformat      -> u64 format
//	melection    -> opaque
//	mcommit      -> height || hash || cterm || from
//	mnacked      -> u64 term
//	msigner      -> height || hash
//	mcheckpoint  -> height || u64 seq || block hash || state root || u64 root node || u64 next node
//	mmigration   -> the first key that a running migration has not changed yet (migrate.go)
//	mimport      -> u8 [ImportState]
//	mdamage      -> u8 1: stored state is damaged
//	mfolder      -> 16 random bytes, made with the directory
//	mgenesis     -> SHA-256 of the genesis source || block hash
//	mrecovery    -> opaque
//	mrecertified -> certificate of all blocks up to its height, encoded like mcommit
//	mposition    -> u64 seq || u64 first unsynced seq || position || u8 1 and promised position, or zeros ||
//	                8 bytes of the SHA-256 of all before
//
// A position is u64 synced term || height || tip hash.
//
// Every read is checked. A block is hashed again when it is read, and a state node is compared with its hash. Pebble
// has a checksum on each of its blocks.
//
// # Limits
//
//   - One process can open a directory at a time.
//   - Readers can see a write in Pebble before it is durable. The accessors of [Store] therefore compare with the
//     published summary, which changes only after the fdatasync.
//   - After a failed write the store serves reads, but its goroutines and its lock stay until the process ends.
//   - The store cannot repair a damaged block or state node. It reports the damage, and the caller fetches the data
//     from another node ([Store.MissingTail], [Store.RepairBlock], [Store.ResetState]).
package blockstore
