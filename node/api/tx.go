package api

import (
	"encoding/hex"
	"strconv"

	"github.com/baton-ha/baton/blockstore/block"
)

// MaxList is the largest number of transactions in one request.
const MaxList = 512

// Wait is the parameter wait of POST /v1/transactions. It selects when a transaction is answered.
type Wait string

const (
	// WaitFinal answers with a [Receipt] when the transaction is final. It is the default.
	WaitFinal Wait = "final"
	// WaitAccepted answers with [Accepted] when the transaction is on its way to the leader. A node that has no
	// leader for 5 s responds with [CodeNoLeader] and discards the transaction.
	WaitAccepted Wait = "accepted"
)

// Outcome is the result of one transaction of a list.
type Outcome struct {
	// Receipt is valid if Err is nil. After [WaitAccepted] it has only the hash.
	Receipt Receipt
	Err     error
}

// TxRequest is the body of POST /v1/transactions. The body may also be a JSON list of up to [MaxList] of them. The
// answer then has the status 200, and is a list in the same order: for each transaction what it would be answered
// alone, or the body of [Error.ListBody].
type TxRequest struct {
	// Payload is the signed JSON text, byte for byte.
	Payload string `json:"payload"`
	// Signature is the sender's signature, see package block. Servers also take the 65 bytes that external wallets
	// return.
	Signature block.Signature `json:"signature"`
	// Signatures are those of further keys of the account. With them, Signature may be missing or zero.
	Signatures []block.KeySignature `json:"signatures,omitempty"`
}

// Tx returns the transaction of a request.
func (r *TxRequest) Tx() *block.Tx {
	return &block.Tx{Payload: []byte(r.Payload), Signature: r.Signature, Signatures: r.Signatures}
}

// NewTxRequest returns the request that submits tx. The payload must be UTF-8.
func NewTxRequest(tx *block.Tx) TxRequest {
	return TxRequest{Payload: string(tx.Payload), Signature: tx.Signature, Signatures: tx.Signatures}
}

// Receipt is the position of a final transaction in the chain. It never changes and is the same on every node.
type Receipt struct {
	// Hash is the hash of the transaction.
	Hash block.Hash `json:"hash"`
	// Height is the height of the transaction's block. Index is the position in that block, from 0.
	Height block.Height `json:"height"`
	Index  uint32       `json:"index"`
	// BlockHash is the hash of that block.
	BlockHash block.Hash `json:"block_hash"`
	// Events has the events of the transaction: the changes of balances, and what the application emitted.
	Events TxEvents `json:"events,omitempty"`
}

// AppendJSON appends what encoding/json makes of the receipt without HTML escapes, in a tenth of the time.
func (r *Receipt) AppendJSON(buf []byte) []byte {
	buf = hex.AppendEncode(append(buf, `{"hash":"`...), r.Hash[:])
	buf = strconv.AppendUint(append(buf, `","height":`...), uint64(r.Height), 10)
	buf = strconv.AppendUint(append(buf, `,"index":`...), uint64(r.Index), 10)
	buf = append(hex.AppendEncode(append(buf, `,"block_hash":"`...), r.BlockHash[:]), '"')
	if r.Events != "" {
		buf = append(append(buf, `,"events":`...), r.Events...)
	}
	return append(buf, '}')
}

// Accepted is the body of a 202 answer to ?wait=accepted. It promises nothing durable.
type Accepted struct {
	Hash block.Hash `json:"hash"`
}

// DryRun is the answer to POST /v1/transactions?dry_run=1: what the transaction would do as the only one of the next
// block. Nothing was executed for good, and other transactions may come first.
type DryRun struct {
	// DryRun is always true. A receipt does not have the field.
	DryRun bool `json:"dry_run"`
	// Hash is the hash of the transaction, signed or not.
	Hash block.Hash `json:"hash"`
	// Height is the height of the next block.
	Height block.Height `json:"height"`
	// Events has the events that the receipt would have.
	Events TxEvents `json:"events"`
	// Balances has the balances that would change, ordered by account and asset.
	Balances []BalanceChange `json:"balances"`
}

// BalanceChange is one balance before and after a transaction. Amounts are decimal.
type BalanceChange struct {
	Account block.Key `json:"account"`
	Asset   string    `json:"asset"`
	Before  string    `json:"before"`
	After   string    `json:"after"`
}

// Account is the state of one account. An account that does not exist has nonce 0 and no balances.
type Account struct {
	// PublicKey is the account's id in hex: its first key.
	PublicKey string `json:"public_key"`
	// Nonce is the nonce of the account's next transaction.
	Nonce uint64 `json:"nonce"`
	// Balances maps assets to decimal amounts.
	Balances map[string]string `json:"balances"`
	// Keys are the keys that may sign for the account, and Threshold is how many of them must. Both are missing while
	// PublicKey is the only key.
	Keys      []block.Key `json:"keys,omitempty"`
	Threshold int         `json:"threshold,omitempty"`
	// Height is the final height of the state that was read.
	Height block.Height `json:"height"`
	// Proof proves the state entry of the account. It is set if it was requested.
	Proof *StateProof `json:"proof,omitempty"`
}

// HeaderHeight is the header of an answer of GET /v1/app/PATH with the height of the state that was read.
const HeaderHeight = "Baton-Height"

// ReadAt selects the state for a query. The zero value is a linearizable read.
type ReadAt struct {
	// Local selects the newest state of this node.
	Local bool
	// Height, if not nil, selects the state after this block. A node has only the newest states.
	Height *block.Height
}
