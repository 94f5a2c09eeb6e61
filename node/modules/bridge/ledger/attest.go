package ledger

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/chain/statemachine"
)

// Execute records the sender's votes for events that have not been executed yet, and then executes those that have
// reached a quorum (PROTOCOL B3).
func (m *AttestMessage) Execute(h statemachine.Host) error {
	ex := &execution{Host: h}
	now, b, err := ex.bridge(m.Bridge)
	if err != nil {
		return err
	}
	listener, _ := ex.sender().EVMAddress()
	if !hasAddress(&now.listeners, listener) {
		return errors.New("sender is not a listener of this bridge")
	}
	p, err := ex.progress(b)
	if err != nil {
		return err
	}
	next := p.Events + 1
	if last := m.Events[len(m.Events)-1].ID; last > next && last-next > maxBridgeItems {
		return errors.New("cannot vote for an event more than 256 ahead of the next event")
	}
	newVotes := 0
	for _, e := range m.Events {
		if e.ID < next {
			continue
		}
		voted, err := ex.recordVote(b, e, listener, &now.listeners)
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

// recordVote records a listener's vote for event e, replacing its earlier vote for the same id. It returns false if the
// vote is unchanged.
func (ex *execution) recordVote(b *Config, e Event, listener ethsig.Address, listeners *chain.SignerSet) (bool, error) {
	key := bridgeItemKey(b.Name, bridgeEvents, e.ID)
	before, err := ex.eventVariants(key, e.ID)
	if err != nil {
		return false, err
	}
	var after []eventVariant
	found := -1
	for _, v := range before {
		if v.event == e && slices.Contains(v.voters, listener) {
			return false, nil
		}
		// Also drop the votes of removed listeners, so that the entry holds at most one vote per current member.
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

// eventVariants returns the competing versions of a pending event with their voters, or nil if nobody has voted for it.
func (ex *execution) eventVariants(key []byte, id uint64) ([]eventVariant, error) {
	data, ok, err := ex.Get(key)
	if err != nil || !ok {
		return nil, err
	}
	variants, ok := decodeVariants(id, data)
	invariant(ok, "malformed votes for event %d in the state", id)
	return variants, nil
}

// executeBridgeEvents executes pending events in id order, until it reaches one that lacks a quorum of votes or has to
// wait for a rotation (PROTOCOL B2).
func (ex *execution) executeBridgeEvents(b *Config, now *params) error {
	p, err := ex.progress(b)
	if err != nil {
		return err
	}
	before := p.Events
	for {
		key := bridgeItemKey(b.Name, bridgeEvents, p.Events+1)
		variants, err := ex.eventVariants(key, p.Events+1)
		if err != nil {
			return err
		}
		i := slices.IndexFunc(variants, func(v eventVariant) bool { return ex.hasListenerQuorum(&v, &now.listeners) })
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

// awaitsRotation reports whether e installs keys or settings that the chain has not adopted yet. Such an event must
// wait for the rotate message, because a subsequent deposit of a newly added token could not be credited and would be
// lost (PROTOCOL B21).
func (p *Progress) awaitsRotation(b *Config, e *Event, now *params) bool {
	if e.Kind != KindConfigured || e.Version <= p.KeysVersion {
		return false
	}
	sets := now.sets(b)
	return e.Sets != sets.Hash()
}

func (ex *execution) hasListenerQuorum(v *eventVariant, listeners *chain.SignerSet) bool {
	return hasQuorum(listeners, v.voters)
}

// executeBridgeEvent applies a contract event. It fails only on a storage error, because no event content may block
// the events that follow it.
func (ex *execution) executeBridgeEvent(b *Config, p *Progress, e *Event) error {
	p.Events = e.ID
	p.At = e.At
	p.History = e.ExtendHash(p.History)
	switch e.Kind {
	case KindDeposit:
		return ex.applyDeposit(b, p, e)
	case KindDone:
		return ex.applyDone(b, p, e)
	case KindConfigured:
		p.Version = e.Version
		p.Sets = e.Sets
		p.maybeConfirmRotation()
		return nil
	}
	panic("ledger: unknown bridge event kind: " + e.Kind)
}

// maxCreditBits is the maximum bit length of a deposit that is credited, which ensures that the sum of all deposits
// fits in a [chain.Amount]. Otherwise malicious listeners could fabricate a shortfall too large for a resolution to
// count. The limit does not apply to withdrawals, which are always returned in full.
const maxCreditBits = 192

// applyDeposit applies an event of [KindDeposit].
func (ex *execution) applyDeposit(b *Config, p *Progress, e *Event) error {
	fields := BridgeEventFields{Bridge: b.Name, ID: e.ID, Account: e.Account, Amount: e.Amount}
	asset := b.assetByToken(e.Token)
	if asset != nil {
		fields.Asset = asset.Asset
	}
	if asset == nil || e.Amount.Big().BitLen() > maxCreditBits {
		ex.emitSurplus(fields, e.Token)
		return nil
	}
	funds := p.funds(b, e.Token)
	funds.Held = saturatingAdd(funds.Held, e.Amount)
	return ex.credit(b, EventDeposit, fields, e.Token)
}

// applyDone applies a [KindDone] event. If no withdrawal has its payout id, the event stays in the payout's record for
// an order that is repeated later (PROTOCOL B22, B25).
func (ex *execution) applyDone(b *Config, p *Progress, e *Event) error {
	if funds := p.funds(b, e.Token); funds != nil && e.Paid {
		funds.Held = saturatingSub(funds.Held, e.Amount)
	}
	r, err := ex.payout(b, e.Payout)
	if err != nil || r.Event != nil { // only malicious listeners report a second event
		return err
	}
	r.Event, r.resolutions = e, p.Resolutions
	if r.Withdrawal == 0 {
		return errors.Join(ex.setPayout(b, e.Payout, r), ex.saveDone(b, e, nil))
	}
	w, err := b.loadWithdrawal(ex.Get, r.Withdrawal)
	if err != nil || w == nil {
		return ex.Fail(cmp.Or(err, fmt.Errorf("%w: payout %s", statemachine.ErrBadState, e.Payout)))
	}
	return ex.closeWithdrawal(b, p, w, r)
}

// closeWithdrawal closes w with the event in r. The contract accepts each payout id only once, so w is closed even if
// the contract made a different payment under it. In that case the amount is refunded (PROTOCOL B4, B22).
func (ex *execution) closeWithdrawal(b *Config, p *Progress, w *Withdrawal, r *Payout) error {
	e, outcome := r.Event, OutcomeReturned
	matches := w.matchesPayment(e)
	if e.Paid && matches {
		outcome = OutcomePaid
	} else if e.Paid {
		outcome = OutcomeConflict
	}
	r.claimed = outcome == OutcomePaid
	if err := errors.Join(ex.Set(withdrawalKey(b.Name, w.ID), nil), ex.recordResult(b, w.ID, e, outcome),
		ex.setPayout(b, w.Payout, r), ex.saveDone(b, e, w)); err != nil {
		return err
	}
	funds := p.funds(b, w.Token)
	funds.Open = saturatingSub(funds.Open, w.Amount)
	if outcome == OutcomePaid {
		ex.adjustToPayment(b, w, e.Amount)
	}
	if matches {
		ex.forwardFee(b, w, e.Payer)
	}
	switch outcome {
	case OutcomePaid:
		funds.Returned = 0
		ex.Emit(EventPaid, w.eventFields(b))
		return ex.Err()
	case OutcomeConflict:
		return ex.credit(b, EventConflict, w.eventFields(b), w.Token)
	default:
		funds.Returned++
		return ex.credit(b, EventReturned, w.eventFields(b), w.Token)
	}
}

// adjustToPayment accounts for a payment that was signed with another fee than w has. If the contract has paid less,
// the account gets the difference. If it has paid more, the difference comes out of the fee. An event must never block
// later events, so whatever cannot be minted or burned remains as a surplus or a shortfall.
func (ex *execution) adjustToPayment(b *Config, w *Withdrawal, paid chain.Amount) {
	if less := saturatingSub(w.Amount, paid); !less.IsZero() {
		_ = ex.Mint(w.Account, w.Asset, less)
	}
	fee := saturatingSub(w.Fee, saturatingSub(paid, w.Amount))
	if fee != w.Fee {
		_ = ex.Burn(b.FeeAccount, w.Asset, saturatingSub(w.Fee, fee))
	}
	w.Amount, w.Fee = paid, fee
}

// forwardFee transfers the fee of a closed withdrawal from the fee account to the account of the address that paid the
// gas (PROTOCOL B18). If the fee account has already spent the fee or the payer cannot receive it, the transfer is
// skipped, because an event must never block the events that follow it.
func (ex *execution) forwardFee(b *Config, w *Withdrawal, payer ethsig.Address) {
	if !w.Fee.IsZero() && !payer.IsZero() {
		_ = ex.Transfer(chain.EventFee, b.FeeAccount, chain.EVMAccount(payer), w.Asset, w.Fee)
	}
}

// credit mints the amount into the event's account, falling back to the fee account. The fallback is needed because
// anyone can fill an account up to its asset limit, or deposit to a key that is not a valid account. If neither
// account can receive the amount, it stays in the contract as a surplus.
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
