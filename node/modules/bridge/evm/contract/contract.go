// Package contract contains Bridge.sol, the contract that holds a baton chain's assets on an Ethereum chain, and
// implements the ABI encoding of its calls and events.
//
// `make contract` compiles Bridge.sol to Bridge.json, which this package embeds.
//
// The names in this package are not part of baton's stable API, and may change in any release.
package contract

import (
	"bytes"
	"crypto/sha256"
	_ "embed"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"math/big"
	"sync"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

//go:embed Bridge.json
var artifact []byte

type compilerArtifact struct {
	code, deployed []byte
	immutables     []int // offsets in deployed
	source         string
}

var load = sync.OnceValue(func() compilerArtifact {
	var a struct {
		Code, Deployed, Source string
		Immutables             []int
	}
	err := json.Unmarshal(artifact, &a)
	code, err1 := hex.DecodeString(a.Code)
	deployed, err2 := hex.DecodeString(a.Deployed)
	if err := errors.Join(err, err1, err2); err != nil {
		panic(fmt.Sprintf("Bridge.json: %v", err))
	}
	return compilerArtifact{code, deployed, a.Immutables, a.Source}
})

// Selectors of the contract's state-changing functions.
var (
	deposit   = Selector("deposit(bytes32,address,uint256)")
	withdraw  = Selector("withdraw(bytes32,address,address,uint256,uint256,bytes)")
	configure = Selector(ConfigureSignature)
	guard     = Selector("guard(uint8,bytes)")
)

// Selector returns the 4-byte ABI selector of the function with the given signature.
func Selector(signature string) []byte {
	h := ethsig.Keccak256([]byte(signature))
	return h[:4]
}

// ChainHash returns the hash by which the contract identifies the baton chain with the given id.
func ChainHash(chainID string) [32]byte { return sha256.Sum256([]byte(chainID)) }

// EncodeDeploy returns the data of a transaction that deploys the contract for the baton chain with the given id.
func EncodeDeploy(chainID string, sets *ledger.Sets) []byte {
	hash := ChainHash(chainID)
	return join(load().code, hash[:], Uint(2*32), sets.EncodeABI())
}

// DecodeDeploy extracts the ABI-encoded constructor arguments from the output of [EncodeDeploy]. It returns false for
// any other data.
func DecodeDeploy(data []byte) (args []byte, ok bool) { return bytes.CutPrefix(data, load().code) }

// RuntimeCode returns the runtime bytecode of a deployed contract. chainHash is the [ChainHash] of its baton chain.
func RuntimeCode(chainHash [32]byte) []byte {
	c := load()
	code := bytes.Clone(c.deployed)
	for _, at := range c.immutables {
		copy(code[at:], chainHash[:])
	}
	return code
}

// EncodeDeposit returns the call data that deposits amount for account. For Ether, token is the zero address and the
// transaction's value must equal amount.
func EncodeDeposit(account chain.PublicKey, token ethsig.Address, amount chain.Amount) []byte {
	return join(deposit, account[:], Address(token), Amount(amount))
}

// EncodeWithdraw returns the call data that executes a signed payment.
func EncodeWithdraw(o *ledger.SignedPaymentCall) []byte {
	return join(withdraw, o.Payout[:], Address(o.Token), Address(o.To), Amount(o.Amount), Amount(o.Gross),
		Uint(6*32), Uint(uint64(len(o.Signatures))), o.Signatures)
}

// IsWithdraw reports whether data is the output of [EncodeWithdraw] for the given payout id. It rejects trailing
// bytes, which the contract would ignore but which cost gas.
func IsWithdraw(data []byte, payout block.Hash) bool {
	const head = 4 + 7*32 // selector and arguments, through the signatures' length word
	return len(data) >= head && bytes.HasPrefix(data, join(withdraw, payout[:])) &&
		bytes.Equal(data[head-2*32:head], join(Uint(6*32), Uint(uint64(len(data)-head))))
}

// ConfigureSignature is the ABI signature of the contract function that replaces the keys and settings.
const ConfigureSignature = "configure((address,uint16,uint16,uint32,uint32,bool,bytes32,address[],address[]," +
	"address[],uint256[]),bytes)"

// EncodeConfigure returns the call data that announces or installs new keys and settings.
func EncodeConfigure(o *ledger.SignedConfigureCall) []byte {
	sets := o.Sets.EncodeABI()
	return join(configure, Uint(64), Uint(uint64(64+len(sets))), sets, Uint(uint64(len(o.Signatures))), o.Signatures)
}

// EncodeGuard returns the call data that pauses the contract or stops its held payments. The signatures must be sorted
// by signer address.
func EncodeGuard(action ledger.EmergencyAction, signatures []byte) []byte {
	return join(guard, Uint(uint64(action)), Uint(64), Uint(uint64(len(signatures))), signatures)
}

// EncodeView returns the call data for the named function, which must take no arguments.
func EncodeView(name string) []byte { return Selector(name + "()") }

// EncodeArePaid returns the call data that asks which of the payouts the contract has completed. The result is an
// offset word and a length word, followed by one word per payout.
func EncodeArePaid(payouts []block.Hash) []byte {
	data := join(Selector("arePaid(bytes32[])"), Uint(32), Uint(uint64(len(payouts))))
	for i := range payouts {
		data = append(data, payouts[i][:]...)
	}
	return data
}

// EncodeHistoryUpTo returns the call data that reads the running hash of the events up to id.
func EncodeHistoryUpTo(id uint64) []byte { return join(Selector("historyUpTo(uint64)"), Uint(id)) }

// Uint encodes v as a 32-byte ABI word.
func Uint(v uint64) []byte { return new(big.Int).SetUint64(v).FillBytes(make([]byte, 32)) }

// Address encodes an address as a 32-byte ABI word.
func Address(a ethsig.Address) []byte { return join(make([]byte, 32-len(a)), a[:]) }

// Amount encodes an amount as a 32-byte ABI word.
func Amount(a chain.Amount) []byte {
	w := a.Bytes32()
	return w[:]
}

func boolWord(b bool) []byte {
	if b {
		return Uint(1)
	}
	return Uint(0)
}

func join(parts ...[]byte) []byte { return bytes.Join(parts, nil) }

// reasons maps the selectors of the contract's custom errors to their names.
var reasons = func() map[string]string {
	m := make(map[string]string)
	for _, name := range []string{
		"Busy", "BadAccount", "BadAmount", "BadToken", "AlreadyDone", "BadSignatures", "BadSets", "TooLittleGas",
		"Paused", "TooEarly", "Closed", "NeedsAllGroups",
	} {
		m[string(Selector(name+"()"))] = name
	}
	return m
}()

// RevertReason returns the name of the custom error encoded in revert data, or "" if it is not one of the contract's
// errors.
func RevertReason(returned []byte) string { return reasons[string(returned)] }

// EncodeRevert returns the revert data for the named custom error. It is the inverse of [RevertReason].
func EncodeRevert(reason string) []byte { return Selector(reason + "()") }

// EncodeBalanceOf returns the call data that reads owner's balance of an ERC-20 token.
func EncodeBalanceOf(owner ethsig.Address) []byte {
	return join(Selector("balanceOf(address)"), Address(owner))
}

// EncodeApprove returns the call data that allows spender to transfer amount of an ERC-20 token.
func EncodeApprove(spender ethsig.Address, amount chain.Amount) []byte {
	return join(Selector("approve(address,uint256)"), Address(spender), Amount(amount))
}
