package api

import (
	"encoding/hex"
	"errors"
	"strings"

	"github.com/baton-ha/baton/blockstore/block"
)

// Bridges is the answer of GET /v1/bridges.
type Bridges struct {
	Height  block.Height `json:"height"`
	Bridges []Bridge     `json:"bridges"`
	Keys    *BridgeKeys  `json:"keys,omitempty"`
}

// BridgeKeys are the keys of the three groups, as `bridge change --keys` takes them.
type BridgeKeys struct {
	Processor string      `json:"processor"`
	Listeners BridgeGroup `json:"listeners"`
	Approvers BridgeGroup `json:"approvers"`
}

// BridgeGroup has the sorted keys of a group, of which Quorum have to agree.
type BridgeGroup struct {
	Quorum     int      `json:"quorum"`
	PublicKeys []string `json:"public_keys"`
}

// Bridge is the state of a bridge to an external chain.
type Bridge struct {
	Name     string `json:"name"`
	ChainID  uint64 `json:"chain_id"`
	Contract string `json:"contract"`
	// Version is the version of the contract's keys after the newest executed event. KeysVersion is the one with which
	// the chain has received its present keys and settings.
	Version     uint64 `json:"version"`
	KeysVersion uint64 `json:"keys_version"`
	// Events is the newest event of the contract that this chain has executed, and History the contract's hash of all
	// events up to it.
	Events  uint64     `json:"events"`
	History block.Hash `json:"history"`
	// At is the external block of that event, or the block in which the contract was deployed.
	At uint64 `json:"at"`
	// Start is the external block in which the contract was deployed.
	Start uint64 `json:"start,omitempty"`
	// Delay is how many seconds new keys and payments above a limit wait.
	Delay uint32 `json:"delay,omitempty"`
	// PayGas is the gas that the receiver of a payment may use.
	PayGas uint32 `json:"pay_gas"`
	// Closed is true if the contract refuses deposits.
	Closed bool `json:"closed,omitempty"`
	// Open is the number of open withdrawals.
	Open      int              `json:"open"`
	Assets    []BridgeAsset    `json:"assets"`
	Listeners []BridgeListener `json:"listeners"`
	Approvers []string         `json:"approvers"`
	// Stopped is true while an asset has a shortfall, or Unconfirmed is true. Then withdrawals wait.
	Stopped bool `json:"stopped,omitempty"`
	// Resolutions counts the decided votes of `bridge resolve`.
	Resolutions uint64 `json:"resolutions,omitempty"`
	// Unconfirmed is true until the contract has the keys that have decided the newest one.
	Unconfirmed bool `json:"unconfirmed,omitempty"`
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
	// Shortfall is how much more Supply and Open are than the contract holds according to the executed events.
	Shortfall string `json:"shortfall"`
	// Returned counts the withdrawals that have ended unpaid since the last paid one.
	Returned uint64 `json:"returned,omitempty"`
	// Limit is how much the contract pays at once in a period of the delay, "0" for no limit.
	Limit string `json:"limit,omitempty"`
}

// BridgeListener is a listener, and the newest event that it has attested.
type BridgeListener struct {
	PublicKey string `json:"public_key"`
	Attested  uint64 `json:"attested"`
	// Outvoted is the newest event that the chain has executed against this listener's vote.
	Outvoted uint64 `json:"outvoted,omitempty"`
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
	WithdrawalOpen     WithdrawalState = "open"     // approvals are missing
	WithdrawalApproved WithdrawalState = "approved" // anybody may send the order to the contract
	WithdrawalPaid     WithdrawalState = "paid"     // the receiver has the amount
	WithdrawalReturned WithdrawalState = "returned" // not paid: the account has the amount back
)

// Closed reports whether the state is the last one.
func (s WithdrawalState) Closed() bool { return s == WithdrawalPaid || s == WithdrawalReturned }

// Withdrawal is a withdrawal to the external chain. A closed one has only an id, a state and the
// external block.
type Withdrawal struct {
	ID        uint64          `json:"id"`
	State     WithdrawalState `json:"state"`
	Account   string          `json:"account,omitempty"`
	Asset     string          `json:"asset,omitempty"`
	Amount    string          `json:"amount,omitempty"`
	To        string          `json:"to,omitempty"`
	Tx        *block.Hash     `json:"tx,omitempty"`
	Approvals int             `json:"approvals"`
	Order     *Order          `json:"order,omitempty"` // of an approved one, if a processor has signed it
	// ExternalBlock is the block of the external chain in which the contract has ended the withdrawal.
	ExternalBlock uint64 `json:"external_block,omitempty"`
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
