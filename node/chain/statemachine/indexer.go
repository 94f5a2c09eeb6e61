package statemachine

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
)

// NewFinalBlock decodes a block that has been executed. events holds the block's events, and may be nil.
func NewFinalBlock(b *block.Block, events *block.Events) (*chain.FinalBlock, error) {
	f := &chain.FinalBlock{Header: b.Header, Hash: b.Hash(), Transactions: make([]chain.FinalTx, len(b.Txs))}
	for i, tx := range b.Txs {
		if err := decodeFinalTx(&f.Transactions[i], tx); err != nil {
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

func decodeFinalTx(t *chain.FinalTx, tx *block.Tx) error {
	var payload struct {
		Key            chain.PublicKey   `json:"public_key"` // need not be a signer if "account" is set
		Account        *chain.PublicKey  `json:"account"`
		Nonce          uint64            `json:"nonce"`
		IdempotencyKey string            `json:"idempotency_key"`
		Messages       []json.RawMessage `json:"messages"`
	}
	if err := json.Unmarshal(tx.Payload, &payload); err != nil {
		return err
	}
	*t = chain.FinalTx{
		Hash: tx.Hash(), Sender: *cmp.Or(payload.Account, &payload.Key), Nonce: payload.Nonce,
		IdempotencyKey: strings.ReplaceAll(payload.IdempotencyKey, "\x00", "\ufffd"),
	}
	for _, text := range payload.Messages {
		text = sanitizeJSON(text)
		m := chain.RawMessage{Fields: text}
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
