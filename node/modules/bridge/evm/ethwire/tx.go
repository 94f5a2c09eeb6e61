package ethwire

import (
	"errors"
	"fmt"
	"math/big"

	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/modules/bridge/ethkey"
)

// errBadTx is returned for input that is not a valid signed EIP-1559 transaction.
var errBadTx = errors.New("not a valid signed EIP-1559 transaction")

// maxTxBytes is the size of the largest signed transaction that [DecodeTx] accepts. Ethereum nodes apply the same
// limit.
const maxTxBytes = 128 << 10

const txType = 2

// Tx is an EIP-1559 transaction without an access list. Fees are in wei per unit of gas.
type Tx struct {
	ChainID, Nonce uint64
	Tip            uint64 // maximum priority fee, paid to the block proposer
	MaxFee         uint64 // maximum total fee, including the base fee
	Gas            uint64
	To             *ethsig.Address // nil creates a contract
	Value          *big.Int        // in wei; nil is zero
	Data           []byte
}

// Hash is a 32-byte value, such as a block hash, a transaction hash or a log topic.
type Hash [32]byte

// Sign returns the signed transaction, encoded for eth_sendRawTransaction, and its hash. Signing is deterministic.
func (t *Tx) Sign(key *ethkey.PrivateKey) (raw []byte, hash Hash) {
	sig := key.Sign(t.digest())
	parity := sig[32] >> 7
	sig[32] &= 0x7f
	content := t.appendFields(nil)
	content = appendUint(content, uint64(parity))
	content = appendString(content, new(big.Int).SetBytes(sig[:32]).Bytes())
	content = appendString(content, new(big.Int).SetBytes(sig[32:]).Bytes())
	raw = appendList([]byte{txType}, content)
	return raw, ethsig.Keccak256(raw)
}

func (t *Tx) digest() [32]byte {
	return ethsig.Keccak256(appendList([]byte{txType}, t.appendFields(nil)))
}

func (t *Tx) appendFields(dst []byte) []byte {
	dst = appendUint(dst, t.ChainID)
	dst = appendUint(dst, t.Nonce)
	dst = appendUint(dst, t.Tip)
	dst = appendUint(dst, t.MaxFee)
	dst = appendUint(dst, t.Gas)
	if t.To == nil {
		dst = appendString(dst, nil)
	} else {
		dst = appendString(dst, t.To[:])
	}
	if t.Value == nil {
		dst = appendString(dst, nil)
	} else {
		dst = appendString(dst, t.Value.Bytes())
	}
	dst = appendString(dst, t.Data)
	return appendList(dst, nil) // no access list
}

// DecodeTx decodes what [Tx.Sign] returns, and recovers the sender. It returns an error for anything else.
func DecodeTx(raw []byte) (*Tx, ethsig.Address, error) {
	fail := func(what string) (*Tx, ethsig.Address, error) {
		return nil, ethsig.Address{}, fmt.Errorf("%w: %s", errBadTx, what)
	}
	if len(raw) == 0 || len(raw) > maxTxBytes || raw[0] != txType {
		return fail("invalid type or length")
	}
	outer := rlpReader{rest: raw[1:]}
	r := rlpReader{rest: outer.next(rlpList)}
	t := Tx{ChainID: r.uint(), Nonce: r.uint(), Tip: r.uint(), MaxFee: r.uint(), Gas: r.uint()}
	if to := r.next(rlpString); len(to) == ethsig.AddressBytes {
		t.To = (*ethsig.Address)(to)
	} else if len(to) > 0 {
		return fail("receiver")
	}
	t.Value = new(big.Int).SetBytes(r.number(32))
	t.Data = r.next(rlpString)
	if len(r.next(rlpList)) > 0 {
		return fail("access list")
	}
	parity := r.uint()
	var sig [64]byte
	new(big.Int).SetBytes(r.number(32)).FillBytes(sig[:32])
	new(big.Int).SetBytes(r.number(32)).FillBytes(sig[32:])
	if outer.end() != nil || r.end() != nil {
		return fail("encoding")
	}
	if parity > 1 || sig[32] > 0x7f {
		return fail("signature")
	}
	sig[32] |= byte(parity) << 7
	sender, ok := ethkey.Recover(t.digest(), sig)
	if !ok {
		return fail("signature")
	}
	return &t, sender, nil
}

// ContractAddress returns the address of the contract that the sender's transaction with this nonce creates.
func ContractAddress(sender ethsig.Address, nonce uint64) ethsig.Address {
	h := ethsig.Keccak256(appendList(nil, appendUint(appendString(nil, sender[:]), nonce)))
	return ethsig.Address(h[12:])
}
