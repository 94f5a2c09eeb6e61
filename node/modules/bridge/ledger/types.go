package ledger

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/node/chain"
)

// Config is an element of the section "bridges" of a genesis file: a contract on an external chain that holds
// assets of this chain.
type Config struct {
	// Name has 1 to 16 of the characters a-z 0-9 - and begins with a letter.
	Name string `json:"name"`
	// ChainID is the number of the external chain.
	ChainID uint64 `json:"chain_id"`
	// Contract is the address of the bridge's contract there, and Start the block of its deployment.
	Contract ethsig.Address `json:"contract"`
	Start    uint64         `json:"start"`
	// PayGas is the gas that the receiver of a payment may use.
	PayGas uint32 `json:"pay_gas"`
	// Delay is how many seconds new keys and payments above a limit wait, and the period of the limits.
	Delay uint32 `json:"delay,omitempty"`
	// FeeAccount holds the fee of a withdrawal until the payer of the gas gets it. It also receives what the account of
	// a deposit cannot receive.
	FeeAccount chain.PublicKey `json:"fee_account"`
	Assets     []Asset         `json:"assets"`
	// Closed makes the contract refuse deposits.
	Closed bool `json:"closed,omitempty"`
}

// Asset is an asset that exists on this chain as far as the contract of a bridge holds it.
type Asset struct {
	// Asset is the name on this chain.
	Asset string `json:"asset"`
	// Token is the contract of the token on the external chain, zero for ether.
	Token ethsig.Address `json:"token"`
	// MinWithdraw is the smallest amount of a withdrawal, and Fee the part of each that goes to the fee account.
	MinWithdraw chain.Amount `json:"min_withdraw"`
	Fee         chain.Amount `json:"fee,omitzero"`
	// Limit is how much the contract pays at once in a period of [Config.Delay]. Zero means no limit.
	Limit chain.Amount `json:"limit,omitzero"`
}

// Bridge is a bridge after a block.
type Bridge struct {
	Config
	Progress
	// Shortfalls has for each asset how much more the accounts and the open withdrawals have than [Funds.Held].
	Shortfalls []chain.Amount
}

// Stopped reports whether approvers and submitters wait for a resolution, or for the event that confirms one (PROTOCOL
// B20, B23).
func (b *Bridge) Stopped() bool {
	return b.Unconfirmed != [32]byte{} || slices.ContainsFunc(b.Shortfalls, func(a chain.Amount) bool {
		return !a.IsZero()
	})
}

// The kinds of a [Event].
const (
	// KindDeposit: the contract has received an amount for an account of this chain.
	KindDeposit = "deposit"
	// KindDone: the contract has executed a withdrawal.
	KindDone = "done"
	// KindConfigured: the contract has new sets.
	KindConfigured = "configured"
)

// Event is an event of a bridge's contract. Its JSON is the form that the message "attest" uses.
type Event struct {
	// ID numbers the events of the contract without gaps. The first one is 1.
	ID uint64
	// At is the number of the external block.
	At uint64
	// Kind decides which of the other fields are used.
	Kind string

	// Account, Token and Amount are those of a deposit. The contract accepts every account except for zero.
	Account chain.PublicKey
	Token   ethsig.Address
	Amount  chain.Amount

	// Withdrawal is the id of a withdrawal. Paid is false if its receiver has refused the payment, or a group has
	// stopped it. Payer has called the contract. Token, To and Amount are those of the signed call.
	Withdrawal uint64
	Paid       bool
	Payer      ethsig.Address
	To         ethsig.Address

	// Version and Sets are the version and the hash of new sets, see [Sets.Hash].
	Version uint64
	Sets    [32]byte
}

// MarshalJSON returns the event as the message "attest" has it.
func (e Event) MarshalJSON() ([]byte, error) {
	type head struct {
		ID   uint64 `json:"id"`
		At   uint64 `json:"at"`
		Kind string `json:"kind"`
	}
	h := head{e.ID, e.At, e.Kind}
	switch e.Kind {
	case KindDeposit:
		return json.Marshal(struct {
			head
			Account chain.PublicKey `json:"account"`
			Token   ethsig.Address  `json:"token"`
			Amount  chain.Amount    `json:"amount"`
		}{h, e.Account, e.Token, e.Amount})
	case KindDone:
		return json.Marshal(struct {
			head
			Withdrawal uint64         `json:"withdrawal"`
			Paid       bool           `json:"paid"`
			Payer      ethsig.Address `json:"payer"`
			Token      ethsig.Address `json:"token"`
			To         ethsig.Address `json:"to"`
			Amount     chain.Amount   `json:"amount"`
		}{h, e.Withdrawal, e.Paid, e.Payer, e.Token, e.To, e.Amount})
	case KindConfigured:
		return json.Marshal(struct {
			head
			Version uint64     `json:"version"`
			Sets    block.Hash `json:"sets"`
		}{h, e.Version, e.Sets})
	}
	return nil, fmt.Errorf("event %d has the unknown kind %q", e.ID, e.Kind)
}

