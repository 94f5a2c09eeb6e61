package ledger

import (
	"cmp"
	"errors"
	"math/big"
	"slices"

	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/node/chain"
)

// Holding is an amount of an asset in an account.
type Holding struct {
	Account chain.PublicKey `json:"account"`
	Asset   string          `json:"asset"`
	Amount  chain.Amount    `json:"amount"`
}

// unorderedFields has the fields of [EventUnordered].
type unorderedFields struct {
	Bridge     string         `json:"bridge"`
	Withdrawal uint64         `json:"withdrawal"`
	Token      ethsig.Address `json:"token"`
	To         ethsig.Address `json:"to"`
	Amount     chain.Amount   `json:"amount"`
	Paid       bool           `json:"paid"`
}

// Unordered reports whether the event ends a signed call that no withdrawal has ordered. A void withdrawal orders two.
func (r *Record) Unordered(b *Config) bool {
	w := r.Withdrawal(b)
	return r.Event.Kind == KindDone && (w == nil || !w.Orders(&r.Event) && !w.payment(b).Orders(&r.Event))
}

// bookUnordered stops the bridge, and books what the contract has paid as missing (PROTOCOL B24).
func (ex *execution) bookUnordered(b *Config, e *Event) error {
	t, err := ex.divergence(b)
	if err != nil {
		return err
	}
	ex.Emit(EventUnordered, unorderedFields{b.Name, e.Withdrawal, e.Token, e.To, e.Amount, e.Paid})
	t.Unordered = append(t.Unordered, e.ID)
	if len(t.Unordered) > MaxListed {
		t.Unordered = slices.Delete(t.Unordered, 1, 2)
	}
	if a := b.token(e.Token); a != nil && e.Paid {
		t.addMissing(a.Asset, e.Amount.Big())
	}
	return ex.setDivergence(b, t)
}

// BookUndone changes Missing for an event that is undone. b needs only its contract and its assets.
func (t *Divergence) BookUndone(b *Config, r *Record) {
	credit := r.Credit(b)
	t.addMissing(credit.Asset, credit.Amount.Big())
	if a := b.token(r.Event.Token); a != nil && r.Event.Paid && r.Unordered(b) {
		t.addMissing(a.Asset, negative(r.Event.Amount))
	}
}

// markUsed keeps later withdrawals from the number of an event. The mark stays if the event is undone: a signed call
// with this number may still exist.
func (ex *execution) markUsed(b *Config, e *Event) error {
	return ex.Set(bridgeItemKey(b.Name, bridgeUsed, e.Withdrawal), []byte{bridgeLayout})
}

// skipUsedNumbers advances the number of the next withdrawal to one without a mark.
func (ex *execution) skipUsedNumbers(b *Config, p *bridgeProgress) error {
	for {
		_, used, err := ex.Get(bridgeItemKey(b.Name, bridgeUsed, p.nextWithdrawal))
		if err != nil || !used {
			return err
		}
		ex.Charge(1)
		p.nextWithdrawal++
	}
}

// addMissing changes the loss of an asset by an amount, which may be negative.
func (t *Divergence) addMissing(asset string, amount *big.Int) {
	if t.Missing == nil {
		t.Missing = map[string]*big.Int{}
	}
	t.Missing[asset] = new(big.Int).Add(cmp.Or(t.Missing[asset], new(big.Int)), amount)
	if t.Missing[asset].Sign() == 0 {
		delete(t.Missing, asset)
	}
}

func negative(a chain.Amount) *big.Int { return new(big.Int).Neg(a.Big()) }

// cover burns a holding, but no more than is missing (PROTOCOL B22). It fails if the account has less.
func (ex *execution) cover(t *Divergence, h Holding) error {
	missing := t.Missing[h.Asset]
	if missing == nil || missing.Sign() < 0 {
		return nil
	}
	if missing.Cmp(h.Amount.Big()) < 0 {
		h.Amount = chain.AmountFromBytes32([32]byte(missing.FillBytes(make([]byte, 32))))
	}
	t.addMissing(h.Asset, negative(h.Amount))
	return ex.Burn(h.Account, h.Asset, h.Amount)
}

// coverByDeposit uses a deposit to the loss account for what is missing.
func (ex *execution) coverByDeposit(b *Config, deposit Holding) error {
	t, err := ex.divergence(b)
	if err != nil || deposit.Amount.IsZero() || deposit.Account != t.LossAccount {
		return err
	}
	return errors.Join(ex.cover(t, deposit), ex.setDivergence(b, t))
}
