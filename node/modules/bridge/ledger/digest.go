package ledger

import (
	"crypto/sha256"
	"slices"

	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/node/chain"
)

// digest returns the EIP-712 digest of a struct for the contract of the bridge. Its domain has the external chain, the
// contract and this chain, so a signature is valid for nothing else (PROTOCOL B5).
func (b *Config) digest(chainID, structType string, words ...[32]byte) [32]byte {
	keccak := func(text string) [32]byte { return ethsig.Keccak256([]byte(text)) }
	domain := ethsig.Keccak256(abiWords(
		keccak("EIP712Domain(string name,string version,uint256 chainId,address verifyingContract,bytes32 salt)"),
		keccak("baton"), keccak("1"), abiUint(b.ChainID), abiAddress(b.Contract), sha256.Sum256([]byte(chainID)),
	))
	content := ethsig.Keccak256(abiWords(slices.Concat([][32]byte{keccak(structType)}, words)...))
	return ethsig.Keccak256([]byte{0x19, 0x01}, domain[:], content[:])
}

func (b *Config) withdrawalDigest(chainID string, w *Withdrawal) [32]byte {
	w = w.payment(b)
	return b.digest(chainID, "Withdraw(uint64 id,address token,address to,uint256 amount)",
		abiUint(w.ID), abiAddress(w.Token), abiAddress(w.To), w.Amount.Bytes32())
}

func (b *Config) configureDigest(chainID string, version uint64, sets *Sets) [32]byte {
	return b.digest(chainID, "Configure(uint64 version,bytes32 sets)", abiUint(version), sets.Hash())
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
	return &SignedPaymentCall{Withdrawal: *w.payment(&b.Config), Signatures: signatures}, true
}