// Extend returns the contract's hash of all events up to this one, from the hash up to the event before.
func (e *Event) Extend(history [32]byte) [32]byte {
	var words []byte
	switch e.Kind {
	case KindDeposit:
		words = abiWords(abiUint(1), e.Account, abiAddress(e.Token), e.Amount.Bytes32())
	case KindDone:
		words = abiWords(abiUint(2), abiUint(e.Withdrawal), abiUint(uint64(boolByte(e.Paid))), abiAddress(e.Payer),
			abiAddress(e.Token), abiAddress(e.To), e.Amount.Bytes32())
	case KindConfigured:
		words = abiWords(abiUint(3), abiUint(e.Version), e.Sets)
	}
	return sha256.Sum256(append(abiWords(history, abiUint(e.ID)), words...))
}

// abiUint, abiAddress and abiWords encode values for the contract: each as a word of 32 bytes.
func abiUint(n uint64) (w [32]byte) {
	binary.BigEndian.PutUint64(w[24:], n)
	return w
}

func abiAddress(a ethsig.Address) (w [32]byte) {
	copy(w[32-len(a):], a[:])
	return w
}

func abiWords(words ...[32]byte) []byte {
	all := make([]byte, 0, 32*len(words))
	for i := range words {
		all = append(all, words[i][:]...)
	}
	return all
}

// Sets holds the keys and the tokens of a bridge as its contract has them. The keys are sorted. The tokens are
// those of all assets in the order of the genesis file, with the zero address for ether.
type Sets struct {
	Processor      ethsig.Address `json:"processor"`
	ListenerQuorum int            `json:"listener_quorum"`
	ApproverQuorum int            `json:"approver_quorum"`
	PayGas         uint32         `json:"pay_gas"`
	Delay          uint32         `json:"delay"`
	Closed         bool           `json:"closed,omitempty"`
	// Terms is a hash of the [Config]. So the signatures and the delay also cover the settings of the chain.
	Terms     block.Hash       `json:"terms"`
	Listeners []ethsig.Address `json:"listeners"`
	Approvers []ethsig.Address `json:"approvers"`
	Tokens    []ethsig.Address `json:"tokens"`
	// Limits has the [Asset.Limit] of each token. Missing ones are zero.
	Limits []chain.Amount `json:"limits"`
}

// ABI returns the sets as the contract's functions take them: the bytes of a dynamic tuple, without the offset that
// leads to it.
func (s *Sets) ABI() []byte {
	const head = 11 // words before the lists
	at := uint64(32 * head)
	words := [][32]byte{
		abiAddress(s.Processor), abiUint(uint64(s.ListenerQuorum)), abiUint(uint64(s.ApproverQuorum)),
		abiUint(uint64(s.PayGas)), abiUint(uint64(s.Delay)), abiUint(uint64(boolByte(s.Closed))), s.Terms,
	}
	lists := [][]ethsig.Address{s.Listeners, s.Approvers, s.Tokens}
	for _, list := range lists {
		words = append(words, abiUint(at))
		at += uint64(32 * (1 + len(list)))
	}
	words = append(words, abiUint(at))
	for _, list := range lists {
		words = append(words, abiUint(uint64(len(list))))
		for _, a := range list {
			words = append(words, abiAddress(a))
		}
	}
	limits := make([]chain.Amount, len(s.Tokens))
	copy(limits, s.Limits)
	words = append(words, abiUint(uint64(len(limits))))
	for _, limit := range limits {
		words = append(words, limit.Bytes32())
	}
	return abiWords(words...)
}

// Hash returns the hash of the sets that the contract's event Configured has, the one of Solidity's abi.encode(sets).
func (s *Sets) Hash() [32]byte {
	offset := abiUint(32)
	return ethsig.Keccak256(offset[:], s.ABI())
}

// Withdrawal is an open withdrawal: the chain has taken the amount from the account, and does not know yet that the
// contract has paid.
type Withdrawal struct {
	ID      uint64
	Account chain.PublicKey
	// Asset and Token name what the receiver To gets, and Amount how much, without the fee.
	Asset  string
	Token  ethsig.Address
	To     ethsig.Address
	Amount chain.Amount
	// Fee is for the payer of the gas.
	Fee chain.Amount
	// Tx and Height are the transaction and the block that opened the withdrawal.
	Tx     block.Hash
	Height block.Height
	// Approvals are sorted by approver. Some may be of approvers that have left their set.
	Approvals []Approval
}

// Orders reports whether an event with the withdrawal's number has its token, receiver and amount. w may be nil.
func (w *Withdrawal) Orders(e *Event) bool {
	return w != nil && w.Token == e.Token && w.To == e.To && w.Amount == e.Amount
}

// Approval is an approver's signature of a withdrawal.
type Approval struct {
	Approver  ethsig.Address
	Signature [ethsig.SignatureBytes]byte
}

// SignedPaymentCall is what the contract needs to pay a withdrawal.
type SignedPaymentCall struct {
	Withdrawal
	// Signatures are the processor's, then those of exactly as many approvers as the quorum, by ascending address.
	Signatures []byte
}

// SignedConfigureCall is what the contract needs to replace its sets.
type SignedConfigureCall struct {
	Sets Sets
	// Signatures are those of two or three groups for the contract's next version, by ascending address.
	Signatures []byte
}
