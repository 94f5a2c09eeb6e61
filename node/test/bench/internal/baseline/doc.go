// Package baseline implements the systems that baton is compared with. [Node] is a ledger of accounts on
// hashicorp/raft. It uses raft-wal for the log and the stable store, raft's own TCP transport, and the HTTP API of
// node/internal/server.
//
// A node verifies each transaction once, in batches and with the same code as baton. If a client or another node sends
// the transaction, the node verifies it on receipt. Otherwise the node verifies it when the log entry is applied.
// Followers forward transactions to the leader over one connection, which carries many transactions at a time. The
// client gets its response after the leader has applied the transaction.
//
// [Comet] is the same ledger as the application of a CometBFT validator.
//
// [Postgres] is the same ledger on a PostgreSQL primary and two standbys with quorum commit. Each database server has a
// stateless front end, which verifies the signatures of its own requests and calls a stored function on the primary.
// The function checks nonces and balances, and stores each signed transaction under its hash, so retries are
// idempotent. The standbys only replay the log. There are no blocks, events, proofs, TLS or automatic failover.
// postgres.sql and postgresql.conf contain the schema and the tuning.
//
// [Etcd] is used only to measure failovers. It is an embedded etcd that reports its status and
// accounts through the same HTTP API.
package baseline
