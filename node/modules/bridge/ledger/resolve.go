package ledger

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/codec"
	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/chain/statemachine"
)

// ResolveMessage is a vote to repair a bridge by rolling back its event history, burning amounts to cover a shortfall,
// or both. It replaces the sender's earlier vote, and takes effect once all three groups have sent an identical
// message (PROTOCOL B19).
type ResolveMessage struct {
	Bridge string `json:"bridge"`
	// Resolutions must equal the number of resolutions that the bridge has already executed.
	Resolutions uint64 `json:"resolutions"`
	// From is the first event to drop, which the listeners must then attest again, or 0 to drop nothing. History is
	// the running hash of all events before From. Amounts that the dropped events credited stay in their accounts.
	From    uint64     `json:"from,omitempty"`
	History block.Hash `json:"history,omitzero"`
	// Burn lists at most 256 amounts, which are burned in order until the shortfall is covered.
	Burn []Burn `json:"burn,omitempty"`
	// Settle lists at most 256 unmatched payouts whose cost this resolution assigns. If one of their orders is repeated
	// later, it is closed as paid without a debit (PROTOCOL B26).
	Settle []block.Hash `json:"settle,omitempty"`
}

// Burn is an amount to burn from either an account or an open withdrawal.
type Burn struct {
	Account    chain.PublicKey `json:"account,omitzero"`
	Withdrawal uint64          `json:"withdrawal,omitempty"`
	Asset      string          `json:"asset"`
	Amount     chain.Amount    `json:"amount"`
}

// resolvedFields contains the fields of an [EventResolved] event.
type resolvedFields struct {
	Bridge string `json:"bridge"`
	From   uint64 `json:"from"`
}

// MarshalJSON encodes the message, including its "type" field.
func (m ResolveMessage) MarshalJSON() ([]byte, error) {
	type fields ResolveMessage
	return marshalMessage(resolveType, fields(m))
}

func decodeResolve(f *chain.Fields) (statemachine.ModuleMessage, error) {
	m, err := chain.ReadFields[ResolveMessage](f)
	if err != nil {
		return nil, err
	}
	if len(m.Burn) > maxBridgeItems {
		return nil, fmt.Errorf("burn has %d entries, exceeding the maximum of %d", len(m.Burn), maxBridgeItems)
	}
	if len(m.Settle) > maxBridgeItems {
		return nil, fmt.Errorf("settle has %d entries, exceeding the maximum of %d", len(m.Settle), maxBridgeItems)
	}
	for i, x := range m.Burn {
		if (x.Account == chain.PublicKey{}) == (x.Withdrawal == 0) {
			return nil, fmt.Errorf("burn[%d]: want either an account or a withdrawal", i)
		}
	}
	return &m, nil
}

// Execute records the sender's vote, and applies the resolution once all three groups agree.
func (m *ResolveMessage) Execute(h statemachine.Host) error {
	ex := &execution{Host: h}
	now, b, err := ex.bridge(m.Bridge)
	if err != nil {
		return err
	}
	p, err := ex.progress(b)
	if err != nil {
		return err
	}
	if m.Resolutions != p.Resolutions {
		return fmt.Errorf("the chain has executed %d resolutions, not %d", p.Resolutions, m.Resolutions)
	}
	latest := p.Events
	if m.From > 0 { // p is not stored unless all groups agree
		if err := ex.rollBackEvents(m, p); err != nil {
			return err
		}
	}
	voters, err := ex.voteToResolve(m, now)
	if err != nil {
		return err
	}
	agree := now.countQuorums(voters)
	if agree < 3 {
		return nil
	}
	ex.Emit(EventResolved, resolvedFields{m.Bridge, m.From})
	for event := p.Events + 1; event <= latest; event++ {
		if err := ex.dropDone(b, p, event); err != nil {
			return err
		}
	}
	for i, id := range m.Settle {
		if err := ex.settlePayout(b, id); err != nil {
			return fmt.Errorf("settle[%d]: %w", i, err)
		}
	}
	for i, x := range m.Burn {
		if err := ex.burn(b, p, x); err != nil {
			return fmt.Errorf("burn[%d]: %w", i, err)
		}
	}
	sets := now.sets(b)
	p.Resolutions++
	p.Unconfirmed = sets.Hash()
	p.UnconfirmedVersion = p.KeysVersion
	p.maybeConfirmRotation()
	// Delete all pending votes, because they may build on the dropped history. Honest listeners will resend theirs.
	return errors.Join(ex.deletePrefix(bridgeKey(b.Name+bridgeEvents)),
		ex.deletePrefix(bridgeKey(b.Name+bridgeResolveVotes)), ex.setProgress(b, p))
}

