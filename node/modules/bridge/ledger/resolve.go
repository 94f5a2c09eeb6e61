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
)

// ResolveMessage is a vote to end a divergence. It takes effect when two of three groups have sent the same message
// (PROTOCOL B21). On a bridge with a delay, the approvers must be one of them (B29). The chain then undoes its events
// after Keep, and the listeners attest those of the contract.
//
// A credit is taken back from the balance of its account, and then from the open withdrawals of that account. The rest
// is taken from Holders in the same way, and then from the balance of LossAccount.
type ResolveMessage struct {
	Bridge string `json:"bridge"`
	// Resolutions and History are those of the [Bridge] that the voter has examined.
	Resolutions uint64     `json:"resolutions"`
	History     block.Hash `json:"history"`
	// Keep is the newest event that both chains have. If it is [Bridge.Events], only an earlier loss is booked.
	Keep uint64 `json:"keep"`
	// Holders are up to 256 accounts to which the credits have been moved.
	Holders     []chain.PublicKey `json:"holders,omitempty"`
	LossAccount chain.PublicKey   `json:"loss_account"`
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
	if err == nil && len(m.Holders) > maxBridgeItems {
		err = fmt.Errorf("%d holders, at most %d", len(m.Holders), maxBridgeItems)
	}
	return &m, err
}

