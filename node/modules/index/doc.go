// Package index writes the final chain into an SQL database, SQLite or PostgreSQL, and answers the questions that the
// state cannot: the history of an account, old balances, the owners of an asset.
//
//	final chain of the node ──> batch: rows of some blocks ──> one SQL transaction ──> database <── API, analysts
//	                                                           with the cursor            └──> webhooks
//
// The index reads the blocks and events that the node has stored, so the node never waits for the database. All
// balances follow from the events: see [chain.Movement]. schema.go has the tables.
//
// # Rules
//
//   - X1. A batch moves the cursor in the transaction that writes its rows, and only from the height at which the batch
//     begins. So each block is written exactly once, however many indexers believe that they are the writer.
//   - X2. The cursor names its writer. Another indexer takes over when it has work and the cursor has stalled for a
//     time on its own clock. That only saves work, and needs no lock that a frozen process could keep.
//   - X3. An index continues only the chain that it has: the genesis hash and the hash at the cursor must be those of
//     the node. Reads check that, too.
//   - X4. A node prunes no block above the cursor.
//   - X5. A webhook's cursor moves only over blocks whose events the receiver has acknowledged.
//
// # Durability
//
// Commits do not wait for the disk of the database. After a loss of power the cursor goes back with the rows, and the
// blocks are written again.
package index
