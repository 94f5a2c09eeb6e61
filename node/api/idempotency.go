package api

import (
	"encoding/binary"
	"errors"

	"github.com/baton-ha/baton/blockstore/block"
)

// KeyRecord identifies the transaction that has used one of an account's idempotency keys. It is part of the state, so
// it outlives the transaction's block and receipt.
type KeyRecord struct {
	// Hash is the hash of the transaction.
	Hash block.Hash `json:"hash"`
	// Height is the height of the transaction's block. Index is the position in that block, from 0.
	Height block.Height `json:"height"`
	Index  uint32       `json:"index"`
	// Digest is the SHA-256 hash of the transaction's messages in canonical form.
	Digest block.Hash `json:"digest"`
	// Canceled is true if the transaction's only message was a no-op, so that nothing was executed under the key.
	Canceled bool `json:"canceled"`
}

// KeyRecordBytes is the size of an encoded [KeyRecord].
const KeyRecordBytes = 1 + 8 + 4 + 2*len(block.Hash{})

// The first byte of an encoded [KeyRecord].
const (
	recordExecuted = 1
	recordCanceled = 2
)

// Encode returns the record's value in the state:
//
//	u8 1 (executed) or 2 (canceled) || u64 height || u32 index || hash (32) || digest (32)
func (r KeyRecord) Encode() []byte {
	outcome := byte(recordExecuted)
	if r.Canceled {
		outcome = recordCanceled
	}
	b := append(make([]byte, 0, KeyRecordBytes), outcome)
	b = binary.BigEndian.AppendUint64(b, uint64(r.Height))
	b = binary.BigEndian.AppendUint32(b, r.Index)
	b = append(b, r.Hash[:]...)
	return append(b, r.Digest[:]...)
}

// DecodeKeyRecord is the inverse of [KeyRecord.Encode]. It returns an error if b has the wrong size or first byte.
func DecodeKeyRecord(b []byte) (KeyRecord, error) {
	if len(b) != KeyRecordBytes || b[0] != recordExecuted && b[0] != recordCanceled {
		return KeyRecord{}, errors.New("invalid record of an idempotency key")
	}
	return KeyRecord{
		Canceled: b[0] == recordCanceled,
		Height:   block.Height(binary.BigEndian.Uint64(b[1:9])),
		Index:    binary.BigEndian.Uint32(b[9:13]),
		Hash:     block.Hash(b[13:45]),
		Digest:   block.Hash(b[45:]),
	}, nil
}

// KeyLookup is the response to GET /v1/accounts/{pubkey}/idempotency-keys/{key}. It contains the record of an
// idempotency key, or reports that the account has not used the key.
type KeyLookup struct {
	Account        block.Key `json:"account"`
	IdempotencyKey string    `json:"idempotency_key"`
	// Record is omitted if the key is unused. A transaction that has already been signed may still use it later.
	Record *KeyRecord `json:"record,omitempty"`
	// Height is the height of the final block whose state was read.
	Height block.Height `json:"height"`
	// Proof is a Merkle proof of the record, or of its absence. It is set only if it was requested.
	Proof *StateProof `json:"proof,omitempty"`
}
