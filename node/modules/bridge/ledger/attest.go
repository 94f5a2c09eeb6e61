package ledger

import (
	"errors"
	"slices"

	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/node/chain"
)

// Execute counts the votes for the events that are not executed yet (PROTOCOL B3).
func (m *AttestMessage) Execute(h chain.Host) error {
	ex := &execution{Host: h}
	now, b, err := ex.bridge(m.Bridge)
	if err != nil {
		return err
	}
	listener, _ := ex.sender().EVMAddress()
	if !hasAddress(&now.listeners, listener) {
		return errors.New("not a listener")
	}
	p, err := ex.progress(b)
	if err != nil {
		return err
	}
	next := p.Events + 1
	if last := m.Events[len(m.Events)-1].ID; last > next && last-next > maxBridgeItems {
		return errors.New("more than 256 ahead of the next event")
	}
	newVotes := 0
	for _, e := range m.Events {
		if e.ID < next {
			continue
		}
		voted, err := ex.vote(b, e, listener, &now.listeners)
		if err != nil {
			return err
		}
		if voted {
			newVotes++
		}
	}
	if newVotes == 0 {
		return errNothingNew
	}
	return ex.executeBridgeEvents(b, now)
}

// vote sets a listener's vote for an event, in place of its earlier one. It returns false if that is the same.
func (ex *execution) vote(b *Config, e Event, listener ethsig.Address, listeners *chain.SignerSet) (bool, error) {
	key := bridgeItemKey(b.Name, bridgeEvents, e.ID)
	before, err := ex.variants(key, e.ID)
	if err != nil {
		return false, err
	}
	var after []eventVariant
	found := -1
	for _, v := range before {
		if v.event == e && slices.Contains(v.voters, listener) {
			return false, nil
		}
		// Without the votes of listeners that have left, the entry has at most one for each member.
		v.voters = slices.DeleteFunc(v.voters, func(a ethsig.Address) bool {
			return a == listener || !hasAddress(listeners, a)
		})
		if v.event == e {
			found = len(after)
		} else if len(v.voters) == 0 {
			continue
		}
		after = append(after, v)
	}
	if found < 0 {
		found = len(after)
		after = append(after, eventVariant{event: e})
	}
	after[found].voters = append(after[found].voters, listener)
	return true, ex.Set(key, encodeVariants(after))
}

// variants returns the votes for an event, none if there is no entry.
func (ex *execution) variants(key []byte, id uint64) ([]eventVariant, error) {
	data, ok, err := ex.Get(key)
	if err != nil || !ok {
		return nil, err
	}
	variants, ok := decodeVariants(id, data)
	invariant(ok, "malformed votes for event %d in the state", id)
	return variants, nil
}

// executeBridgeEvents executes events in the order of their ids, as long as the next one has the votes of a quorum
// (PROTOCOL B2).
func (ex *execution) executeBridgeEvents(b *Config, now *params) error {
	p, err := ex.progress(b)
	if err != nil {
		return err
	}
	before := p.Events
	for {
		key := bridgeItemKey(b.Name, bridgeEvents, p.Events+1)
		variants, err := ex.variants(key, p.Events+1)
		if err != nil {
			return err
		}
		i := slices.IndexFunc(variants, func(v eventVariant) bool { return ex.elected(&v, &now.listeners) })
		if i < 0 || p.awaitsRotation(b, &variants[i].event, now) {
			if p.Events == before {
				return nil
			}
			return ex.setProgress(b, p)
		}
		if err := ex.Set(key, nil); err != nil {
			return err
		}
		if err := ex.recordOutvoted(b, variants, i); err != nil {
			return err
		}
		if err := ex.executeBridgeEvent(b, p, &variants[i].event); err != nil {
			return err
		}
		if err := ex.Set(ProgressKey(b.Name, p.Events), p.encode()); err != nil {
			return err
		}
	}
}

// awaitsRotation reports whether an event has newer and other sets than the chain. A deposit of a new token behind it
// would be lost (PROTOCOL B21).
func (p *Progress) awaitsRotation(b *Config, e *Event, now *params) bool {
	if e.Kind != KindConfigured || e.Version <= p.KeysVersion {
		return false
	}
	sets := now.sets(b)
	return e.Sets != sets.Hash()
}

func (ex *execution) elected(v *eventVariant, listeners *chain.SignerSet) bool {
	return hasQuorum(listeners, v.voters)
}

