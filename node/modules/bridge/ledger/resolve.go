package ledger

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/node/chain"
)

const (
	resolveType = "resolve"

	// MaxUndoneEvents is how many events one [ResolveMessage] can undo.
	MaxUndoneEvents = 4096
	// MaxListed bounds each of its lists.
	MaxListed = maxBridgeItems
)

// ResolveMessage is a vote to end the stop of a bridge. It takes effect when all three groups have sent the same
// message (PROTOCOL B21).
type ResolveMessage struct {
	Bridge string `json:"bridge"`
	// Resolutions is the number of earlier ones.
	Resolutions uint64 `json:"resolutions"`
	// Events is the newest event that the voter has examined, and History the chain's hash up to it. Unordered payments
	// up to this event no longer stop the bridge.
	Events  uint64     `json:"events"`
	History block.Hash `json:"history"`
	// Keep is the newest of these events that stays. The others are undone, and their credits become missing.
	Keep uint64 `json:"keep"`
	// Void has open withdrawals that are to return to their accounts, where a later vote can take them.
	Void []uint64 `json:"void,omitempty"`
	// Take is burnt in this order, until nothing is missing.
	Take []Holding `json:"take,omitempty"`
	// LossAccount is the account whose deposits cover the rest, until the next resolution. Zero means none.
	LossAccount chain.PublicKey `json:"loss_account,omitzero"`
}

// resolvedFields has the fields of [EventResolved].
type resolvedFields struct {
	Bridge      string          `json:"bridge"`
	Keep        uint64          `json:"keep"`
	Undone      uint64          `json:"undone"`
	LossAccount chain.PublicKey `json:"loss_account"`
}

// MarshalJSON returns the message.
func (m ResolveMessage) MarshalJSON() ([]byte, error) {
	type fields ResolveMessage
	return marshalMessage(resolveType, fields(m))
}

func decodeResolve(f *chain.Fields) (chain.ModuleMessage, error) {
	m, err := chain.ReadFields[ResolveMessage](f)
	if n := max(len(m.Void), len(m.Take)); err == nil && n > MaxListed {
		err = fmt.Errorf("a list has %d entries, at most %d", n, MaxListed)
	}
	return &m, err
}

// Execute records a vote, and resolves the divergence when all groups agree.
func (m *ResolveMessage) Execute(h chain.Host) error {
	ex := &execution{Host: h}
	now, b, err := ex.bridge(m.Bridge)
	if err != nil {
		return err
	}
	if now.groupOf(ex.sender()) < 0 {
		return errors.New("not a bridge signer")
	}
	p, err := ex.bridgeProgress(b)
	if err != nil {
		return err
	}
	t, err := ex.divergence(b)
	if err != nil {
		return err
	}
	if err := m.check(ex, p, t); err != nil {
		return err
	}
	voter, _ := ex.sender().EVMAddress()
	voters, err := t.vote(voter, m, now)
	if err != nil {
		return err
	}
	agree := now.agreeing(voters)
	if agree < 3 {
		return ex.setDivergence(b, t)
	}
	if err := m.apply(ex, b, p, t); err != nil {
		return err
	}
	sets := b.sets(now.bridgeProcessor, &now.listeners, &now.approvers)
	t.Unconfirmed = sets.Hash()
	t.UnconfirmedVersion = now.bridgeVersion
	t.confirm(p)
	return ex.setDivergence(b, t)
}

// confirm ends [Divergence.Unconfirmed] if the contract has these keys after its newest executed event. An earlier
// version does not count: a resolution can return to the time of keys that have been replaced since.
func (t *Divergence) confirm(p *bridgeProgress) {
	if t.Unconfirmed == p.sets && p.version >= t.UnconfirmedVersion {
		t.Unconfirmed = block.Hash{}
		t.UnconfirmedVersion = 0
	}
}

// confirmResolution applies new sets of the contract to [Divergence.Unconfirmed].
func (ex *execution) confirmResolution(b *Config, p *bridgeProgress) error {
	t, err := ex.divergence(b)
	if err != nil || t.Resolutions == 0 {
		return err
	}
	t.confirm(p)
	return ex.setDivergence(b, t)
}

// vote sets the vote of a key in place of its earlier one, and drops those of keys that have left. It returns the keys
// that have voted for m.
func (t *Divergence) vote(voter ethsig.Address, m *ResolveMessage, now *params) ([]ethsig.Address, error) {
	text, err := json.Marshal(m)
	invariant(err == nil, "encode %s: %v", resolveType, err)
	own := ResolveVote{voter, sha256.Sum256(text)}
	if slices.Contains(t.Votes, own) {
		return nil, errNothingNew
	}
	t.Votes = append(slices.DeleteFunc(t.Votes, func(v ResolveVote) bool {
		return v.Voter == voter || now.groupOf(chain.EVMAccount(v.Voter)) < 0
	}), own)
	var voters []ethsig.Address
	for _, v := range t.Votes {
		if v.For == own.For {
			voters = append(voters, v.Voter)
		}
	}
	return voters, nil
}

