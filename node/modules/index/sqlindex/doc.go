// Package sqlindex copies the final blocks into an SQL database, SQLite or PostgreSQL, and serves the queries that the
// current state cannot answer: an account's history, past balances, and the owners of an asset.
//
//	final chain of the node ──> batch: rows of some blocks ──> one SQL transaction ──> database <── API, analysts
//	                                                           with the cursor            └──> webhooks
//
// The index reads blocks and events that the node has already stored, so the node never waits for the database. All
// balances are derived from events (see [chain.Movement]). schema.go defines the tables.
//
// Several indexers may share one database. A cursor, stored in the database, records the height up to which the work
// is done and which indexer is currently the writer.
//
// # Rules
//
//   - X1. A batch advances the cursor in the same transaction that writes its rows, and only if the cursor is still at
//     the height where the batch starts. Each block is therefore written exactly once, however many indexers believe
//     that they are the writer.
//   - X2. The cursor records its writer. Another indexer takes over when it has work to do and, by its own clock, the
//     cursor has not moved for some time. Having a single writer only avoids wasted work, and involves no lock that a
//     frozen process could hold on to.
//   - X3. An index is only ever extended with the chain that it already contains: its genesis hash and the block hash
//     at the cursor must match the node's. Reads and webhooks check this too, and stop if the node itself is on a dead
//     fork, or lacks the blocks that it needs for the comparison.
//   - X4. A node never prunes blocks above the cursor.
//   - X5. A webhook's cursor advances only past blocks whose events the receiver has acknowledged. Those events are
//     read in a snapshot that contains the blocks, because another connection may lead to another server.
//   - X6. A new index waits until its node has all the history that the cluster can supply within the node's retention
//     period, and serves no query until it has indexed that history. If older history is gone, a query that reaches
//     into it ends with an error, never with an empty or last page.
//
// # Durability
//
// Commits do not wait for the database to sync to disk. After a power failure, the cursor is rolled back together with
// the rows, and the lost blocks are indexed again.
//
// The names in this package are not part of baton's stable API, and may change in any release.
package sqlindex
