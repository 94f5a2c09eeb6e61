package contract

import (
	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/node/chain"
)

// Domain is the part of a signed message that names its contract (EIP-712).
type Domain struct {
	ChainID   uint64
	Contract  ethsig.Address
	ChainHash [32]byte // see [ChainHash]
}

// Digest returns what is signed for a message of this type. words are its encoded fields.
func (d *Domain) Digest(messageType string, words ...[]byte) [32]byte {
	hash := func(s string) []byte { h := ethsig.Keccak256([]byte(s)); return h[:] }
	domain := ethsig.Keccak256(
		hash("EIP712Domain(string name,string version,uint256 chainId,address verifyingContract,bytes32 salt)"),
		hash("baton"), hash("1"), Uint(d.ChainID), Address(d.Contract), d.ChainHash[:])
	message := ethsig.Keccak256(hash(messageType), join(words...))
	return ethsig.Keccak256([]byte{0x19, 1}, domain[:], message[:])
}

// Withdraw returns what the processor and the approvers sign for a payment.
func (d *Domain) Withdraw(id uint64, token, to ethsig.Address, amount chain.Amount) [32]byte {
	return d.Digest("Withdraw(uint64 id,address token,address to,uint256 amount)", Uint(id), Address(token),
		Address(to), Amount(amount))
}

// Configure returns what two of the three groups sign for new sets with this [chain.BridgeSets.Hash].
func (d *Domain) Configure(version uint64, sets [32]byte) [32]byte {
	return d.Digest("Configure(uint64 version,bytes32 sets)", Uint(version), sets[:])
}
