package evm

import (
	"context"
	"fmt"
	"math/big"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/modules/bridge/evm/contract"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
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
	t, err := c.sendOrResend(ctx, txPurpose{payout: payout}, &c.config.Contract, nil, call)
	if err != nil {
		return "", err
	}
	if hashes := c.outbox.state(t).hashes; len(hashes) > 0 {
		tx = hashes[len(hashes)-1].String()
	}
	return tx, nil
}

// Deposit deposits a token, or Ether if token is the zero address, from the address of [Config.Key] to an account on
// the baton chain, and waits until the transaction is mined. For a token, it first sends an ERC-20 approval for the
// amount. The deposit may have been made only if the error is an [UnknownOutcomeError].
func (c *Client) Deposit(ctx context.Context, account chain.PublicKey, token ethsig.Address,
	amount chain.Amount,
) (tx string, err error) {
	var value *big.Int
	if token.IsZero() {
		value = amount.Big()
	} else if _, err := c.sendAndWait(ctx, repeatable, &token, nil,
		contract.EncodeApprove(c.config.Contract, amount)); err != nil {
		return "", fmt.Errorf("nothing was deposited, because the token's approval failed: %s", err.Error())
	}
	call := contract.EncodeDeposit(account, token, amount)
	return txHashOf(c.sendAndWait(ctx, once, &c.config.Contract, value, call))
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
	_, err := c.sendAndWait(ctx, once, &to, amount.Big(), nil)
	return err
}