// maybeConfirmRotation clears [Progress.Unconfirmed] if the executed events show that the contract has installed those
// keys. An earlier version with the same hash does not count, because a resolution could roll back to a time when keys
// that have since been retired were still installed.
func (p *Progress) maybeConfirmRotation() {
	if p.Unconfirmed == p.Sets && p.Version >= p.UnconfirmedVersion {
		p.Unconfirmed = [32]byte{}
		p.UnconfirmedVersion = 0
	}
}

// rollBackEvents rolls the fields of p that mirror the contract back to their values before event m.From.
func (ex *execution) rollBackEvents(m *ResolveMessage, p *Progress) error {
	if m.From > p.Events {
		return fmt.Errorf("the chain has not executed event %d", m.From)
	}
	kept, err := progressAfter(ex.Get, m.Bridge, m.From-1)
	if err != nil {
		return ex.Fail(err)
	}
	if kept.History != m.History {
		return fmt.Errorf("history hash does not match the chain's history before event %d", m.From)
	}
	p.Events = kept.Events
	p.At = kept.At
	p.History = kept.History
	p.Version = kept.Version
	p.Sets = kept.Sets
	for i := range p.Funds {
		p.Funds[i].Held = chain.Amount{} // stays zero for an asset that was added later
		if i < len(kept.Funds) {
			p.Funds[i].Held = kept.Funds[i].Held
		}
	}
	return nil
}

// saveDone saves the payout id of e and the withdrawal that e has closed, if any, so that [execution.dropDone] can undo
// the event.
func (ex *execution) saveDone(b *Config, e *Event, closed *Withdrawal) error {
	value := slices.Clone(e.Payout[:])
	if closed != nil {
		w := *closed
		w.Approvals = nil
		w.Fee = chain.Amount{} // a reopened withdrawal must not pay out its fee again
		value = append(value, w.encode()...)
	}
	return ex.Set(bridgeItemKey(b.Name, bridgeEnded, e.ID), value)
}

// dropDone removes a dropped event from the record of its payout id, if it is a [KindDone] event, and reopens the
// withdrawal that it closed. A settled payout stays settled, because the burn is not undone either.
func (ex *execution) dropDone(b *Config, p *Progress, event uint64) error {
	key := bridgeItemKey(b.Name, bridgeEnded, event)
	value, done, err := ex.Get(key)
	if !done {
		return err
	}
	in := stateReader{data: value}
	id := block.Hash(in.take(32))
	r, err := ex.payout(b, id)
	if err != nil {
		return err
	}
	r.Event, r.claimed = nil, false
	err = errors.Join(ex.Set(key, nil), ex.Set(bridgeItemKey(b.Name, bridgeUnmatched, event), nil),
		ex.setPayout(b, id, r))
	if err != nil || r.Withdrawal == 0 {
		return err
	}
	return ex.reopenWithdrawal(b, p, r.Withdrawal, in.data)
}

