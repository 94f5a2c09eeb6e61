package statemachine

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"unicode/utf8"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/internal/jsonscan"
)

// MaxIdempotencyKeyBytes is the maximum length of an idempotency key.
const MaxIdempotencyKeyBytes = 64

// CheckIdempotencyKey returns an error unless key consists of 1 to [MaxIdempotencyKeyBytes] bytes of UTF-8.
func CheckIdempotencyKey(key string) error {
	if key == "" || len(key) > MaxIdempotencyKeyBytes || !utf8.ValidString(key) {
		return fmt.Errorf("an idempotency key must be 1 to %d bytes of UTF-8", MaxIdempotencyKeyBytes)
	}
	return nil
}

// KeyRecordKey returns the state key under which the record of an account's idempotency key is stored. The value is an
// encoded [api.KeyRecord].
func KeyRecordKey(account chain.PublicKey, key string) []byte {
	return slices.Concat([]byte(idempotencyPrefix), account[:], []byte(key))
}

// MessagesDigest returns the digest that the record of an idempotency key contains for a transaction with these
// messages, which are a JSON array. It is the SHA-256 hash of the array's canonical form (see reference/formats.md), so
// it does not depend on whitespace, escapes or the order of fields. MessagesDigest returns an error for JSON that no
// payload can contain, such as an object with a duplicate field.
func MessagesDigest(messages []byte) (block.Hash, error) {
	v, err := jsonscan.Scan(messages, payloadLimits())
	if err != nil {
		return block.Hash{}, fmt.Errorf("messages: %w", err)
	}
	if v.Kind != jsonscan.KindArray {
		return block.Hash{}, fmt.Errorf("messages: %w: expected an array", jsonscan.ErrSyntax)
	}
	return digestOf(v.List), nil
}

func digestOf(messages []jsonscan.Field) block.Hash {
	const typicalBytes = 256
	list := jsonscan.Value{Kind: jsonscan.KindArray, List: messages}
	return sha256.Sum256(list.AppendCanonical(make([]byte, 0, typicalBytes)))
}

// IdempotencyKey returns the transaction's idempotency key, or "" if it has none.
func (t *Tx) IdempotencyKey() string { return t.idempotencyKey }

// PoisonID identifies the transaction when a node blames it for a crash, a hang or a nondeterministic result in the
// given chain version. Without an idempotency key, it is the transaction's hash.
//
// The sender of a keyed transaction signs it again for every retry, and each new hash would crash another leader. The
// ID of such a transaction therefore covers only the account, the key, the messages and the version. Including the
// messages lets the sender cancel the key, and including the version lets an upgrade fix the handler
// (internals/execution.md A7).
func (t *Tx) PoisonID(version string) block.Hash {
	if t.idempotencyKey == "" {
		return t.hash
	}
	const domain = "baton/poison/v1\n"
	return sha256.Sum256(slices.Concat([]byte(domain), t.sender[:], t.digest[:],
		[]byte{byte(len(version))}, []byte(version), []byte(t.idempotencyKey)))
}

// CheckKey returns a [KeyUsed] fault if tx has an idempotency key that its account has already used in this state. Any
// error is a storage error or [ErrBadState].
func (s *State) CheckKey(tx *Tx) (*TxError, error) { return tx.checkKey(s.tree.Get) }

// checkKey is like [State.CheckKey], for the state that get reads.
func (t *Tx) checkKey(get func(key []byte) ([]byte, bool, error)) (*TxError, error) {
	if t.idempotencyKey == "" {
		return nil, nil
	}
	stored, used, err := get(KeyRecordKey(t.sender, t.idempotencyKey))
	if err != nil || !used {
		return nil, err
	}
	record, err := api.DecodeKeyRecord(stored)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrBadState, err)
	}
	outcome := "used"
	if record.Canceled {
		outcome = "canceled"
	}
	fault := txErrorf(KeyUsed, "the idempotency key was %s by transaction %s in block %d", outcome, record.Hash,
		record.Height)
	fault.Record = &record
	return fault, nil
}

// recordKey stores the record of tx's idempotency key, if it has one. The caller has executed messages successfully.
// The record is one of the transaction's writes, so a later rollback removes it too.
func (ex *execution) recordKey(tx *Tx, messages []txMessage) error {
	if tx.idempotencyKey == "" {
		return nil
	}
	record := api.KeyRecord{Hash: tx.hash, Height: ex.height, Index: ex.included, Digest: tx.digest}
	record.Canceled = len(messages) == 1 && messages[0].Type == chain.Noop
	return ex.overlay.set(KeyRecordKey(tx.sender, tx.idempotencyKey), record.Encode())
}
