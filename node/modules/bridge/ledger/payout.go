package ledger

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/chain/statemachine"
)

// The codes of the rejections that concern an order's payout id (PROTOCOL B25). All but the first are retryable, so
// that clients do not cancel the idempotency key of an order that the contract has paid.
const (
	// CodePayoutKeyUsed means that the account has already made a withdrawal with the App's key.
	CodePayoutKeyUsed = "payout_key_used"
	// CodePayoutConflict means that the contract has paid a different order under the payout id.
	CodePayoutConflict = "payout_conflict"
	// CodePayoutPending means that the order has to wait for a resolution, or for the listeners.
	CodePayoutPending = "payout_pending"
	// CodePayoutUnfunded means that the contract has paid the order, but the account cannot cover it.
	CodePayoutUnfunded = "payout_unfunded"
)

// PayoutID is the id under which a contract pays a withdrawal. The contract accepts each id only once.
type PayoutID = block.Hash

// PayoutDomain identifies a chain in its payout ids. Neither a recovery nor a restore changes it.
type PayoutDomain struct {
	ChainID string
	// Contract is the contract of the chain's first bridge, which distinguishes chains that have the same id. It is
	// used for all bridges, so that an order has the same payout id on each of them.
	Contract ethsig.Address
}

// derive hashes one field per line. Only key can contain a newline, and it comes last, so the input is unambiguous.
func (d PayoutDomain) derive(kind string, owner [32]byte, position int, key string) block.Hash {
	return sha256.Sum256(fmt.Appendf(nil, "baton/payout/%s/1\n%s\n0x%x\n%x\n%d\n%s",
		kind, d.ChainID, d.Contract[:], owner[:], position, key))
}

// KeyedID returns the payout id of a "withdraw" message in a transaction with an idempotency key. position is the
// number of earlier "withdraw" messages in that transaction.
func (d PayoutDomain) KeyedID(sender chain.PublicKey, key string, position int) block.Hash {
	return d.derive("key", sender, position, key)
}

// AppID returns the payout id of a call to [Withdraw].
func (d PayoutDomain) AppID(from chain.PublicKey, key string) block.Hash {
	return d.derive("app", from, 0, key)
}

func (ex *execution) payoutDomain() PayoutDomain {
	p := ex.parentParams()
	return PayoutDomain{p.chainID, p.bridges[0].Contract}
}

// messagePayoutID returns the payout id of the current "withdraw" message (PROTOCOL B24).
func (ex *execution) messagePayoutID() block.Hash {
	if key := ex.Tx().IdempotencyKey(); key != "" {
		return ex.payoutDomain().KeyedID(ex.sender(), key, ex.Position())
	}
	return ex.payoutDomain().derive("tx", ex.Tx().Hash(), ex.Position(), "")
}

// Payout is the permanent record of a payout id on one bridge. It joins the chain's withdrawal and the contract's
// event, which can arrive in either order after a rollback.
type Payout struct {
	// Withdrawal is the id of the withdrawal, or 0 if the chain has not executed the order.
	Withdrawal uint64
	// Event is the contract's [KindDone] event, or nil if the chain has not executed one.
	Event *Event

	resolutions uint64 // [Progress.Resolutions] when Event was executed
	claimed     bool   // Event has closed the withdrawal as paid
	settled     bool   // a resolution has decided who bears the payment
}

func (r *Payout) paid() bool { return r.Event != nil && r.Event.Paid }

// unmatched reports whether the contract has made a payment that neither an order nor a resolution accounts for.
func (r *Payout) unmatched() bool { return r.paid() && !r.claimed && !r.settled }

func (r *Payout) encode() []byte {
	buf := []byte{bridgeLayout, boolByte(r.claimed), boolByte(r.settled)}
	buf = binary.BigEndian.AppendUint64(buf, r.Withdrawal)
	if r.Event == nil {
		return buf
	}
	buf = binary.BigEndian.AppendUint64(buf, r.resolutions)
	return appendEvent(binary.BigEndian.AppendUint64(buf, r.Event.ID), r.Event)
}

func decodePayout(data []byte) (*Payout, bool) {
	in := stateReader{data: data}
	layout := in.take(1)[0]
	r := &Payout{claimed: in.flag(), settled: in.flag(), Withdrawal: in.u64()}
	if len(in.data) > 0 {
		r.resolutions = in.u64()
		r.Event = new(in.event(in.u64()))
	}
	return r, layout == bridgeLayout && !in.bad && len(in.data) == 0 && (r.Event == nil || r.Event.Kind == KindDone)
}

func payoutKey(bridge, kind string, id block.Hash) []byte {
	return slices.Concat(bridgeKey(bridge+kind), id[:])
}

func readPayout(get func(key []byte) ([]byte, bool, error), bridge string, id block.Hash) (*Payout, error) {
	data, ok, err := get(payoutKey(bridge, bridgePayouts, id))
	if err != nil {
		return nil, fmt.Errorf("read payout %s: %w", id, err)
	}
	if !ok {
		return &Payout{}, nil
	}
	r, ok := decodePayout(data)
	if !ok {
		return nil, fmt.Errorf("%w: payout %s", statemachine.ErrBadState, id)
	}
	return r, nil
}