// reopenWithdrawal restores the withdrawal that a dropped event closed. Without this, malicious listeners could
// report a user's withdrawal as paid and fabricate a deposit of the same amount, without causing a shortfall. They
// could also report their own withdrawal as returned, and still have the contract pay it.
func (ex *execution) reopenWithdrawal(b *Config, p *Progress, id uint64, saved []byte) error {
	w, ok := b.decodeWithdrawal(id, saved)
	if !ok {
		return ex.Fail(fmt.Errorf("%w: closed withdrawal %d", statemachine.ErrBadState, id))
	}
	funds := p.funds(b, w.Token)
	funds.Open = saturatingAdd(funds.Open, w.Amount)
	funds.Returned = 0 // a genuine return will be attested and counted again
	ex.Emit(EventReopened, w.eventFields(b))
	return errors.Join(ex.Set(bridgeItemKey(b.Name, bridgeEnds, id), nil), ex.setWithdrawal(b, w))
}

// voteToResolve stores the sender's vote, and returns the current members, including the sender, that have voted for
// an identical message.
func (ex *execution) voteToResolve(m *ResolveMessage, now *params) (voters []ethsig.Address, err error) {
	text, err := json.Marshal(m)
	invariant(err == nil, "encode %s: %v", resolveType, err)
	hash := sha256.Sum256(text)
	vote := append([]byte{bridgeLayout}, hash[:]...)
	key := func(k chain.PublicKey) []byte { return append(bridgeKey(m.Bridge+bridgeResolveVotes), k[:]...) }
	var members []chain.PublicKey
	for _, group := range now.signerGroups() {
		members = append(members, group.PublicKeys...)
	}
	if !slices.Contains(members, ex.sender()) {
		return nil, errors.New("sender is not a bridge signer")
	}
	for _, k := range members {
		earlier, _, err := ex.Get(key(k))
		switch same := bytes.Equal(earlier, vote); {
		case err != nil:
			return nil, err
		case same && k == ex.sender():
			return nil, errNothingNew
		case same || k == ex.sender():
			address, _ := k.EVMAddress()
			voters = append(voters, address)
		}
	}
	return voters, ex.Set(key(ex.sender()), vote)
}

// burn applies one entry of a resolution's burn list, capped at the asset's remaining shortfall (PROTOCOL B20).
func (ex *execution) burn(b *Config, p *Progress, x Burn) error {
	asset := b.assetByName(x.Asset)
	if asset == nil {
		return fmt.Errorf("asset %s does not belong to this bridge", codec.Quote([]byte(x.Asset)))
	}
	supply, _, err := ex.Supply(x.Asset)
	if err != nil {
		return err
	}
	funds := p.funds(b, asset.Token)
	if shortfall := funds.shortfall(supply); shortfall.Cmp(x.Amount) < 0 {
		x.Amount = shortfall
	}
	switch {
	case x.Amount.IsZero():
		return nil
	case x.Withdrawal == 0:
		return ex.Burn(x.Account, x.Asset, x.Amount)
	}
	w, err := b.loadWithdrawal(ex.Get, x.Withdrawal)
	if err != nil {
		return ex.Fail(err)
	}
	if w == nil || w.Asset != x.Asset || w.Amount.Cmp(x.Amount) < 0 {
		return errors.New("withdrawal is not open, or holds less of this asset than the amount to burn")
	}
	// The withdrawal stays open even if its amount drops to zero. A payment signed earlier may still exist, so only
	// the contract can retire the id.
	w.Amount = saturatingSub(w.Amount, x.Amount)
	w.Approvals = nil
	funds.Open = saturatingSub(funds.Open, x.Amount)
	ex.Emit(EventReduced, w.eventFields(b))
	return ex.setWithdrawal(b, w)
}

// deletePrefix deletes all state entries whose keys start with prefix.
func (ex *execution) deletePrefix(prefix []byte) error {
	err := ex.Walk(prefix, func(key string, _ []byte) bool { return ex.Set([]byte(key), nil) == nil })
	return cmp.Or(err, ex.Err())
}
