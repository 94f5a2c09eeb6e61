package ledger

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/ethsig"
)

// Config is one entry in the "bridges" section of a genesis file. It describes a contract on an external chain that
// backs assets on this chain.
type Config struct {
	// Name consists of 1 to 16 characters from a-z, 0-9 and "-", and starts with a letter.
	Name string `json:"name"`
	// ChainID is the Ethereum chain id of the external chain.
	ChainID uint64 `json:"chain_id"`
	// Contract is the address of the bridge contract, and Start is the external block in which it was deployed.
	Contract ethsig.Address `json:"contract"`
	Start    uint64         `json:"start"`
	// PayGas is the gas that the receiver of a payment may use.
	PayGas uint32 `json:"pay_gas"`
	// Delay is how long, in seconds, the contract delays key changes and payments that exceed a limit. It is also the
	// length of the period to which [Asset.Limit] applies.
	Delay uint32 `json:"delay,omitempty"`
	// FeeAccount holds each withdrawal's fee until it is forwarded to whoever paid the gas. It also receives deposits
	// that cannot be credited to their target account.
	FeeAccount chain.PublicKey `json:"fee_account"`
	Assets     []Asset         `json:"assets"`
	// Closed makes the contract refuse deposits.
	Closed bool `json:"closed,omitempty"`
}

// Asset describes a bridged asset, whose supply on this chain is backed by the bridge contract's balance.
type Asset struct {
	// Asset is the asset's name on this chain.
	Asset string `json:"asset"`
	// Token is the address of the token contract on the external chain, or zero for Ether.
	Token ethsig.Address `json:"token"`
	// MinWithdraw is the minimum withdrawal amount. Fee is deducted from each withdrawal and paid into the fee
	// account.
	MinWithdraw chain.Amount `json:"min_withdraw"`
	Fee         chain.Amount `json:"fee,omitzero"`
	// Limit is the total that the contract pays out without a delay in each period of [Config.Delay]. Zero means no
	// limit.
	Limit chain.Amount `json:"limit,omitzero"`
}

// Bridge is the configuration and state of a bridge at a given block.
type Bridge struct {
	Config
	Progress
	// Shortfalls contains, for each asset, the amount by which account balances plus open withdrawals exceed
	// [Funds.Held].
	Shortfalls []chain.Amount
}

// Stopped reports whether approvers and submitters must suspend payments, either because there is a shortfall or
// because the latest resolution has not been confirmed by a contract event yet (PROTOCOL B20, B23).
func (b *Bridge) Stopped() bool {
	return b.Unconfirmed != [32]byte{} || slices.ContainsFunc(b.Shortfalls, func(a chain.Amount) bool {
		return !a.IsZero()
	})
}

// The values of [Event.Kind].
const (
	// KindDeposit means that the contract received a deposit for an account on this chain.
	KindDeposit = "deposit"
	// KindDone means that the contract completed a withdrawal, paid or not.
	KindDone = "done"
	// KindConfigured means that the contract installed new keys or settings.
	KindConfigured = "configured"
)

// Event is an event emitted by a bridge contract. It marshals to the JSON form used in "attest" messages.
type Event struct {
	// ID is the event's sequence number. The contract numbers its events from 1, without gaps.
	ID uint64
	// At is the number of the external block that contains the event.
	At uint64
	// Kind decides which of the other fields are used.
	Kind string

	// Account, Token and Amount describe a deposit. The contract accepts any nonzero account.
	Account chain.PublicKey
	Token   ethsig.Address
	Amount  chain.Amount

	// Payout is the payout id of the completed withdrawal. Paid is false if the receiver refused the payment or a
	// group stopped it. Payer is the address that called the contract and paid the gas. Token, To, Amount and Gross
	// are the arguments of that call.
	Payout block.Hash
	Paid   bool
	Payer  ethsig.Address
	To     ethsig.Address
	Gross  chain.Amount

	// Version and Sets are the version and the [Sets.Hash] of the newly installed keys and settings.
	Version uint64
	Sets    [32]byte
}

// MarshalJSON encodes the event in the form used in "attest" messages.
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
			Payout block.Hash     `json:"payout"`
			Paid   bool           `json:"paid"`
			Payer  ethsig.Address `json:"payer"`
			Token  ethsig.Address `json:"token"`
			To     ethsig.Address `json:"to"`
			Amount chain.Amount   `json:"amount"`
			Gross  chain.Amount   `json:"gross"`
		}{h, e.Payout, e.Paid, e.Payer, e.Token, e.To, e.Amount, e.Gross})
	case KindConfigured:
		return json.Marshal(struct {
			head
			Version uint64     `json:"version"`
			Sets    block.Hash `json:"sets"`
		}{h, e.Version, e.Sets})
	}
	return nil, fmt.Errorf("event %d has the unknown kind %q", e.ID, e.Kind)
}