// Payout returns the record of a payout id, which is empty if the chain does not know the id.
func (s *State) Payout(bridge string, id block.Hash) (*Payout, error) {
	return readPayout(s.Map().Get, bridge, id)
}

// UnmatchedPayouts returns the ids of the oldest payments that neither an order nor a resolution accounts for, up to
// the number that one resolution can settle.
func (s *State) UnmatchedPayouts(bridge string) (ids []block.Hash, err error) {
	err = s.forEachItem(bridge, bridgeUnmatched, 0, func(_ uint64, value []byte) (more, ok bool) {
		in := stateReader{data: value}
		layout := in.take(1)[0]
		ids = append(ids, block.Hash(in.take(32)))
		return len(ids) < maxBridgeItems, layout == bridgeLayout && !in.bad
	})
	return ids, err
}

func (ex *execution) payout(b *Config, id block.Hash) (*Payout, error) {
	r, err := readPayout(ex.Get, b.Name, id)
	if err != nil {
		return nil, ex.Fail(err)
	}
	return r, nil
}

// setPayout stores r, and updates the list of unmatched payouts.
func (ex *execution) setPayout(b *Config, id block.Hash, r *Payout) error {
	err := ex.Set(payoutKey(b.Name, bridgePayouts, id), r.encode())
	if err != nil || !r.paid() {
		return err
	}
	var listed []byte
	if r.unmatched() {
		listed = append([]byte{bridgeLayout}, id[:]...)
	}
	return ex.Set(bridgeItemKey(b.Name, bridgeUnmatched, r.Event.ID), listed)
}

// checkPayoutID returns an error if any bridge has a withdrawal with the payout id, or if a bridge other than the named
// one has paid it.
func (ex *execution) checkPayoutID(bridge string, id block.Hash) error {
	bridges := ex.parentParams().bridges
	for i := range bridges {
		r, err := ex.payout(&bridges[i], id)
		switch {
		case err != nil:
			return err
		case r.Withdrawal != 0:
			return chain.Reject(CodePayoutKeyUsed, "withdrawal %d of bridge %s has already used this key",
				r.Withdrawal, bridges[i].Name)
		case r.paid() && bridges[i].Name != bridge:
			return conflictError(r.Event)
		}
	}
	return nil
}

func conflictError(e *Event) error {
	return chain.RejectRetryable(CodePayoutConflict,
		"a contract has already paid a different order under payout ID %s: %s of token %s to %s",
		e.Payout, e.Amount, e.Token, e.To)
}

// HasExternalEffect implements [statemachine.ExternalMessage]. It reports whether a contract has paid the order.
func (m *WithdrawMessage) HasExternalEffect(h statemachine.Host) bool {
	ex := &execution{Host: h}
	id := ex.messagePayoutID()
	return slices.ContainsFunc(ex.parentParams().bridges, func(b Config) bool {
		r, err := ex.payout(&b, id) // an error aborts the block
		return err == nil && r.paid()
	})
}

// checkRepeatedOrder checks an order that the contract has already paid, and sets the amount of w and its fee. The
// current minimum does not apply, and the fee is at most what the payment has left over (PROTOCOL B25).
func (ex *execution) checkRepeatedOrder(b *Config, p *Progress, w *Withdrawal, r *Payout) error {
	e := r.Event
	if !w.matchesPayment(e) || e.Amount.Cmp(w.MinReceived) < 0 {
		return conflictError(e)
	}
	if r.settled {
		w.Amount, w.Fee = e.Amount, chain.Amount{}
		return nil
	}
	supply, _, err := ex.Supply(w.Asset)
	if err != nil {
		return err
	}
	// If a burn has covered the payment, a debit would charge for it twice, and nobody could recover the surplus.
	if r.resolutions != p.Resolutions && p.funds(b, w.Token).shortfall(supply).Cmp(e.Amount) < 0 {
		return chain.RejectRetryable(CodePayoutPending,
			"payout %s has been paid, and a resolution may have covered it: the operators must settle it", w.Payout)
	}
	if w.Amount.Cmp(e.Amount) < 0 {
		w.Amount, w.Fee = e.Amount, saturatingSub(w.Gross, e.Amount)
	}
	if err := ex.CheckFunds(w.Account, w.Asset, w.Gross); err != nil {
		return chain.RejectRetryable(CodePayoutUnfunded, "payout %s has been paid, but the account cannot cover it: %v",
			w.Payout, err)
	}
	return nil
}

// settlePayout records that a resolution has decided who bears a payment, so that a repeat of its order is not debited
// (PROTOCOL B26).
func (ex *execution) settlePayout(b *Config, id block.Hash) error {
	r, err := ex.payout(b, id)
	if err != nil {
		return err
	}
	if !r.unmatched() {
		return errors.New("the payout is not unmatched: it is unknown, unpaid or settled, or its order was repeated")
	}
	r.settled = true
	return ex.setPayout(b, id, r)
}
