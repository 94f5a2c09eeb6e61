package api

import (
	"encoding/hex"
	"errors"
	"strings"

	"github.com/baton-ha/baton/blockstore/block"
)

// Bridges is the response to GET /v1/bridges.
type Bridges struct {
	Height  block.Height `json:"height"`
	Bridges []Bridge     `json:"bridges"`
	Keys    *BridgeKeys  `json:"keys,omitempty"`
}

// BridgeKeys contains the public keys of the processors, listeners and approvers, in the format that `bridge change
// --keys` accepts.
type BridgeKeys struct {
	Processor string      `json:"processor"`
	Listeners BridgeGroup `json:"listeners"`
	Approvers BridgeGroup `json:"approvers"`
}

// BridgeGroup lists the public keys of the listeners or the approvers, in sorted order. Quorum is how many of them
// must agree.
type BridgeGroup struct {
	Quorum     int      `json:"quorum"`
	PublicKeys []string `json:"public_keys"`
}

// Bridge is the state of a bridge to an external chain.
type Bridge struct {
	Name     string `json:"name"`
	ChainID  uint64 `json:"chain_id"`
	Contract string `json:"contract"`
	// Version is the version of the contract's key set as of the latest contract event that this chain has executed.
	// KeysVersion is the version of the keys and settings that are currently installed on this chain.
	Version     uint64 `json:"version"`
	KeysVersion uint64 `json:"keys_version"`
	// Events is the number of the latest contract event that this chain has executed. History is the contract's
	// running hash of all events up to and including that event.
	Events  uint64     `json:"events"`
	History block.Hash `json:"history"`
	// At is the external block that contains the latest executed event or, before the first event, the block in which
	// the contract was deployed.
	At uint64 `json:"at"`
	// Start is the external block in which the contract was deployed.
	Start uint64 `json:"start,omitempty"`
	// Delay is how long, in seconds, the contract delays key changes and payments that exceed an asset's limit.
	Delay uint32 `json:"delay,omitempty"`
	// PayGas is the amount of gas that the recipient of a payment may use.
	PayGas uint32 `json:"pay_gas"`
	// Closed is true if the contract refuses deposits.
	Closed bool `json:"closed,omitempty"`
	// Open is the number of open withdrawals.
	Open      int              `json:"open"`
	Assets    []BridgeAsset    `json:"assets"`
	Listeners []BridgeListener `json:"listeners"`
	Approvers []string         `json:"approvers"`
	// Stopped is true while any asset has a shortfall or Unconfirmed is true. Withdrawals are on hold while the bridge
	// is stopped.
	Stopped bool `json:"stopped,omitempty"`
	// Resolutions is the number of `bridge resolve` votes that have been decided.
	Resolutions uint64 `json:"resolutions,omitempty"`
	// Unconfirmed is true after a resolution, until the keys that decided it are installed in the contract.
	Unconfirmed bool `json:"unconfirmed,omitempty"`
	// Unmatched lists the payout ids of up to 256 payments that neither a withdrawal nor a resolution accounts for.
	Unmatched []block.Hash `json:"unmatched,omitempty"`
	// Waiting lists the votes that the oldest unapproved withdrawal and the next contract event are waiting for. The
	// chain learns of a deposit only when a listener votes for it.
	Waiting []BridgeVote `json:"waiting,omitempty"`
	// Approved is the number of open withdrawals that a quorum of approvers has signed.
	Approved int `json:"approved,omitempty"`
}

// BridgeVote is a group's vote that has not reached its quorum.
type BridgeVote struct {
	// Group is "approvers", "listeners", or "processors" if the event is a key change that the chain has not installed.
	Group string `json:"group"`
	// ID is the number of the withdrawal for the approvers, and of the contract event for the other groups.
	ID uint64 `json:"id"`
	// Votes is the largest number of members that agree with each other.
	Votes  int `json:"votes"`
	Quorum int `json:"quorum"`
	// Missing lists the public keys of the members that have not voted.
	Missing []string `json:"missing,omitempty"`
}

