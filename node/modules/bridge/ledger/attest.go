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
	p, err := ex.bridgeProgress(b)
	if err != nil {
		return err
	}
	next := p.events + 1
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
	p, err := ex.bridgeProgress(b)
	if err != nil {
		return err
	}
	if t, err := ex.divergence(b); err != nil || t.Diverged { // the history stays fixed for those who resolve it
		return err
	}
	before := p.events
	for {
		key := bridgeItemKey(b.Name, bridgeEvents, p.events+1)
		variants, err := ex.variants(key, p.events+1)
		if err != nil {
			return err
		}
		i := slices.IndexFunc(variants, func(v eventVariant) bool { return ex.elected(&v, &now.listeners) })
		waits := i < 0
		if !waits {
			if waits, err = ex.awaitsChange(b, &variants[i].event); err != nil {
				return err
			}
		}
		if waits {
			if p.events == before {
				return nil
			}
			return ex.Set(bridgeKey(b.Name), p.encode())
		}
		if err := ex.Set(key, nil); err != nil {
			return err
		}
		if err := ex.recordOutvoted(b, variants, i); err != nil {
			return err
		}
		if err := ex.executeAndRecord(b, p, &variants[i]); err != nil {
			return err
		}
	}
}

func (ex *execution) elected(v *eventVariant, listeners *chain.SignerSet) bool {
	return hasQuorum(listeners, v.voters)
}

// executeBridgeEvent applies an event. Only an error of the store stops it: whatever the event contains, the events
// behind it must not wait.
func (ex *execution) executeBridgeEvent(b *Config, p *bridgeProgress, r *Record) error {
	e := &r.Event
	switch e.Kind {
	case KindDeposit:
		fields := BridgeEventFields{Bridge: b.Name, ID: e.ID, Account: e.Account, Amount: e.Amount}
		if asset := b.token(e.Token); asset != nil {
			fields.Asset = asset.Asset
		}
		if err := ex.credit(b, r, EventDeposit, fields, e.Token); err != nil {
			return err
		}
		return ex.coverByDeposit(b, r.Credit(b))
	case KindDone:
		return ex.endWithdrawal(b, r)
	case KindConfigured:
		// Only an invented event has a lower version.
		p.version = max(p.version, e.Version)
		p.sets = e.Sets
		if err := ex.confirmResolution(b, p); err != nil {
			return err
		}
		return ex.Set(bridgeItemKey(b.Name, bridgeRotations, e.Version), nil)
	}
	panic("ledger: unknown event of a bridge: " + e.Kind)
}

// endWithdrawal applies an event of [KindDone]. The contract uses a number once, so an open withdrawal with this number
// ends even if the contract has executed another signed call (PROTOCOL B4, B24).
func (ex *execution) endWithdrawal(b *Config, r *Record) error {
	e := &r.Event
	w := r.Withdrawal(b)
	if !r.Unordered(b) {
		r.feeForwarded = ex.forwardFee(b, w, e.Payer)
	} else if err := ex.bookUnordered(b, e); err != nil {
		return err
	}
	if w == nil {
		return ex.markUsed(b, e)
	}
	paid := e.Paid && w.Orders(e)
	if err := errors.Join(ex.Err(), ex.Set(WithdrawalKey(b.Name, w.ID), nil), ex.recordEnd(b, e, paid)); err != nil {
		return err
	}
	if paid {
		ex.Emit(EventPaid, w.eventFields(b))
		return nil
	}
	return ex.credit(b, r, EventReturned, w.eventFields(b), w.Token)
}

// maxCreditBits bounds a deposit, so that the sum of all deposits fits an [chain.Amount]. Otherwise lying listeners
// could invent more than a resolution can count. A withdrawal can be larger, and returns in full.
const maxCreditBits = 192

// credit creates an amount in the account of an event, or else in the fee account: anybody can fill an account with
// other assets, or deposit to a key that is no account. An amount that neither can receive stays in the contract as a
// surplus.
func (ex *execution) credit(b *Config, r *Record, typ string, fields BridgeEventFields, token ethsig.Address) error {
	for _, to := range []chain.PublicKey{fields.Account, b.FeeAccount} {
		if typ == EventDeposit && fields.Amount.Big().BitLen() > maxCreditBits {
			break
		}
		err := ex.Mint(to, fields.Asset, fields.Amount) // a token that is not of this bridge has no name
		if ex.Err() != nil {
			return ex.Err()
		}
		if err == nil {
			fields.Account = to
			ex.Emit(typ, fields)
			r.Credited = to
			return nil
		}
	}
	fields.Token = &token
	ex.Emit(EventSurplus, fields)
	return nil
}
