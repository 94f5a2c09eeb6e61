package api

import (
	"github.com/baton-ha/baton/blockstore/block"
)

// DepositState is the progress of a deposit.
type DepositState string

// The states of a deposit. Until it is final, a reorganisation of the external chain can make it pending again.
const (
	DepositPending  DepositState = "pending"  // no external block has the transaction
	DepositFailed   DepositState = "failed"   // the transaction has deposited nothing into this contract
	DepositMined    DepositState = "mined"    // its block is not final yet
	DepositFinal    DepositState = "final"    // the listeners have not attested it yet
	DepositCredited DepositState = "credited" // the chain has executed it
	DepositDisputed DepositState = "disputed" // the chain has executed other events than the contract has
)

// Deposit is the answer of GET /v1/bridges/{name}/deposits/{tx}.
type Deposit struct {
	// Tx is the transaction on the external chain, and Block the number of its block there.
	Tx    string       `json:"tx"`
	State DepositState `json:"state"`
	Block uint64       `json:"block,omitempty"`
	// BlocksLeft is how many more external blocks must become final, in the state mined.
	BlocksLeft uint64 `json:"blocks_left,omitempty"`
	// Amounts has one entry, unless another contract has made several deposits in the transaction.
	Amounts []DepositAmount `json:"amounts"`
}

// DepositAmount is an amount that the contract has received for an account.
type DepositAmount struct {
	// Event is the id of the contract's event.
	Event   uint64 `json:"event"`
	Account string `json:"account"`
	Asset   string `json:"asset"`
	Amount  string `json:"amount"`
}

// Statement is the answer of GET /v1/approver/statement: an approver has computed the state of this block itself.
type Statement struct {
	Height block.Height `json:"height"`
	Hash   block.Hash   `json:"hash"`
	// Signature is that of the approver's key, 64 bytes (EIP-2098).
	Signature block.Signature `json:"signature"`
}
