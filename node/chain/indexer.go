package chain

import (
	"context"
	"database/sql"
	"encoding/json"

	"github.com/baton-ha/baton/blockstore/block"
)

// Indexer maintains the tables of an [App] in the indexer's SQL database. Indexing does not affect the chain, so it
// need not be deterministic. If a binary contains several App versions, the Indexer of the latest version that has one
// receives the blocks of all versions.
type Indexer interface {
	// IndexSchema returns the SQL statements that create the App's tables. Each statement runs once, in order, so a
	// later release may append statements but must not change existing ones.
	IndexSchema() []string
	// Index writes the App's rows for one block. tx is the SQL transaction in which the indexer writes its own rows,
	// and Index must not commit it or roll it back. Each block is committed exactly once, in order. If Index returns
	// an error or panics, nothing is committed and Index is called again. Use $1, $2 and so on as placeholders, which
	// work in both SQLite and PostgreSQL.
	Index(ctx context.Context, tx *sql.Tx, b *FinalBlock) error
}

// FinalBlock is a final block, decoded for indexing without using the App's code. In idempotency keys and in
// message and event fields, U+0000 and invalid Unicode are replaced with U+FFFD, because SQL databases may reject them.
type FinalBlock struct {
	Header       block.Header
	Hash         block.Hash
	Transactions []FinalTx
}

// FinalTx is a transaction of a [FinalBlock].
type FinalTx struct {
	Hash           block.Hash
	Sender         PublicKey // the account ID, regardless of which keys signed; see [Context.Sender]
	Nonce          uint64
	IdempotencyKey string // empty if the transaction has none
	Messages       []RawMessage
	Events         []block.Event
}

// RawMessage is a message as it was signed, except that characters are replaced as described for [FinalBlock].
type RawMessage struct {
	Type string
	// Fields is the message's complete JSON object, including the "type" field.
	Fields json.RawMessage
}