// ExtendHash returns the contract's running hash after e, given the running hash after the previous event.
func (e *Event) ExtendHash(history [32]byte) [32]byte {
	var words []byte
	switch e.Kind {
	case KindDeposit:
		words = abiWords(abiUint(1), e.Account, abiAddress(e.Token), e.Amount.Bytes32())
	case KindDone:
		words = abiWords(abiUint(2), e.Payout, abiUint(uint64(boolByte(e.Paid))), abiAddress(e.Payer),
			abiAddress(e.Token), abiAddress(e.To), e.Amount.Bytes32(), e.Gross.Bytes32())
	case KindConfigured:
		words = abiWords(abiUint(3), abiUint(e.Version), e.Sets)
	}
	return sha256.Sum256(append(abiWords(history, abiUint(e.ID)), words...))
}

// abiUint, abiAddress and abiWords encode values as 32-byte Solidity ABI words.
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

// Sets contains a bridge's keys, tokens and settings in the form that its contract stores. The keys are sorted. The
// tokens are in the order of [Config.Assets], with the zero address for Ether.
type Sets struct {
	Processor      ethsig.Address `json:"processor"`
	ListenerQuorum int            `json:"listener_quorum"`
	ApproverQuorum int            `json:"approver_quorum"`
	PayGas         uint32         `json:"pay_gas"`
	Delay          uint32         `json:"delay"`
	Closed         bool           `json:"closed,omitempty"`
	// Terms is a hash of the bridge's [Config]. It extends the contract's signature check and delay to settings that
	// only the chain uses, such as fees.
	Terms     block.Hash       `json:"terms"`
	Listeners []ethsig.Address `json:"listeners"`
	Approvers []ethsig.Address `json:"approvers"`
	Tokens    []ethsig.Address `json:"tokens"`
	// Limits contains the [Asset.Limit] of each token. Missing entries are treated as zero.
	Limits []chain.Amount `json:"limits"`
}

// EncodeABI returns the Solidity ABI encoding of s as a dynamic tuple, without the leading offset word.
func (s *Sets) EncodeABI() []byte {
	const head = 11 // number of words before the array contents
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

// Hash returns the Keccak-256 hash of Solidity's abi.encode(sets), as reported in the contract's Configured event.
func (s *Sets) Hash() [32]byte {
	offset := abiUint(32)
	return ethsig.Keccak256(offset[:], s.EncodeABI())
}

// Withdrawal is an open withdrawal: the chain has debited the account, but has not yet learned whether the contract
// has paid.
type Withdrawal struct {
	// ID is the withdrawal's sequence number, which a rollback may assign again. Payout is the id under which the
	// contract pays it, which depends only on the order (PROTOCOL B24).
	ID      uint64
	Payout  block.Hash
	Account chain.PublicKey
	// Asset and Token identify the asset that is paid to the address To. Amount is the payment after the fee has been
	// deducted.
	Asset  string
	Token  ethsig.Address
	To     ethsig.Address
	Amount chain.Amount
	// Fee goes to whoever pays the gas for the payment.
	Fee chain.Amount
	// Gross and MinReceived are the amount and the minimum in the order. Neither a fee nor a resolution changes them.
	Gross, MinReceived chain.Amount
	// Tx and Height are the transaction and the block that opened the withdrawal.
	Tx     block.Hash
	Height block.Height
	// Approvals are sorted by approver address. They may include approvers that have since been removed.
	Approvals []Approval
}

// matchesPayment reports whether e, an event with w's payout id, is the payment that w ordered. The amount may differ
// within the order's bounds, because a call that was signed in a lost block may have had another fee.
func (w *Withdrawal) matchesPayment(e *Event) bool {
	inBounds := e.Amount.Cmp(w.MinReceived) >= 0 && e.Amount.Cmp(w.Gross) <= 0
	return w.Token == e.Token && w.To == e.To && w.Gross == e.Gross && (inBounds || e.Amount == w.Amount)
}

// Approval is an approver's signature of a withdrawal.
type Approval struct {
	Approver  ethsig.Address
	Signature [ethsig.SignatureBytes]byte
}

// SignedPaymentCall contains the arguments of the contract call that pays a withdrawal.
type SignedPaymentCall struct {
	Withdrawal
	// Signatures is the processor's signature, followed by the signatures of exactly a quorum of approvers in
	// ascending address order.
	Signatures []byte
}

// SignedConfigureCall contains the arguments of the contract call that replaces the keys and settings.
type SignedConfigureCall struct {
	Sets Sets
	// Signatures contains the signatures of two or three groups over the contract's next version, in ascending address
	// order.
	Signatures []byte
}