// check rejects a vote that is not about the present state. A vote that undoes nothing stays valid after further
// events: otherwise anybody could prevent it with deposits.
func (m *ResolveMessage) check(ex *execution, p *bridgeProgress, t *Divergence) error {
	var history block.Hash
	if m.Events > 0 && m.Events <= p.events {
		r, err := readBridgeRecord(ex.Get, m.Bridge, m.Events)
		if err != nil {
			return ex.Fail(err)
		}
		history = r.History()
	}
	undoes := m.Keep < m.Events
	switch {
	case m.Resolutions != t.Resolutions, m.History != history, m.Events > p.events, undoes && m.Events < p.events:
		return errors.New("the bridge has changed since it was examined")
	case m.Keep > m.Events || m.Events-m.Keep > MaxUndoneEvents:
		return fmt.Errorf("keep is not among the newest %d events", MaxUndoneEvents)
	case !undoes && !t.unresolved():
		return errors.New("nothing to resolve")
	}
	return nil
}

func (m *ResolveMessage) apply(ex *execution, b *Config, p *bridgeProgress, t *Divergence) error {
	t.Resolutions++
	t.Votes = nil
	t.LossAccount = m.LossAccount
	if len(t.Unordered) < MaxListed || t.Unordered[1] <= m.Events { // otherwise the vote ends in the gap of a full list
		t.Unordered = slices.DeleteFunc(t.Unordered, func(id uint64) bool { return id <= m.Events })
	}
	ex.Emit(EventResolved, resolvedFields{m.Bridge, m.Keep, m.Events - m.Keep, m.LossAccount})
	// Pending votes may continue a wrong history. Honest listeners send theirs again.
	if err := ex.deleteAll(bridgeKey(b.Name + bridgeEvents)); err != nil {
		return err
	}
	for range m.Events - m.Keep {
		if err := ex.undo(b, p, t); err != nil {
			return err
		}
	}
	for _, id := range m.Void {
		if err := ex.void(b, id); err != nil {
			return err
		}
	}
	for _, h := range m.Take {
		if b.asset(h.Asset) == nil {
			return errors.New("take: asset is not of this bridge")
		}
		if err := ex.cover(t, h); err != nil {
			return fmt.Errorf("take from %s: %w", h.Account, err)
		}
	}
	return ex.Set(bridgeKey(b.Name), p.encode())
}

// undo returns the bridge to the state before its newest event. A credit stays in its account, and becomes missing.
func (ex *execution) undo(b *Config, p *bridgeProgress, t *Divergence) error {
	r, err := readBridgeRecord(ex.Get, b.Name, p.events)
	if err != nil {
		return ex.Fail(err)
	}
	e := &r.Event
	t.BookUndone(b, r)
	w := r.Withdrawal(b)
	if w != nil {
		payer := chain.EVMAccount(e.Payer)
		if r.feeForwarded && ex.Transfer(chain.EventFee, payer, b.FeeAccount, w.Asset, w.Fee) != nil {
			w.Fee = chain.Amount{} // the payer has spent it, and the fee account does not pay twice
		}
		r.removed = w.encode()
		if err := ex.Set(bridgeItemKey(b.Name, bridgeEnds, w.ID), nil); err != nil {
			return err
		}
		ex.Emit(EventReopened, w.eventFields(b))
	}
	if r.removed != nil {
		err = ex.restore(e.removedKey(b.Name), r.removed)
	}
	r.before.nextWithdrawal = p.nextWithdrawal
	*p = r.before
	return errors.Join(err, ex.Set(RecordKey(b.Name, e.ID), nil))
}

// restore sets an entry that an undone event has removed, unless there is a newer one: two groups may have replaced a
// signed call for new keys by the signed call that takes them back.
func (ex *execution) restore(key, value []byte) error {
	if _, newer, err := ex.Get(key); newer || err != nil {
		return err
	}
	return ex.Set(key, value)
}

// void revokes a withdrawal, unless it has ended. Its fee stays in the fee account, where a vote can take it.
func (ex *execution) void(b *Config, id uint64) error {
	w, err := b.withdrawal(ex.Get, id)
	if err != nil {
		return ex.Fail(err)
	}
	if w == nil || w.Void {
		return nil
	}
	w.Void = true
	w.Approvals = nil
	w.Fee = chain.Amount{}
	return ex.setWithdrawal(b, w)
}