// executeBridgeEvent applies an event. Only an error of the store stops it: whatever the event contains, the events
// behind it must not wait.
func (ex *execution) executeBridgeEvent(b *Config, p *Progress, e *Event) error {
	p.Events = e.ID
	p.At = e.At
	p.History = e.Extend(p.History)
	switch e.Kind {
	case KindDeposit:
		return ex.deposit(b, p, e)
	case KindDone:
		return ex.endWithdrawal(b, p, e)
	case KindConfigured:
		p.Version = e.Version
		p.Sets = e.Sets
		p.confirm()
		return nil
	}
	panic("ledger: unknown event of a bridge: " + e.Kind)
}

// maxCreditBits bounds a deposit, so that the sum of all deposits fits a [chain.Amount]. Otherwise lying listeners
// could invent more than a resolution can count. A withdrawal can be larger, and returns in full.
const maxCreditBits = 192

// deposit applies an event of [KindDeposit].
func (ex *execution) deposit(b *Config, p *Progress, e *Event) error {
	fields := BridgeEventFields{Bridge: b.Name, ID: e.ID, Account: e.Account, Amount: e.Amount}
	asset := b.token(e.Token)
	if asset != nil {
		fields.Asset = asset.Asset
	}
	if asset == nil || e.Amount.Big().BitLen() > maxCreditBits {
		ex.emitSurplus(fields, e.Token)
		return nil
	}
	funds := p.funds(b, e.Token)
	funds.Held = plus(funds.Held, e.Amount)
	return ex.credit(b, EventDeposit, fields, e.Token)
}

// endWithdrawal applies an event of [KindDone]. The contract uses a number once, so an open withdrawal with this number
// ends even if the contract has executed another signed call (PROTOCOL B4, B22).
func (ex *execution) endWithdrawal(b *Config, p *Progress, e *Event) error {
	if funds := p.funds(b, e.Token); funds != nil && e.Paid {
		funds.Held = minus(funds.Held, e.Amount)
	}
	w, err := b.withdrawal(ex.Get, e.Withdrawal)
	if err != nil {
		return ex.Fail(err)
	}
	if w == nil { // later withdrawals skip this number
		return ex.Set(bridgeItemKey(b.Name, bridgeUsed, e.Withdrawal), []byte{bridgeLayout})
	}
	if w.Orders(e) {
		ex.forwardFee(b, w, e.Payer)
	}
	paid := e.Paid && w.Orders(e)
	if err := errors.Join(ex.Err(), ex.Set(withdrawalKey(b.Name, w.ID), nil), ex.recordEnd(b, e, paid)); err != nil {
		return err
	}
	funds := p.funds(b, w.Token)
	funds.Open = minus(funds.Open, w.Amount)
	if err := ex.keepEnded(b, e, *w); err != nil {
		return err
	}
	if paid {
		funds.Returned = 0
		ex.Emit(EventPaid, w.eventFields(b))
		return nil
	}
	funds.Returned++
	return ex.credit(b, EventReturned, w.eventFields(b), w.Token)
}

// forwardFee moves the fee of an ended withdrawal to the account of the address that has paid the gas (PROTOCOL B18).
// Nothing moves if the fee account has spent the fee, or if the payer cannot receive it: no event may stop those behind
// it.
func (ex *execution) forwardFee(b *Config, w *Withdrawal, payer ethsig.Address) {
	if !w.Fee.IsZero() && !payer.IsZero() {
		_ = ex.Transfer(chain.EventFee, b.FeeAccount, chain.EVMAccount(payer), w.Asset, w.Fee)
	}
}

// credit creates an amount in the account of an event, or else in the fee account: anybody can fill an account with
// other assets, or deposit to a key that is no account. An amount that neither can receive stays in the contract as a
// surplus.
func (ex *execution) credit(b *Config, typ string, fields BridgeEventFields, token ethsig.Address) error {
	for _, to := range []chain.PublicKey{fields.Account, b.FeeAccount} {
		err := ex.Mint(to, fields.Asset, fields.Amount)
		if ex.Err() != nil {
			return ex.Err()
		}
		if err == nil {
			fields.Account = to
			ex.Emit(typ, fields)
			return nil
		}
	}
	ex.emitSurplus(fields, token)
	return nil
}

func (ex *execution) emitSurplus(fields BridgeEventFields, token ethsig.Address) {
	fields.Token = &token
	ex.Emit(EventSurplus, fields)
}
