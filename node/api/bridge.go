package api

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
	// Keys are the present ones, and NewKeys those that wait for the delay.
	Keys    *BridgeKeys  `json:"keys,omitempty"`
	NewKeys *PendingKeys `json:"new_keys,omitempty"`
}

// BridgeKeys are the keys of the three groups, as the file of `bridge rotate` has them.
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

// PendingKeys are keys that two groups have agreed on. They can be taken back until DueMs, in Unix milliseconds.
type PendingKeys struct {
	DueMs int64      `json:"due_ms"`
	Keys  BridgeKeys `json:"keys"`
	// Changes describes what else changes with the keys, one sentence each: contracts, assets, limits, the delay.
	Changes []string `json:"changes,omitempty"`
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
	// Start is the external block in which the contract was deployed.
	Start uint64 `json:"start,omitempty"`
	// Delay is how many seconds new keys and payments above a limit wait.
	Delay uint32 `json:"delay,omitempty"`
	// PausedUntilMs is the end of the chain's newest pause in Unix milliseconds. It may have passed.
	PausedUntilMs int64 `json:"paused_until_ms,omitempty"`
	// Closed is true if the contract refuses deposits.
	Closed bool `json:"closed,omitempty"`
	// Open is the number of open withdrawals.
	Open      int              `json:"open"`
	Assets    []BridgeAsset    `json:"assets"`
	Listeners []BridgeListener `json:"listeners"`
	Approvers []string         `json:"approvers"`
	// Disputes has the addresses of the listeners and approvers that see another history in the contract. Stopped is
	// true while they are a quorum, an asset has a loss, Unordered has an event, or Unconfirmed is true: then the
	// assets of the bridge do not move.
	Disputes []string `json:"disputes,omitempty"`
	Stopped  bool     `json:"stopped,omitempty"`
	// Unordered has the events of payments that the chain did not order, until a resolution: the newest 256.
	Unordered []uint64 `json:"unordered,omitempty"`
	// Resolutions counts the decided votes of `bridge resolve`. Deposits to LossAccount cover a loss.
	Resolutions uint64 `json:"resolutions,omitempty"`
	LossAccount string `json:"loss_account,omitempty"`
	// Unconfirmed is true until the contract has the keys that have decided the newest one.
	Unconfirmed bool `json:"unconfirmed,omitempty"`
}

// BridgeCount is the answer of GET /v1/bridges/{name}/count. All of it is of the state after one block.
type BridgeCount struct {
	Height    block.Height `json:"height"`
	BlockHash block.Hash   `json:"block_hash"`
	// EventsHeight is the newest block with events of this chain.
	EventsHeight block.Height `json:"events_height"`
	Bridge       Bridge       `json:"bridge"`
	// Accounts has the sum of all balances for each asset of the bridge, decimal. It must be the supply.
	Accounts map[string]string `json:"accounts"`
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
	// Loss is the part of undone credits and unordered payments that nothing has covered yet.
	Loss string `json:"loss,omitempty"`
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
// external fields.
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
	// ExternalBlock is the block of the external chain in which the contract has ended the withdrawal. ExternalTx is
	// the transaction; only listeners, approvers and submitters add it, if their provider answers.
	ExternalBlock uint64 `json:"external_block,omitempty"`
	ExternalTx    string `json:"external_tx,omitempty"`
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
