package chain

import (
	"errors"
	"slices"
)

// bridgeDebts is the key of the debts, behind the name of a bridge.
const bridgeDebts = "/d/"

func debtKey(b *BridgeConfig, account PublicKey, asset string) []byte {
	return slices.Concat(bridgeKey(b.Name+bridgeDebts), account[:], []byte(asset))
}

// debt returns the part of its wrong credits that an account has not repaid, and the account that has covered it.
func (o *overlay) debt(b *BridgeConfig, account PublicKey, asset string) (debt Amount, creditor PublicKey, err error) {
	data, ok, err := o.get(debtKey(b, account, asset))
	if !ok {
		return debt, creditor, err
	}
	invariant(len(data) == 1+AmountBytes+len(creditor) && data[0] == bridgeLayout, "malformed debt of %s", account)
	return AmountFromBytes32([AmountBytes]byte(data[1:])), PublicKey(data[1+AmountBytes:]), nil
}

func (o *overlay) setDebt(b *BridgeConfig, c claim, creditor PublicKey) error {
	var value []byte
	if amount := c.amount.Bytes32(); !c.amount.IsZero() {
		value = slices.Concat([]byte{bridgeLayout}, amount[:], creditor[:])
	}
	return o.set(debtKey(b, c.account, c.asset), value)
}

func (t *BridgeTrouble) addMissing(asset string, amount Amount) {
	if t.Missing == nil {
		t.Missing = map[string]Amount{}
	}
	t.Missing[asset], _ = t.Missing[asset].Add(amount) // see maxCreditBits
}

// cover burns up to the amount of a claim, as far as the account has it and it is missing. It returns how much.
func (c *Context) cover(t *BridgeTrouble, of claim) (Amount, error) {
	cell, err := c.overlay.account(of.account)
	if err != nil {
		return Amount{}, err
	}
	burnt := least(least(of.amount, t.Missing[of.asset]), cell.account.balance(of.asset))
	if rest, _ := t.Missing[of.asset].Sub(burnt); rest.IsZero() {
		delete(t.Missing, of.asset)
	} else {
		t.Missing[of.asset] = rest
	}
	if burnt.IsZero() { // an added asset does not exist before its first deposit
		return burnt, nil
	}
	return burnt, c.burn(of.account, of.asset, burnt)
}

// repay uses a new credit for the debt of its account, and for what is missing if that is the loss account. So a
// deposit that a fork has only moved is not credited twice (PROTOCOL B22).
func (c *Context) repay(b *BridgeConfig, credit claim) error {
	t, err := c.overlay.trouble(b)
	if err != nil || t.Resolutions == 0 {
		return err
	}
	debt, creditor, err := c.overlay.debt(b, credit.account, credit.asset)
	if err != nil {
		return err
	}
	repaid := least(debt, credit.amount)
	left, _ := debt.Sub(repaid)
	if credit.account != t.LossAccount {
		credit.amount = repaid
	}
	burnt, err := c.cover(t, credit)
	if err != nil {
		return err
	}
	if refund, ok := repaid.Sub(burnt); ok && !refund.IsZero() {
		// If the creditor's account is full, the amount stays where it is.
		_ = c.transfer(EventTransfer, credit.account, creditor, credit.asset, refund)
	}
	return errors.Join(c.overlay.setDebt(b, claim{credit.account, credit.asset, left}, creditor), c.setTrouble(b, t))
}

func least(a, b Amount) Amount {
	if a.Cmp(b) < 0 {
		return a
	}
	return b
}
