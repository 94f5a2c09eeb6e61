package statemachine

import (
	"fmt"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/codec"
	"github.com/baton-ha/baton/node/chain/internal/appdef"
)

// Balance implements [chain.Context.Balance].
func (c *callContext) Balance(of chain.PublicKey, asset string) (chain.Amount, error) {
	c.overlay.beginContextCall()
	cell, err := c.overlay.account(of)
	c.overlay.endContextCall()
	if err != nil {
		return chain.Amount{}, err
	}
	return cell.account.balance(asset), nil
}

// Supply implements [chain.Context.Supply].
func (c *callContext) Supply(asset string) (total chain.Amount, exists bool, err error) {
	c.overlay.beginContextCall()
	total, exists, err = Host{ctx: c}.Supply(asset)
	c.overlay.endContextCall()
	return total, exists, err
}

// Transfer implements [chain.Context.Transfer].
func (c *callContext) Transfer(from, to chain.PublicKey, asset string, amount chain.Amount) error {
	return c.pay(chain.EventTransfer, from, to, asset, amount)
}

// PayFee implements [chain.Context.PayFee].
func (c *callContext) PayFee(from, to chain.PublicKey, asset string, amount chain.Amount) error {
	return c.pay(chain.EventFee, from, to, asset, amount)
}

func (c *callContext) pay(event string, from, to chain.PublicKey, asset string, amount chain.Amount) error {
	if err := c.checkMovementLimit(); err != nil {
		return err
	}
	c.overlay.beginContextCall()
	err := c.transfer(event, from, to, asset, amount)
	c.overlay.endContextCall()
	return err
}

// Mint implements [chain.Context.Mint].
func (c *callContext) Mint(to chain.PublicKey, asset string, amount chain.Amount) error {
	if err := c.checkMovementLimit(); err != nil {
		return err
	}
	c.overlay.beginContextCall()
	err := c.checkSupply(asset)
	if err == nil {
		err = c.mint(to, asset, amount)
	}
	c.overlay.endContextCall()
	return err
}

// Burn implements [chain.Context.Burn].
func (c *callContext) Burn(from chain.PublicKey, asset string, amount chain.Amount) error {
	if err := c.checkMovementLimit(); err != nil {
		return err
	}
	c.overlay.beginContextCall()
	err := c.checkSupply(asset)
	if err == nil {
		err = c.burn(from, asset, amount)
	}
	c.overlay.endContextCall()
	return err
}

func (c *callContext) transfer(event string, from, to chain.PublicKey, asset string, amount chain.Amount) error {
	o := c.overlay
	if !block.IsSafeKey(to) {
		return fmt.Errorf("the receiver is %w", chain.ErrUnsafeKey)
	}
	supply, err := o.supplyCell(asset)
	if err != nil {
		return err
	}
	if supply.value == nil {
		return fmt.Errorf("%w %s", chain.ErrUnknownAsset, codec.Quote([]byte(asset)))
	}
	payer, err := o.account(from)
	if err != nil {
		return err
	}
	payee, err := o.account(to)
	if err != nil {
		return err
	}
	left, err := payer.account.balanceAfterDebit(asset, amount)
	if err != nil || from == to || amount.IsZero() {
		return err
	}
	sum, err := payee.account.balanceAfterCredit(asset, amount)
	if err != nil {
		return err
	}
	o.setBalance(payer, asset, left)
	o.setBalance(payee, asset, sum)
	c.emitMovement(event, chain.Movement{From: &from, To: &to, Asset: asset, Amount: amount})
	return nil
}

func (c *callContext) mint(to chain.PublicKey, asset string, amount chain.Amount) error {
	o := c.overlay
	if !codec.ValidName(asset) {
		return fmt.Errorf("asset %s: %w", codec.Quote([]byte(asset)), chain.ErrBadName)
	}
	if !block.IsSafeKey(to) {
		return fmt.Errorf("the receiver is %w", chain.ErrUnsafeKey)
	}
	supply, err := o.supplyCell(asset)
	if err != nil {
		return err
	}
	payee, err := o.account(to)
	if err != nil {
		return err
	}
	total, ok := decodeSupply(supply.value).Add(amount)
	if !ok {
		return chain.ErrOverflow
	}
	sum, err := payee.account.balanceAfterCredit(asset, amount)
	if err != nil {
		return err
	}
	if !amount.IsZero() || supply.value == nil {
		c.emitMovement(chain.EventMint, chain.Movement{To: &to, Asset: asset, Amount: amount})
	}
	o.write(supply, total.AppendShort(nil))
	if !amount.IsZero() {
		o.setBalance(payee, asset, sum)
	}
	return nil
}

func (c *callContext) burn(from chain.PublicKey, asset string, amount chain.Amount) error {
	o := c.overlay
	supply, err := o.supplyCell(asset)
	if err != nil {
		return err
	}
	if supply.value == nil {
		return fmt.Errorf("%w %s", chain.ErrUnknownAsset, codec.Quote([]byte(asset)))
	}
	payer, err := o.account(from)
	if err != nil {
		return err
	}
	left, err := payer.account.balanceAfterDebit(asset, amount)
	if err != nil || amount.IsZero() {
		return err
	}
	total, ok := decodeSupply(supply.value).Sub(amount)
	invariant(ok, "an account holds more %s than was issued", asset)
	o.write(supply, total.AppendShort(nil))
	o.setBalance(payer, asset, left)
	c.emitMovement(chain.EventBurn, chain.Movement{From: &from, Asset: asset, Amount: amount})
	return nil
}

// balanceAfterCredit returns what the balance of asset would be after adding amount. It does not modify the account.
func (a *account) balanceAfterCredit(asset string, amount chain.Amount) (chain.Amount, error) {
	i, held := a.find(asset)
	if !held {
		if len(a.holdings) >= appdef.MaxHoldings && !amount.IsZero() {
			return chain.Amount{}, chain.ErrTooManyAssets
		}
		return amount, nil
	}
	sum, ok := a.holdings[i].amount.Add(amount)
	if !ok {
		return chain.Amount{}, chain.ErrOverflow
	}
	return sum, nil
}

// balanceAfterDebit returns what the balance of asset would be after subtracting amount. It does not modify the
// account.
func (a *account) balanceAfterDebit(asset string, amount chain.Amount) (chain.Amount, error) {
	held := a.balance(asset)
	left, ok := held.Sub(amount)
	if !ok {
		return chain.Amount{}, fmt.Errorf("%w: the account holds %s %s, but needs %s",
			chain.ErrInsufficientFunds, held, asset, amount)
	}
	return left, nil
}

// decodeSupply decodes an asset's total supply, as stored under supplyPrefix. A nil value decodes as zero.
func decodeSupply(value []byte) chain.Amount {
	if value == nil {
		return chain.Amount{}
	}
	number, rest, ok := codec.CutShortBytes(value, chain.AmountBytes)
	a, valid := chain.AmountFromBytes(number)
	invariant(ok && valid && len(rest) == 0, "malformed supply %x", value)
	return a
}
