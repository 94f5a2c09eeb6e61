package chain

import (
	"errors"
	"slices"

	"github.com/baton-ha/baton/blockstore/ethsig"
)

// execute counts the votes for the events that are not executed yet (PROTOCOL B3).
func (m *AttestMessage) execute(r *execution, ctx *Context) error {
	now, err := r.params()
	if err != nil {
		return err
	}
	b := findBridge(now.bridges, m.Bridge)
	listener, _ := ctx.tx.sender.EVMAddress()
	switch {
	case b == nil:
		return noBridge(m.Bridge)
	case !now.listeners.hasAddress(listener):
		return errors.New("not a listener")
	}
	p, err := r.overlay.bridgeProgress(b)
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
		voted, err := r.vote(b, e, listener, &now.listeners)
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
	return r.executeBridgeEvents(ctx, b, now)
}

// vote sets a listener's vote for an event, in place of its earlier one. It returns false if that is the same.
func (ex *execution) vote(b *BridgeConfig, e BridgeEvent, listener ethsig.Address, listeners *SignerSet) (bool, error) {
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
			return a == listener || !listeners.hasAddress(a)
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
	return true, ex.overlay.set(key, encodeVariants(after))
}

// variants returns the votes for an event, none if there is no entry.
func (ex *execution) variants(key []byte, id uint64) ([]eventVariant, error) {
	data, ok, err := ex.overlay.get(key)
	if err != nil || !ok {
		return nil, err
	}
	variants, ok := decodeVariants(id, data)
	invariant(ok, "malformed votes for event %d in the state", id)
	return variants, nil
}

// executeBridgeEvents executes events in the order of their ids, as long as the next one has the votes of a quorum
// (PROTOCOL B2).
func (ex *execution) executeBridgeEvents(ctx *Context, b *BridgeConfig, now *params) error {
	p, err := ex.overlay.bridgeProgress(b)
	if err != nil {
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
		if i < 0 {
			if p.events == before {
				return nil
			}
			return ex.overlay.set(bridgeKey(b.Name), p.encode())
		}
		e := &variants[i].event
		p.events = e.ID
		p.at = e.At
		p.history = e.Extend(p.history)
		if err := ex.overlay.set(key, nil); err != nil {
			return err
		}
		if err := ex.executeBridgeEvent(ctx, b, p, e); err != nil {
			return err
		}
	}
}

func (ex *execution) elected(v *eventVariant, listeners *SignerSet) bool {
	votes := 0
	for _, a := range v.voters {
		if listeners.hasAddress(a) {
			votes++
		}
	}
	return votes >= listeners.Quorum
}

// executeBridgeEvent applies an event. Only an error of the store stops it: whatever the event contains, the events
// behind it must not wait.
func (ex *execution) executeBridgeEvent(ctx *Context, b *BridgeConfig, p *bridgeProgress, e *BridgeEvent) error {
	switch e.Kind {
	case EventDeposit:
		fields := bridgeEventFields{Bridge: b.Name, ID: e.ID, Account: e.Account, Amount: e.Amount}
		if asset := b.token(e.Token); asset != nil {
			fields.Asset = asset.Asset
		}
		return ex.credit(ctx, b, EventBridgeDeposit, fields, e.Token)
	case EventDone:
		w, err := b.withdrawal(ex.overlay.get, e.Withdrawal)
		if err != nil {
			return ex.overlay.fail(err)
		}
		if w == nil {
			return nil
		}
		if err := ex.overlay.set(bridgeItemKey(b.Name, bridgeWithdrawals, w.ID), nil); err != nil {
			return err
		}
		if e.Paid {
			ctx.emitOwn(EventBridgePaid, w.eventFields(b))
			return nil
		}
		return ex.credit(ctx, b, EventBridgeReturned, w.eventFields(b), w.Token)
	case EventConfigured:
		p.version = e.Version
		return ex.overlay.set(bridgeItemKey(b.Name, bridgeRotations, e.Version), nil)
	}
	panic("chain: unknown event of a bridge: " + e.Kind)
}

// credit creates an amount in the account of an event, or else in the fee account: anybody can fill an account with
// other assets, or deposit to a key that is no account. An amount that neither can receive stays in the contract as a
// surplus.
func (ex *execution) credit(ctx *Context, b *BridgeConfig, typ string, fields bridgeEventFields,
	token ethsig.Address,
) error {
	for _, to := range []PublicKey{fields.Account, b.FeeAccount} {
		err := ex.overlay.mint(to, fields.Asset, fields.Amount) // a token that is not of this bridge has no name
		if ex.overlay.err != nil {
			return ex.overlay.err
		}
		if err == nil {
			fields.Account = to
			ctx.emitOwn(typ, fields)
			return nil
		}
	}
	fields.Token = &token
	ctx.emitOwn(EventBridgeSurplus, fields)
	return nil
}
