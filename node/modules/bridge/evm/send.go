package evm

import (
	"context"
	"errors"
	"fmt"
	"math/big"
	"slices"
	"time"

	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/modules/bridge/evm/contract"
	"github.com/baton-ha/baton/node/modules/bridge/evm/ethwire"
	"github.com/baton-ha/baton/raftify/wait"
)

// Relay sends the encoded call of a payment and returns the hash of the transaction. It does not wait for a block, so
// many payments can be in flight, and it may be called concurrently.
//
// The caller repeats the call until the withdrawal is closed. A repeated call does nothing while the transaction may
// still get into a block, and otherwise replaces it. Relay returns [ErrEarlierRun] or [ErrFee] if it has to wait, and a
// [RefusedError] if the contract would refuse the payment, for example because it has paid already.
func (c *Client) Relay(ctx context.Context, id uint64, call []byte) (tx string, err error) {
	if !contract.IsWithdraw(call, id) {
		return "", fmt.Errorf("the call is not the payment of withdrawal %d", id)
	}
	hash, err := c.post(ctx, task{"pay", id}, &c.config.Contract, nil, call)
	if err != nil {
		return "", err
	}
	return hash.String(), nil
}

// Deposit sends an amount of Ether (token zero) or of a token from the config's key to the account on the baton chain.
// It returns when the transaction is in a block. For a token it first allows the contract to take the amount.
func (c *Client) Deposit(ctx context.Context, account chain.PublicKey, token ethsig.Address,
	amount chain.Amount,
) (tx string, err error) {
	var value *big.Int
	if token.IsZero() {
		value = amount.Big()
	} else if _, err := c.execute(ctx, &token, nil, contract.Approve(c.config.Contract, amount)); err != nil {
		return "", fmt.Errorf("approve: %w", err)
	}
	return txOf(c.execute(ctx, &c.config.Contract, value, contract.Deposit(account, token, amount)))
}

// txOf returns the hash of the transaction in a result of execute.
func txOf(r *receipt, err error) (string, error) {
	if err != nil {
		return "", err
	}
	return r.TransactionHash.String(), nil
}

// Send sends Ether from the config's key, and returns when the transaction is in a block.
func (c *Client) Send(ctx context.Context, to ethsig.Address, amount chain.Amount) error {
	_, err := c.execute(ctx, &to, amount.Big(), nil)
	return err
}

type receipt struct {
	Status          ethwire.Quantity `json:"status"`
	TransactionHash ethwire.Hash     `json:"transactionHash"`
	BlockNumber     ethwire.Quantity `json:"blockNumber"`
	ContractAddress *ethsig.Address  `json:"contractAddress"`
}

// receiptWait is how long a receipt may take to reach all providers. If the nonce of a transaction is used, and there
// is no receipt after this time, another transaction has used it.
const receiptWait = 3 * time.Second

// execute sends a transaction and waits until it is in a block.
func (c *Client) execute(ctx context.Context, to *ethsig.Address, value *big.Int, data []byte) (*receipt, error) {
	t := task{"call", c.calls.Add(1)}
	var hashes []ethwire.Hash // replacements have other hashes
	var used time.Time        // when the nonce was found to be used, although this transaction was new
	for {
		var hash ethwire.Hash
		var err error
		if !used.IsZero() && time.Since(used) > receiptWait {
			hashes, used = nil, time.Time{} // a new nonce
		}
		first := len(hashes) == 0
		switch {
		case first:
			hash, err = c.post(ctx, t, to, value, data)
		case used.IsZero():
			if err = c.refresh(ctx); err == nil {
				hash, _, err = c.tend(ctx, t)
			}
		}
		if hash != (ethwire.Hash{}) && !slices.Contains(hashes, hash) {
			hashes = append(hashes, hash)
		}
		for _, h := range hashes { // also after an error: the transaction may be in a block by now
			r, err := c.receipt(ctx, h)
			if err == nil && r != nil {
				if r.Status != 1 {
					return nil, &RefusedError{Reason: "transaction " + h.String() + " failed"}
				}
				return r, nil
			}
		}
		var rejected *rpcError // otherwise a provider may have it in spite of the error
		switch {
		case err == nil || errors.Is(err, ErrEarlierRun):
		case errors.Is(err, ErrNonceUsed):
			if first { // a provider may have had it in a block before its answer was lost
				used = time.Now()
			}
		case len(hashes) == 0 || errors.As(err, &rejected):
			return nil, err
		}
		if !wait.Sleep(ctx, 100*time.Millisecond) {
			return nil, errors.Join(ctx.Err(), err)
		}
	}
}

// receipt returns nil while the transaction is in no block.
func (c *Client) receipt(ctx context.Context, hash ethwire.Hash) (*receipt, error) {
	var r receipt
	err := c.try(ctx, func(p *provider) error { return p.call(ctx, &r, "eth_getTransactionReceipt", hash) })
	if errors.Is(err, errNull) {
		return nil, nil
	}
	return &r, err
}
