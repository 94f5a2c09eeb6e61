package ledger

import (
	"errors"
	"slices"

	"github.com/baton-ha/baton/node/chain"
)

// bridgeDebts is the key of the debts, behind the name of a bridge.
const bridgeDebts = "/d/"

func debtKey(b *Config, account chain.PublicKey, asset string) []byte {
	return slices.Concat(bridgeKey(b.Name+bridgeDebts), account[:], []byte(asset))
}

// debt returns the part of its wrong credits that an account has not repaid, and the account that has covered it.
func (ex *execution) debt(
	b *Config, account chain.PublicKey, asset string,
) (debt chain.Amount, creditor chain.PublicKey, err error) {
	data, ok, err := ex.Get(debtKey(b, account, asset))
	if !ok {
		return debt, creditor, err
	}
	invariant(len(data) == 1+chain.AmountBytes+len(creditor) &&
		data[0] == bridgeLayout, "malformed debt of %s", account)
	return chain.AmountFromBytes32([chain.AmountBytes]byte(data[1:])), chain.PublicKey(data[1+chain.AmountBytes:]), nil
}

func (ex *execution) setDebt(b *Config, c claim, creditor chain.PublicKey) error {
	var value []byte
	if amount := c.amount.Bytes32(); !c.amount.IsZero() {
		value = slices.Concat([]byte{bridgeLayout}, amount[:], creditor[:])
	}
	return ex.Set(debtKey(b, c.account, c.asset), value)
}

func (t *Divergence) addMissing(asset string, amount chain.Amount) {
	if t.Missing == nil {
		t.Missing = map[string]chain.Amount{}
	}
	t.Missing[asset], _ = t.Missing[asset].Add(amount) // see maxCreditBits
}

// cover burns up to the amount of a claim, as far as the account has it and it is missing. It returns how much.
func (ex *execution) cover(t *Divergence, of claim) (chain.Amount, error) {
	held, err := ex.Balance(of.account, of.asset)
	if err != nil {
		return chain.Amount{}, err
	}
	burnt := least(least(of.amount, t.Missing[of.asset]), held)
	if rest, _ := t.Missing[of.asset].Sub(burnt); rest.IsZero() {
		delete(t.Missing, of.asset)
	} else {
		t.Missing[of.asset] = rest
	}
	if burnt.IsZero() { // an added asset does not exist before its first deposit
		return burnt, nil
	}
	return burnt, ex.Burn(of.account, of.asset, burnt)
}

// repay uses a new credit for the debt of its account, and for what is missing if that is the loss account. So a
// deposit that a fork has only moved is not credited twice (PROTOCOL B22).
func (ex *execution) repay(b *Config, credit claim) error {
	t, err := ex.divergence(b)
	if err != nil || t.Resolutions == 0 {
		return err
	}
	debt, creditor, err := ex.debt(b, credit.account, credit.asset)
	if err != nil {
		return err
	}
	repaid := least(debt, credit.amount)
	left, _ := debt.Sub(repaid)
	if credit.account != t.LossAccount {
		credit.amount = repaid
	}
	burnt, err := ex.cover(t, credit)
	if err != nil {
		return err
	}
	if refund, ok := repaid.Sub(burnt); ok && !refund.IsZero() {
		// If the creditor's account is full, the amount stays where it is.
		_ = ex.Transfer(chain.EventTransfer, credit.account, creditor, credit.asset, refund)
	}
	return errors.Join(ex.setDebt(b, claim{credit.account, credit.asset, left}, creditor), ex.setDivergence(b, t))
}

func least(a, b chain.Amount) chain.Amount {
	if a.Cmp(b) < 0 {
		return a
	}
	return b
}
