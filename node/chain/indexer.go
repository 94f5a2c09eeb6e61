package chain

import (
	"bytes"
	"cmp"
	"context"
	"database/sql"
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"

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

// NewFinalBlock decodes a block that has been executed. events holds the block's events, and may be nil.
func NewFinalBlock(b *block.Block, events *block.Events) (*FinalBlock, error) {
	f := &FinalBlock{Header: b.Header, Hash: b.Hash(), Transactions: make([]FinalTx, len(b.Txs))}
	for i, tx := range b.Txs {
		if err := f.Transactions[i].decode(tx); err != nil {
			return nil, fmt.Errorf("transaction %d of block %d: %w", i, b.Header.Height, err)
		}
	}
	for i := 0; events != nil && i < len(events.List); i++ {
		e := events.List[i]
		if int(e.Tx) >= len(b.Txs) {
			return nil, fmt.Errorf("block %d has no transaction %d for event %d", b.Header.Height, e.Tx, i)
		}
		e.Fields = sanitizeJSON(e.Fields)
		f.Transactions[e.Tx].Events = append(f.Transactions[e.Tx].Events, e)
	}
	return f, nil
}

func (t *FinalTx) decode(tx *block.Tx) error {
	var payload struct {
		Key            PublicKey         `json:"public_key"` // need not be a signer if "account" is set
		Account        *PublicKey        `json:"account"`
		Nonce          uint64            `json:"nonce"`
		IdempotencyKey string            `json:"idempotency_key"`
		Messages       []json.RawMessage `json:"messages"`
	}
	if err := json.Unmarshal(tx.Payload, &payload); err != nil {
		return err
	}
	*t = FinalTx{
		Hash: tx.Hash(), Sender: *cmp.Or(payload.Account, &payload.Key), Nonce: payload.Nonce,
		IdempotencyKey: strings.ReplaceAll(payload.IdempotencyKey, "\x00", "\ufffd"),
	}
	for _, text := range payload.Messages {
		text = sanitizeJSON(text)
		m := RawMessage{Fields: text}
		var fields map[string]json.RawMessage // a struct would also match "TYPE", since encoding/json ignores case
		if err := json.Unmarshal(text, &fields); err != nil {
			return err
		}
		if err := json.Unmarshal(fields["type"], &m.Type); err != nil {
			return err
		}
		t.Messages = append(t.Messages, m)
	}
	return nil
}

// sanitizeJSON replaces U+0000 and invalid Unicode in a JSON document with U+FFFD, so that an SQL database accepts it.
// It does not modify text.
func sanitizeJSON(text []byte) []byte {
	if utf8.Valid(text) && !bytes.Contains(text, []byte(`\u`)) {
		return text
	}
	text = bytes.ToValidUTF8(text, []byte("\ufffd")) // returns a copy, which is safe to modify below
	// escaped returns the UTF-16 code unit of the \uXXXX escape at offset i, or -1 if there is no such escape.
	escaped := func(i int) rune {
		if i+6 > len(text) || text[i] != '\\' || text[i+1] != 'u' {
			return -1
		}
		unit, _ := strconv.ParseUint(string(text[i+2:i+6]), 16, 16)
		return rune(unit)
	}
	for i := 0; i < len(text); i++ {
		switch unit := escaped(i); {
		case utf16.DecodeRune(unit, escaped(i+6)) != utf8.RuneError:
			i += 11
		case unit == 0, utf16.IsSurrogate(unit):
			copy(text[i:], `\ufffd`)
		case text[i] == '\\':
			i++ // skip the escaped character, which may itself be a backslash
		}
	}
	return text
}
