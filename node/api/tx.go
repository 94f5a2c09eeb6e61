package api

import (
	"encoding/hex"
	"strconv"

	"github.com/baton-ha/baton/blockstore/block"
)

// MaxBatchSize is the maximum number of transactions in a batch request.
const MaxBatchSize = 512

// Wait is the wait parameter of POST /v1/transactions. It determines how long the server waits before it responds.
type Wait string

const (
	// WaitFinal responds with a [Receipt] once the transaction is final. It is the default.
	WaitFinal Wait = "final"
	// WaitAccepted responds with [Accepted] as soon as the transaction is being forwarded to the leader. If the node
	// has no leader for 5 s, it responds with [CodeNoLeader] and discards the transaction.
	WaitAccepted Wait = "accepted"
)

// Outcome is the result of one transaction in a batch.
type Outcome struct {
	// Receipt is valid only if Err is nil. With [WaitAccepted], only its Hash field is set.
	Receipt Receipt
	Err     error
}

// TxRequest is the body of POST /v1/transactions. To submit a batch, send a JSON array of up to [MaxBatchSize]
// requests. The response to a batch has status 200 and is an array in the same order. Each element is either the
// response that the transaction would get on its own, or an error that includes its own status (see [Error.BatchBody]).
type TxRequest struct {
	// Payload is the transaction's JSON as a string, exactly as it was signed.
	Payload string `json:"payload"`
	// Signature is the sender's signature over the payload; see package block. The 65-byte signatures produced by
	// Ethereum wallets are also accepted.
	Signature block.Signature `json:"signature"`
	// Signatures holds signatures by additional keys of the account. If it is set, Signature may be omitted or zero.
	Signatures []block.KeySignature `json:"signatures,omitempty"`
}

// Tx converts the request to a [block.Tx].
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
	// BlockHash is the hash of the block that contains the transaction.
	BlockHash block.Hash `json:"block_hash"`
	// Events lists the transaction's events, including both balance changes and events emitted by the application.
	Events TxEvents `json:"events,omitempty"`
}

// AppendJSON appends the JSON encoding of r to buf. The output is the same as from encoding/json with HTML escaping
// disabled, but is produced about ten times faster.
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

// Accepted is the body of the 202 response to a request with ?wait=accepted. It does not guarantee that the
// transaction has been stored or will be executed.
type Accepted struct {
	Hash block.Hash `json:"hash"`
}

// DryRun is the response to POST /v1/transactions?dry_run=1. It shows what the transaction would do if it were the
// only transaction in the next block. Nothing is committed, and the real result may differ because other transactions
// can execute first.
type DryRun struct {
	// DryRun is always true. It distinguishes this response from a receipt, which lacks the field.
	DryRun bool `json:"dry_run"`
	// Hash is the hash of the transaction, whether or not it was signed.
	Hash block.Hash `json:"hash"`
	// Height is the height of the next block.
	Height block.Height `json:"height"`
	// Events lists the events that the receipt would contain.
	Events TxEvents `json:"events"`
	// Balances lists the balances that would change, sorted by account and asset.
	Balances []BalanceChange `json:"balances"`
}

// BalanceChange shows one balance before and after a transaction. Amounts are decimal strings.
type BalanceChange struct {
	Account block.Key `json:"account"`
	Asset   string    `json:"asset"`
	Before  string    `json:"before"`
	After   string    `json:"after"`
}

// Account is the state of one account. An account that does not exist has nonce 0 and no balances.
type Account struct {
	// PublicKey is the account's id, which is its original public key in hex.
	PublicKey string `json:"public_key"`
	// Nonce is the nonce of the account's next transaction.
	Nonce uint64 `json:"nonce"`
	// Balances maps assets to decimal amounts.
	Balances map[string]string `json:"balances"`
	// Keys lists the keys that may sign for the account, and Threshold is how many of them must sign. Both are omitted
	// while PublicKey is the account's only key.
	Keys      []block.Key `json:"keys,omitempty"`
	Threshold int         `json:"threshold,omitempty"`
	// Height is the height of the final block whose state was read.
	Height block.Height `json:"height"`
	// Proof is a Merkle proof of the account's entry in the state. It is set only if it was requested.
	Proof *StateProof `json:"proof,omitempty"`
}

// HeaderHeight is the response header in which GET /v1/app/PATH reports the height of the state that it read.
const HeaderHeight = "Baton-Height"

// ReadAt selects the state for a query. The zero value is a linearizable read.
type ReadAt struct {
	// Local reads the latest state on this node, which may be stale.
	Local bool
	// Height, if not nil, selects the state after the block at this height. It must be held or very recent.
	Height *block.Height
}
