package evm

import (
	"context"
	"errors"
	"fmt"
	"math/big"
	"slices"
	"time"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/modules/bridge/internal/evm/contract"
	"github.com/baton-ha/baton/node/modules/bridge/internal/evm/ethwire"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

// Relay submits the signed contract call with the given payout id, and returns the transaction hash. It does not wait
// for the transaction to be mined, so many payments can be in flight. It may be called concurrently.
//
// The caller should keep calling Relay until the withdrawal is closed. A repeated call does nothing while the
// transaction may still be mined, and otherwise replaces it. Relay returns [ErrEarlierRun] or [ErrFeeTooHigh] if the
// payment has to wait, and a [RevertError] if the contract would reject it, for example because it has already been
// paid.
func (c *Client) Relay(ctx context.Context, payout ledger.PayoutID, call []byte) (tx string, err error) {
	if !contract.IsWithdraw(call, payout) {
		return "", fmt.Errorf("call data is not a payment with payout ID %s", payout)
	}
	hash, err := c.sendOrResend(ctx, txPurpose{payout: payout}, &c.config.Contract, nil, call)
	if err != nil {
		return "", err
	}
	return hash.String(), nil
}

// Deposit deposits a token, or Ether if token is the zero address, from the address of [Config.Key] to an account on
// the baton chain, and waits until the transaction is mined. For a token, it first sends an ERC-20 approval for the
// amount.
func (c *Client) Deposit(ctx context.Context, account chain.PublicKey, token ethsig.Address,
	amount chain.Amount,
) (tx string, err error) {
	var value *big.Int
	if token.IsZero() {
		value = amount.Big()
	} else if _, err := c.sendAndWait(ctx, &token, nil, contract.EncodeApprove(c.config.Contract, amount)); err != nil {
		return "", fmt.Errorf("approve: %w", err)
	}
	return txHashOf(c.sendAndWait(ctx, &c.config.Contract, value, contract.EncodeDeposit(account, token, amount)))
}

// txHashOf extracts the transaction hash from the result of [Client.sendAndWait].
func txHashOf(r *receipt, err error) (string, error) {
	if err != nil {
		return "", err
	}
	return r.TransactionHash.String(), nil
}

// SendEther transfers Ether from the address of [Config.Key], and waits until the transaction is mined.
func (c *Client) SendEther(ctx context.Context, to ethsig.Address, amount chain.Amount) error {
	_, err := c.sendAndWait(ctx, &to, amount.Big(), nil)
	return err
}

type receipt struct {
	Status          ethwire.Quantity `json:"status"`
	TransactionHash ethwire.Hash     `json:"transactionHash"`
	BlockNumber     ethwire.Quantity `json:"blockNumber"`
	ContractAddress *ethsig.Address  `json:"contractAddress"`
}

// receiptTimeout is how long we allow for a receipt to reach all providers. If a transaction's nonce is used but no
// receipt appears within this time, we assume that a different transaction used the nonce.
const receiptTimeout = 3 * time.Second

// sendAndWait sends a transaction and waits until it is mined.
func (c *Client) sendAndWait(ctx context.Context, to *ethsig.Address, value *big.Int, data []byte) (*receipt, error) {
	t := txPurpose{call: c.calls.Add(1)}
	var hashes []ethwire.Hash // each fee increase changes the hash
	var used time.Time        // when the first send failed with ErrNonceUsed
	for {
		var hash ethwire.Hash
		var err error
		if !used.IsZero() && time.Since(used) > receiptTimeout {
			hashes, used = nil, time.Time{} // start over with a new nonce
		}
		first := len(hashes) == 0
		switch {
		case first:
			hash, err = c.sendOrResend(ctx, t, to, value, data)
		case used.IsZero():
			if err = c.refreshNoncesAndFees(ctx); err == nil {
				hash, _, err = c.resendStalled(ctx, t)
			}
		}
		if hash != (ethwire.Hash{}) && !slices.Contains(hashes, hash) {
			hashes = append(hashes, hash)
		}
		// Look for a receipt even after an error, because the transaction may have been mined in the meantime.
		for _, h := range hashes {
			r, err := c.receipt(ctx, h)
			if err == nil && r != nil {
				if r.Status != 1 {
					return nil, &RevertError{Reason: "transaction " + h.String() + " failed"}
				}
				return r, nil
			}
		}
		// Once the transaction has been sent, give up only if a provider explicitly rejects it. After any other error,
		// the provider may still have received it.
		var rejected *rpcError
		switch {
		case err == nil || errors.Is(err, ErrEarlierRun):
		case errors.Is(err, ErrNonceUsed):
			// Our own transaction may have used the nonce, if a provider accepted it but the response was lost.
			if first {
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

// receipt returns a transaction's receipt, or nil if the transaction has not been mined.
func (c *Client) receipt(ctx context.Context, hash ethwire.Hash) (*receipt, error) {
	var r receipt
	err := c.tryProviders(ctx, func(p *provider) error { return p.call(ctx, &r, "eth_getTransactionReceipt", hash) })
	if errors.Is(err, errNull) {
		return nil, nil
	}
	return &r, err
}
