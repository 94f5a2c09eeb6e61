package wire

import (
	"encoding/hex"
	"errors"
	"strings"

	"github.com/baton-ha/baton/blockstore/block"
)

// Bridges is the answer of GET /v1/bridges.
type Bridges struct {
	Height block.Height `json:"height"`
	// Version counts the rotations of the keys. A contract that has not executed the newest one has a lower version.
	Version uint64   `json:"version"`
	Bridges []Bridge `json:"bridges"`
}

// Bridge is the state of a bridge to an external chain.
type Bridge struct {
	Name     string `json:"name"`
	ChainID  uint64 `json:"chain_id"`
	Contract string `json:"contract"`
	// Version is the version of the contract's keys.
	Version uint64 `json:"version"`
	// Events is the newest event of the contract that this chain has executed, and History the contract's hash of all
	// events up to it.
	Events  uint64     `json:"events"`
	History block.Hash `json:"history"`
	// At is the external block of that event, or the block in which the contract was deployed.
	At uint64 `json:"at"`
	// Open is the number of open withdrawals.
	Open      int              `json:"open"`
	Assets    []BridgeAsset    `json:"assets"`
	Listeners []BridgeListener `json:"listeners"`
	Approvers []string         `json:"approvers"`
}

// BridgeAsset is an asset of a bridge. Amounts are decimal.
type BridgeAsset struct {
	Asset string `json:"asset"`
	Token string `json:"token"`
	// Supply is what all accounts of this chain hold, and Open what open withdrawals are about to pay.
	Supply      string `json:"supply"`
	Open        string `json:"open"`
	MinWithdraw string `json:"min_withdraw"`
	Fee         string `json:"fee"`
}

// BridgeListener is a listener, and the newest event that it has attested.
type BridgeListener struct {
	PublicKey string `json:"public_key"`
	Attested  uint64 `json:"attested"`
}

// WithdrawalQuery selects open withdrawals: those with ids above After, at most Limit, and only those of one
// transaction if Tx is not nil.
type WithdrawalQuery struct {
	After uint64
	Limit int
	Tx    *block.Hash
}

// Withdrawals is the answer of GET /v1/bridges/{name}/withdrawals. It has only open ones.
type Withdrawals struct {
	Height      block.Height `json:"height"`
	Withdrawals []Withdrawal `json:"withdrawals"`
}

// WithdrawalState is the progress of a withdrawal.
type WithdrawalState string

// The states of a withdrawal.
const (
	WithdrawalApproving WithdrawalState = "approving" // approvals are missing
	WithdrawalReady     WithdrawalState = "ready"     // anybody may send the order to the contract
	WithdrawalClosed    WithdrawalState = "closed"    // paid, or returned to the account
)

// Withdrawal is a withdrawal to the external chain. A closed one has only an id and a state.
type Withdrawal struct {
	ID        uint64          `json:"id"`
	State     WithdrawalState `json:"state"`
	Account   string          `json:"account,omitempty"`
	Asset     string          `json:"asset,omitempty"`
	Amount    string          `json:"amount,omitempty"`
	To        string          `json:"to,omitempty"`
	Tx        *block.Hash     `json:"tx,omitempty"`
	Approvals int             `json:"approvals"`
	Order     *Order          `json:"order,omitempty"` // of a ready one
}

// Order is a call of the bridge's contract. It has all signatures that the contract requires.
type Order struct {
	To   string  `json:"to"`
	Data HexData `json:"data"`
}

// HexData is 0x and hex digits in JSON.
type HexData []byte

// MarshalText returns 0x and the hex digits.
func (d HexData) MarshalText() ([]byte, error) { return hex.AppendEncode([]byte("0x"), d), nil }

// UnmarshalText reads the output of MarshalText.
func (d *HexData) UnmarshalText(text []byte) error {
	digits, ok := strings.CutPrefix(string(text), "0x")
	if !ok {
		return errors.New("hex data has to begin with 0x")
	}
	var err error
	*d, err = hex.DecodeString(digits)
	return err
}
