package chain

import (
	"bytes"
	"cmp"
	"context"
	"database/sql"
	"encoding/json"
	"fmt"
	"strconv"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/baton-ha/baton/blockstore/block"
)

// Indexer is an [App] with tables of its own in the SQL database of the indexers. Nothing here has an effect on the
// chain, so it need not be deterministic. The newest version of a program that is an Indexer gets the blocks of all
// versions.
type Indexer interface {
	// IndexSchema returns the statements that make the tables. Each runs once, in order: a later release appends
	// statements and changes none.
	IndexSchema() []string
	// Index writes the rows of a block, in the transaction that writes the index's own rows. Each block is committed
	// exactly once, in order. After an error or a panic nothing is committed, and Index is called again. It must not
	// end tx. SQLite and PostgreSQL both take $1, $2 and so on for arguments.
	Index(ctx context.Context, tx *sql.Tx, b *FinalBlock) error
}

// FinalBlock is a final block, decoded without the code of an App. In the fields of its messages and events, U+FFFD
// replaces what an SQL database may refuse: U+0000, and anything that is not Unicode.
type FinalBlock struct {
	Header       block.Header
	Hash         block.Hash
	Transactions []FinalTx
}

// FinalTx is a transaction of a [FinalBlock].
type FinalTx struct {
	Hash     block.Hash
	Sender   PublicKey // the account, as [Context.Sender], whichever of its keys have signed
	Nonce    uint64
	Messages []RawMessage
	Events   []block.Event
}

// RawMessage is a message as it was signed, except for the replacements of [FinalBlock].
type RawMessage struct {
	Type string
	// Fields is the JSON object of the message, with its "type".
	Fields json.RawMessage
}

// NewFinalBlock decodes a block that has been executed. events are those of the block, or nil.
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
		e.Fields = cleanJSON(e.Fields)
		f.Transactions[e.Tx].Events = append(f.Transactions[e.Tx].Events, e)
	}
	return f, nil
}

func (t *FinalTx) decode(tx *block.Tx) error {
	var payload struct {
		Key      PublicKey         `json:"public_key"` // need not have signed, if there is an account
		Account  *PublicKey        `json:"account"`
		Nonce    uint64            `json:"nonce"`
		Messages []json.RawMessage `json:"messages"`
	}
	if err := json.Unmarshal(tx.Payload, &payload); err != nil {
		return err
	}
	*t = FinalTx{Hash: tx.Hash(), Sender: *cmp.Or(payload.Account, &payload.Key), Nonce: payload.Nonce}
	for _, text := range payload.Messages {
		text = cleanJSON(text)
		m := RawMessage{Fields: text}
		var fields map[string]json.RawMessage // a struct would take a field "TYPE" as well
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

// cleanJSON returns valid JSON with the replacements of FinalBlock. It does not modify text.
func cleanJSON(text []byte) []byte {
	if utf8.Valid(text) && !bytes.Contains(text, []byte(`\u`)) {
		return text
	}
	text = bytes.ToValidUTF8(text, []byte("\ufffd")) // a copy
	// escaped returns the UTF-16 unit of the escape \uXXXX at i, -1 if there is none.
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
			i++ // the next byte may be a backslash
		}
	}
	return text
}
