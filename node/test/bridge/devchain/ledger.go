package devchain

import (
	"errors"
	"math/big"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/modules/bridge/evm/contract"
	"github.com/baton-ha/baton/node/modules/bridge/evm/ethwire"
)

// errReverted is returned when a contract call reverts without a reason.
var errReverted = errors.New("execution reverted")

// errInsufficient is returned when the sender cannot cover a transaction's value. The message matches go-ethereum's.
var errInsufficient = errors.New("insufficient funds for gas * price + value")

// revertError is a revert of the bridge contract, identified by the name of its custom error, such as "Paused".
type revertError string

func (r revertError) Error() string { return "execution reverted: " + string(r) }

// worldState is the state after a block.
type worldState struct {
	now      uint64 // time of the block, in Unix seconds
	number   uint64 // number of the latest non-empty block
	nonces   map[ethsig.Address]uint64
	balances map[balanceKey]chain.Amount
	allowed  map[allowance]chain.Amount // ERC-20 allowances
	bridges  map[ethsig.Address]*bridge
	receipts map[ethwire.Hash]receipt
	logs     []ethwire.Log
}

// balanceKey identifies an owner's balance of the token, or of Ether if token is the zero address.
type balanceKey struct{ token, owner ethsig.Address }

type allowance struct{ owner, spender ethsig.Address }

type receipt struct {
	Status          ethwire.Quantity `json:"status"`
	TransactionHash ethwire.Hash     `json:"transactionHash"`
	BlockNumber     ethwire.Quantity `json:"blockNumber"`
	ContractAddress *ethsig.Address  `json:"contractAddress"`
	Logs            []ethwire.Log    `json:"logs"`
}

func newWorldState() *worldState {
	l := &worldState{
		nonces:   make(map[ethsig.Address]uint64),
		balances: make(map[balanceKey]chain.Amount),
		allowed:  make(map[allowance]chain.Amount),
		bridges:  make(map[ethsig.Address]*bridge),
		receipts: make(map[ethwire.Hash]receipt),
	}
	for n := range Keys {
		owner := Key(n).Address()
		l.balances[balanceKey{owner: owner}], l.balances[balanceKey{Token, owner}] = InitialBalance(), InitialBalance()
	}
	return l
}

// execute applies a transaction and records its receipt. A transaction that reverts only consumes its nonce.
func (w *worldState) execute(t *signedTx, number uint64) {
	r := receipt{TransactionHash: t.hash, BlockNumber: ethwire.Quantity(number), Logs: []ethwire.Log{}}
	w.number = number
	nonce := w.nonces[t.sender]
	w.nonces[t.sender]++
	if apply, err := w.prepareCall(t.sender, nonce, t.To, t.Value, t.Data); err == nil {
		before := len(w.logs)
		r.Status, r.ContractAddress = 1, apply()
		for i := range w.logs[before:] {
			w.logs[before+i].BlockNumber = r.BlockNumber
			w.logs[before+i].TransactionHash = t.hash
		}
		r.Logs = append(r.Logs, w.logs[before:]...)
	}
	w.receipts[t.hash] = r
}

// prepareCall validates a transaction without changing the state, and returns a function that applies it. That function
// returns the address of the new contract for a deployment, and nil otherwise.
func (w *worldState) prepareCall(sender ethsig.Address, nonce uint64, to *ethsig.Address, wei *big.Int,
	data []byte,
) (func() *ethsig.Address, error) {
	if wei.BitLen() > 256 {
		return nil, errReverted
	}
	value := amountOf(wei)
	if _, ok := w.balances[balanceKey{owner: sender}].Sub(value); !ok {
		return nil, errInsufficient
	}
	if to == nil {
		address := ethwire.ContractAddress(sender, nonce)
		b, apply, err := deploy(address, data)
		if err != nil || !value.IsZero() {
			return nil, errors.Join(err, errReverted)
		}
		return func() *ethsig.Address {
			w.bridges[address] = b
			w.logs = append(w.logs, apply())
			return &address
		}, nil
	}
	var apply func()
	var err error
	switch b := w.bridges[*to]; {
	case b != nil:
		apply, err = b.call(w, sender, value, data)
	case *to == Token:
		if !value.IsZero() {
			return nil, errReverted
		}
		apply, err = w.prepareTokenCall(sender, data)
	default:
		apply, err = w.prepareTransfer(ethsig.Address{}, sender, *to, value)
	}
	if err != nil {
		return nil, err
	}
	return func() *ethsig.Address { apply(); return nil }, nil
}

// prepareTransfer validates a transfer of Ether or of the token, and returns a function that applies it.
func (w *worldState) prepareTransfer(token, from, to ethsig.Address, amount chain.Amount) (func(), error) {
	rest, ok := w.balances[balanceKey{token, from}].Sub(amount)
	if !ok || (token.IsZero() && (to == Refuser || to == Token || w.bridges[to] != nil)) {
		return nil, errReverted
	}
	return func() {
		w.balances[balanceKey{token, from}] = rest
		sum, _ := w.balances[balanceKey{token, to}].Add(amount) // cannot overflow: total funds are far below 2^256
		w.balances[balanceKey{token, to}] = sum
	}, nil
}

// prepareTokenCall validates a call to the ERC-20 token's approve or transfer function, and returns a function that
// applies it.
func (w *worldState) prepareTokenCall(sender ethsig.Address, data []byte) (func(), error) {
	a := decodeCall(data)
	other, amount := a.Address(0), a.Amount(1)
	if a.Failed {
		return nil, errReverted
	}
	switch {
	case a.hasSelector("approve(address,uint256)"):
		return func() { w.allowed[allowance{sender, other}] = amount }, nil
	case a.hasSelector("transfer(address,uint256)"):
		return w.prepareTransfer(Token, sender, other, amount)
	}
	return nil, errReverted
}

// view executes a read-only contract call.
func (w *worldState) view(now uint64, to ethsig.Address, data []byte) ([]byte, error) {
	if b := w.bridges[to]; b != nil {
		return b.view(now, data)
	}
	if a := decodeCall(data); to == Token && a.hasSelector("balanceOf(address)") && !a.Failed {
		return contract.Amount(w.balances[balanceKey{Token, a.Address(0)}]), nil
	}
	return nil, errReverted
}
