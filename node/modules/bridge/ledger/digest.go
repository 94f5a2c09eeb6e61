package ledger

import (
	"crypto/sha256"
	"slices"

	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/node/chain"
)

// Domain is the part of a signed call that names its contract (EIP-712). It has both chains, so a signature is valid
// for nothing else (PROTOCOL B5).
type Domain struct {
	ChainID   uint64
	Contract  ethsig.Address
	ChainHash [32]byte // SHA-256 of the id of this chain
}

// Domain returns the domain of the bridge's contract, for the chain with this id.
func (b *Config) Domain(chainID string) *Domain {
	return &Domain{b.ChainID, b.Contract, sha256.Sum256([]byte(chainID))}
}

func (d *Domain) digest(structType string, words ...[32]byte) [32]byte {
	keccak := func(text string) [32]byte { return ethsig.Keccak256([]byte(text)) }
	domain := ethsig.Keccak256(abiWords(
		keccak("EIP712Domain(string name,string version,uint256 chainId,address verifyingContract,bytes32 salt)"),
		keccak("baton"), keccak("1"), abiUint(d.ChainID), abiAddress(d.Contract), d.ChainHash,
	))
	content := ethsig.Keccak256(abiWords(slices.Concat([][32]byte{keccak(structType)}, words)...))
	return ethsig.Keccak256([]byte{0x19, 0x01}, domain[:], content[:])
}

// Withdraw returns what the processor and the approvers sign for a payment.
func (d *Domain) Withdraw(id uint64, token, to ethsig.Address, amount chain.Amount) [32]byte {
	return d.digest("Withdraw(uint64 id,address token,address to,uint256 amount)",
		abiUint(id), abiAddress(token), abiAddress(to), amount.Bytes32())
}

// Configure returns what two of the three groups sign for new sets with this [Sets.Hash].
func (d *Domain) Configure(version uint64, sets [32]byte) [32]byte {
	return d.digest("Configure(uint64 version,bytes32 sets)", abiUint(version), sets)
}

// EmergencyAction is a decision of one group that only the contract executes. The contract has the same numbers.
type EmergencyAction uint8

// The actions (PROTOCOL B15, B16).
const (
	// EmergencyPause makes the contract refuse deposits and payments for the delay and a day.
	EmergencyPause EmergencyAction = iota + 1
	// EmergencyStop ends all payments that wait for the delay unpaid, so that they return to their accounts.
	EmergencyStop
)

// Guard returns what groups sign for an action in a round.
func (d *Domain) Guard(action EmergencyAction, round uint64) [32]byte {
	return d.digest("Guard(uint8 action,uint64 round)", abiUint(uint64(action)), abiUint(round))
}

func (b *Config) withdrawalDigest(chainID string, w *Withdrawal) [32]byte {
	return b.Domain(chainID).Withdraw(w.ID, w.Token, w.To, w.Amount)
}

// WithdrawalDigest returns the EIP-712 digest that approvers and the processor sign.
func (s *State) WithdrawalDigest(b *Bridge, w *Withdrawal) [32]byte {
	return b.withdrawalDigest(s.params.chainID, w)
}

// PaymentSigner is the processor's key for the bridges, such as an [ethsig.PrivateKey].
type PaymentSigner interface {
	Address() ethsig.Address
	Sign(digest [32]byte) [ethsig.SignatureBytes]byte
}

// PaymentCall returns the signed call to pay a withdrawal. It returns false if fewer approvers than the quorum have
// approved it, or if processor is not the current key. The signed call is a pure function of the arguments, so all
// processors return the same bytes.
func (s *State) PaymentCall(b *Bridge, w *Withdrawal, processor PaymentSigner) (*SignedPaymentCall, bool) {
	if chain.EVMAccount(processor.Address()) != s.params.bridgeProcessor {
		return nil, false
	}
	// the processor's comes first, but only if there are enough others
	signatures := make([]byte, ethsig.SignatureBytes)
	left := s.params.approvers.Quorum
	for i := 0; i < len(w.Approvals) && left > 0; i++ {
		if a := &w.Approvals[i]; hasAddress(&s.params.approvers, a.Approver) {
			signatures = append(signatures, a.Signature[:]...)
			left--
		}
	}
	if left > 0 {
		return nil, false
	}
	own := processor.Sign(s.WithdrawalDigest(b, w))
	copy(signatures, own[:])
	return &SignedPaymentCall{Withdrawal: *w, Signatures: signatures}, true
}