// BridgeAsset describes an asset that a bridge carries. Amounts are decimal strings.
type BridgeAsset struct {
	Asset string `json:"asset"`
	Token string `json:"token"`
	// Supply is the total held by all accounts on this chain. Open is the total that open withdrawals have yet to pay
	// out.
	Supply      string `json:"supply"`
	Open        string `json:"open"`
	MinWithdraw string `json:"min_withdraw"`
	Fee         string `json:"fee"`
	// Shortfall is the amount by which Supply plus Open exceeds the contract's balance, according to the contract
	// events executed so far.
	Shortfall string `json:"shortfall"`
	// Returned is the number of withdrawals that were refunded instead of paid since the last successful payment.
	Returned uint64 `json:"returned,omitempty"`
	// Limit is the amount that the contract pays out immediately within each delay period, or "0" for no limit.
	Limit string `json:"limit,omitempty"`
}

// BridgeListener describes a listener and its votes.
type BridgeListener struct {
	PublicKey string `json:"public_key"`
	// Attested is the latest pending contract event that this listener has voted for, or 0 if there is none. The chain
	// discards the votes for an event when it executes the event.
	Attested uint64 `json:"attested"`
	// Outvoted is the latest contract event on which the other listeners outvoted this listener.
	Outvoted uint64 `json:"outvoted,omitempty"`
}

// WithdrawalQuery selects up to Limit open withdrawals with ids greater than After. If Tx is not nil, only withdrawals
// created by that transaction are selected.
type WithdrawalQuery struct {
	After uint64
	Limit int
	Tx    *block.Hash
}

// Withdrawals is the response to GET /v1/bridges/{name}/withdrawals. It lists only open withdrawals.
type Withdrawals struct {
	Height      block.Height `json:"height"`
	Withdrawals []Withdrawal `json:"withdrawals"`
}

// WithdrawalState is the progress of a withdrawal.
type WithdrawalState string

// The states of a withdrawal.
const (
	WithdrawalOpen     WithdrawalState = "open"     // waiting for approvals
	WithdrawalApproved WithdrawalState = "approved" // anyone may submit the order to the contract
	WithdrawalPaid     WithdrawalState = "paid"     // the recipient has been paid
	WithdrawalReturned WithdrawalState = "returned" // not paid; the account has been refunded
	// WithdrawalConflict means that the contract made a different payment under the payout id. The account has been
	// refunded.
	WithdrawalConflict WithdrawalState = "conflict"
	// WithdrawalUnmatched means that the contract has paid, but the chain has no withdrawal with the payout id.
	WithdrawalUnmatched WithdrawalState = "unmatched"
)

// Withdrawal is a withdrawal to the external chain. Once it is closed, only its id, payout id, state, external block
// and, if the contract has paid, that payment's asset, amount and receiver are set.
type Withdrawal struct {
	// ID is the withdrawal's sequence number, which a rollback may assign again. It is 0 if only the contract knows the
	// payout id.
	ID uint64 `json:"id"`
	// Payout is the id under which the contract pays the withdrawal. A rollback does not change it.
	Payout    block.Hash      `json:"payout"`
	State     WithdrawalState `json:"state"`
	Account   string          `json:"account,omitempty"`
	Asset     string          `json:"asset,omitempty"`
	Amount    string          `json:"amount,omitempty"`
	To        string          `json:"to,omitempty"`
	Tx        *block.Hash     `json:"tx,omitempty"`
	Approvals int             `json:"approvals"`
	Order     *Order          `json:"order,omitempty"` // set once approved and signed by a processor
	// ExternalBlock is the block on the external chain in which the contract closed the withdrawal.
	ExternalBlock uint64 `json:"external_block,omitempty"`
}

// Order is a ready-to-send call to the bridge contract, including all the signatures that the contract requires.
type Order struct {
	To   string  `json:"to"`
	Data HexData `json:"data"`
}

// HexData is a byte string that is encoded in JSON as hex with a 0x prefix.
type HexData []byte

// MarshalText encodes d as hex with a 0x prefix.
func (d HexData) MarshalText() ([]byte, error) { return hex.AppendEncode([]byte("0x"), d), nil }

// UnmarshalText reads the output of MarshalText.
func (d *HexData) UnmarshalText(text []byte) error {
	digits, ok := strings.CutPrefix(string(text), "0x")
	if !ok {
		return errors.New("hex data must start with 0x")
	}
	var err error
	*d, err = hex.DecodeString(digits)
	return err
}
