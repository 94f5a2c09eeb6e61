// Package contract has Bridge.sol, the contract that holds the assets of a baton chain on an Ethereum chain, and
// encodes its calls and events.
//
// `make contract` compiles Bridge.sol to Bridge.json, which programs embed.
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

	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

//go:embed Bridge.json
var artifact []byte

type compiled struct {
	code, deployed []byte
	immutables     []int // offsets in deployed
	source         string
}

var load = sync.OnceValue(func() compiled {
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
	return compiled{code, deployed, a.Immutables, a.Source}
})

// The functions of the contract, without those that only people call.
var (
	deposit   = Selector("deposit(bytes32,address,uint256)")
	withdraw  = Selector("withdraw(uint64,address,address,uint256,bytes)")
	configure = Selector(ConfigureSignature)
	guard     = Selector("guard(uint8,bytes)")
)

// Selector returns the first bytes of a call of the function with this signature.
func Selector(signature string) []byte {
	h := ethsig.Keccak256([]byte(signature))
	return h[:4]
}

// ChainHash returns the contract's name for the baton chain with this id.
func ChainHash(chainID string) [32]byte { return sha256.Sum256([]byte(chainID)) }

// Deploy returns the data of the transaction that creates a contract for the baton chain with this id.
func Deploy(chainID string, sets *ledger.Sets) []byte {
	hash := ChainHash(chainID)
	return join(load().code, hash[:], Uint(2*32), sets.ABI())
}

// DecodeDeploy returns the encoded arguments of a call made by [Deploy], false for other data.
func DecodeDeploy(data []byte) (args []byte, ok bool) { return bytes.CutPrefix(data, load().code) }

// Deployed returns the code that a contract has on the external chain. chainHash is the [ChainHash] of its baton chain.
func Deployed(chainHash [32]byte) []byte {
	c := load()
	code := bytes.Clone(c.deployed)
	for _, at := range c.immutables {
		copy(code[at:], chainHash[:])
	}
	return code
}

// Deposit returns the data of a deposit of the amount for the account. For Ether, the token is zero and the transaction
// carries the amount.
func Deposit(account chain.PublicKey, token ethsig.Address, amount chain.Amount) []byte {
	return join(deposit, account[:], Address(token), Amount(amount))
}

// Withdraw returns the data of the payment that the signed call allows.
func Withdraw(o *ledger.SignedPaymentCall) []byte {
	return join(withdraw, Uint(o.ID), Address(o.Token), Address(o.To), Amount(o.Amount), Uint(5*32),
		Uint(uint64(len(o.Signatures))), o.Signatures)
}

// IsWithdraw reports whether data is a call of [Withdraw] with this id. The contract would ignore further bytes, but
// they cost gas.
func IsWithdraw(data []byte, id uint64) bool {
	const head = 4 + 6*32 // up to the length of the signatures
	return len(data) >= head && bytes.HasPrefix(data, join(withdraw, Uint(id))) &&
		bytes.Equal(data[head-2*32:head], join(Uint(5*32), Uint(uint64(len(data)-head))))
}

// ConfigureSignature is that of the function that replaces the sets.
const ConfigureSignature = "configure((address,uint16,uint16,uint32,uint32,bool,bytes32,address[],address[]," +
	"address[],uint256[]),bytes)"

// Configure returns the data of the call that replaces the sets.
func Configure(o *ledger.SignedConfigureCall) []byte {
	sets := o.Sets.ABI()
	return join(configure, Uint(64), Uint(uint64(64+len(sets))), sets, Uint(uint64(len(o.Signatures))), o.Signatures)
}

// Guard returns the data of the call that pauses or stops. The signatures are sorted by the addresses of their signers.
func Guard(action ledger.EmergencyAction, signatures []byte) []byte {
	return join(guard, Uint(uint64(action)), Uint(64), Uint(uint64(len(signatures))), signatures)
}

// View returns the data of a call of a function without arguments.
func View(name string) []byte { return Selector(name + "()") }

// Paid returns the data of the call that returns the paid bits of the withdrawals from 256·word on.
func Paid(word uint64) []byte { return join(Selector("paid(uint256)"), Uint(word)) }

// HistoryUpTo returns the data of the call that returns the running hash of the events up to this one.
func HistoryUpTo(id uint64) []byte { return join(Selector("historyUpTo(uint64)"), Uint(id)) }

// Uint returns the word of 32 bytes that stands for a number.
func Uint(v uint64) []byte { return new(big.Int).SetUint64(v).FillBytes(make([]byte, 32)) }

// Address returns the word of an address.
func Address(a ethsig.Address) []byte { return join(make([]byte, 32-len(a)), a[:]) }

// Amount returns the word of an amount.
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

// The contract's own errors.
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

// Reason returns the name of the error that a refused call returned, "" if it is not one of this contract.
func Reason(returned []byte) string { return reasons[string(returned)] }

// Refusal returns the data that a call refused for this reason returns.
func Refusal(reason string) []byte { return Selector(reason + "()") }

// BalanceOf returns the data of the call that returns the owner's balance of an ERC-20 token.
func BalanceOf(owner ethsig.Address) []byte {
	return join(Selector("balanceOf(address)"), Address(owner))
}

// Approve returns the data of the call that allows the spender to take the amount of an ERC-20 token.
func Approve(spender ethsig.Address, amount chain.Amount) []byte {
	return join(Selector("approve(address,uint256)"), Address(spender), Amount(amount))
}