// Execute records a vote, and resolves the divergence when enough groups agree.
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
	switch {
	case err != nil:
		return err
	case m.Resolutions != t.Resolutions || m.History != p.history:
		return errors.New("the bridge has changed since it was examined")
	case m.Keep > p.events || p.events-m.Keep > MaxUndoneEvents:
		return fmt.Errorf("keep is not among the newest %d events", MaxUndoneEvents)
	case m.Keep == p.events && len(t.Missing) == 0 && t.Unconfirmed == block.Hash{}:
		return errors.New("nothing to resolve")
	}
	voter, _ := ex.sender().EVMAddress()
	voters, err := t.vote(voter, m, now)
	if err != nil {
		return err
	}
	agree := now.agreeing(voters)
	if agree < 2 || b.Delay > 0 && !hasQuorum(&now.approvers, voters) {
		return ex.setDivergence(b, t)
	}
	s := &resolution{ex: ex, bridge: b, divergence: t}
	if err := s.run(m, p); err != nil {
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

// claim is an amount that an account should not have received.
type claim struct {
	account chain.PublicKey
	asset   string
	amount  chain.Amount
}

// addClaim keeps one claim for each account and asset.
func addClaim(claims []claim, c claim) []claim {
	i := slices.IndexFunc(claims, func(o claim) bool { return o.account == c.account && o.asset == c.asset })
	if i < 0 {
		return append(claims, c)
	}
	claims[i].amount, _ = claims[i].amount.Add(c.amount) // see maxCreditBits
	return claims
}

// resolution is the execution of a [ResolveMessage].
type resolution struct {
	ex         *execution
	bridge     *Config
	divergence *Divergence
	open       map[chain.PublicKey][]*Withdrawal // by account, the newest first
}

func (s *resolution) run(m *ResolveMessage, p *bridgeProgress) error {
	t := s.divergence
	t.Resolutions++
	t.Votes = nil
	t.LossAccount = m.LossAccount
	s.ex.Emit(EventResolved, resolvedFields{m.Bridge, m.Keep, p.events - m.Keep, m.LossAccount})
	claims, err := s.undo(p, m.Keep)
	if err != nil {
		return err
	}
	if err := s.readOpen(); err != nil {
		return err
	}
	for _, a := range s.bridge.Assets {
		if err := s.book(a.Asset, claims, m.Holders); err != nil {
			return err
		}
	}
	return nil
}

// undo returns the bridge to the state after event keep, but for the balances. It returns the credits of the events.
func (s *resolution) undo(p *bridgeProgress, keep uint64) (claims []claim, err error) {
	ex, b := s.ex, s.bridge
	if err := ex.deleteAll(bridgeKey(b.Name + bridgeEvents)); err != nil { // votes that continue the wrong history
		return nil, err
	}
	next := p.nextWithdrawal
	for p.events > keep {
		r, err := readBridgeRecord(ex.Get, b.Name, p.events)
		if err != nil {
			return nil, ex.Fail(err)
		}
		c := claim{account: r.Credited, amount: r.Event.Amount}
		if w := r.Withdrawal(b); w != nil {
			c.asset = w.Asset
			c.amount = w.Amount
			if r.feeForwarded &&
				s.ex.Transfer(chain.EventFee, chain.EVMAccount(r.Event.Payer), b.FeeAccount, w.Asset, w.Fee) != nil {
				w.Fee = chain.Amount{} // the payer has spent it, and the fee account does not pay twice
			}
			r.removed = w.encode()
			if err := ex.Set(bridgeItemKey(b.Name, bridgeEnds, w.ID), nil); err != nil {
				return nil, err
			}
			s.ex.Emit(EventReopened, w.eventFields(b))
		} else if a := b.token(r.Event.Token); a != nil {
			c.asset = a.Asset
		}
		if r.Credited != (chain.PublicKey{}) {
			claims = addClaim(claims, c)
		}
		if r.removed != nil {
			err = ex.restore(r.Event.removedKey(b.Name), r.removed)
		}
		if err := errors.Join(err, ex.Set(RecordKey(b.Name, p.events), nil)); err != nil {
			return nil, err
		}
		if err := ex.followMove(b, p.version, r.before.version); err != nil {
			return nil, err
		}
		*p = r.before
	}
	p.nextWithdrawal = next
	return claims, ex.Set(bridgeKey(b.Name), p.encode())
}

// restore sets an entry that an undone event has removed, unless there is a newer one: two groups may have replaced a
// signed call for new keys by the signed call that takes them back.
func (ex *execution) restore(key, value []byte) error {
	if _, newer, err := ex.Get(key); newer || err != nil {
		return err
	}
	return ex.Set(key, value)
}

func (s *resolution) readOpen() error {
	s.open = map[chain.PublicKey][]*Withdrawal{}
	all, err := s.ex.openWithdrawals(s.bridge)
	for _, w := range all {
		s.open[w.Account] = append(s.open[w.Account], w)
	}
	return err
}

// book takes the credits of one asset back: from their accounts, then from the holders, then from the loss account.
func (s *resolution) book(asset string, claims []claim, holders []chain.PublicKey) error {
	t := s.divergence
	rest := t.Missing[asset]      // is neither burnt nor on its way back
	for account := range s.open { // the order does not change the sum
		expected, _, err := s.returning(account, asset)
		if err != nil {
			return err
		}
		rest, _ = rest.Sub(least(rest, expected))
	}
	for _, c := range claims {
		if c.asset != asset {
			continue
		}
		t.addMissing(asset, c.amount)
		burnt, voided, err := s.takeBack(c)
		if err != nil {
			return err
		}
		c.amount, _ = c.amount.Sub(burnt)
		if err := s.addDebt(c); err != nil {
			return err
		}
		gone, _ := c.amount.Sub(voided)
		rest, _ = rest.Add(gone)
	}
	for _, h := range holders {
		burnt, voided, err := s.takeBack(claim{h, asset, rest})
		if err != nil {
			return err
		}
		if err := s.addDebt(claim{h, asset, voided}); err != nil {
			return err
		}
		taken, _ := burnt.Add(voided)
		rest, _ = rest.Sub(taken)
	}
	_, err := s.ex.cover(t, claim{t.LossAccount, asset, t.Missing[asset]})
	return err
}

// takeBack burns up to the amount of a claim, and voids withdrawals of its account for the rest. It returns how much
// of the claim it has burnt, and how much is in void withdrawals.
func (s *resolution) takeBack(c claim) (burnt, voided chain.Amount, err error) {
	if burnt, err = s.ex.cover(s.divergence, c); err != nil {
		return burnt, voided, err
	}
	rest, _ := c.amount.Sub(burnt)
	_, voided, err = s.returning(c.account, c.asset)
	for _, w := range s.open[c.account] {
		if err != nil || voided.Cmp(rest) >= 0 {
			break
		}
		if w.Asset == c.asset && !w.Void {
			voided, _ = voided.Add(w.Amount) // see maxCreditBits
			w.Void = true
			w.Approvals = nil
			err = s.ex.setWithdrawal(s.bridge, w)
		}
	}
	return burnt, least(voided, rest), err
}

// returning returns how much of the void withdrawals of an account will repay its debt, and how much will be left.
func (s *resolution) returning(account chain.PublicKey, asset string) (repays, left chain.Amount, err error) {
	var void chain.Amount
	for _, w := range s.open[account] {
		if w.Void && w.Asset == asset {
			void, _ = void.Add(w.Amount)
		}
	}
	if void.IsZero() {
		return repays, left, nil
	}
	debt, _, err := s.ex.debt(s.bridge, account, asset)
	repays = least(void, debt)
	left, _ = void.Sub(repays)
	return repays, left, err
}

func (s *resolution) addDebt(c claim) error {
	if c.amount.IsZero() {
		return nil
	}
	debt, _, err := s.ex.debt(s.bridge, c.account, c.asset)
	if err != nil {
		return err
	}
	c.amount, _ = c.amount.Add(debt)
	return s.ex.setDebt(s.bridge, c, s.divergence.LossAccount)
}
