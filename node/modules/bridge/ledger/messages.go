package ledger

import (
	"encoding/json"
	"fmt"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/node/chain"
)

// The types of the messages of bridges. No App of a chain with bridges may have them.
const (
	withdrawType = "withdraw"
	attestType   = "attest"
	approveType  = "approve"
	rotateType   = "rotate"
	resolveType  = "resolve"
)

// maxBridgeItems bounds the events of an [AttestMessage] and the withdrawals of an [ApproveMessage]. A listener may
// vote for events that are so far ahead of the next one.
const maxBridgeItems = 256

// WithdrawMessage starts a withdrawal. This type and the following types encode to the JSON of their messages.
type WithdrawMessage struct {
	Bridge string         `json:"bridge"`
	To     ethsig.Address `json:"to"`
	Asset  string         `json:"asset"`
	Amount chain.Amount   `json:"amount"`
	// MinReceived rejects the message if the fee leaves less of the amount: the fee may have changed (PROTOCOL B18).
	MinReceived chain.Amount `json:"min_received,omitzero"`
}

// AttestMessage is the vote of a listener for 1 to 256 events whose ids have no gap.
type AttestMessage struct {
	Bridge string  `json:"bridge"`
	Events []Event `json:"events"`
}

// ApproveMessage has an approver's signatures of 1 to 256 withdrawals.
type ApproveMessage struct {
	Bridge      string               `json:"bridge"`
	Withdrawals []ApprovedWithdrawal `json:"withdrawals"`
}

// ApprovedWithdrawal has the signature of [State.WithdrawalDigest].
type ApprovedWithdrawal struct {
	ID        uint64          `json:"id"`
	Signature block.Signature `json:"signature"`
}

// marshalMessage returns the JSON of a struct with at least one field, after a first field "type".
func marshalMessage(typ string, fields any) ([]byte, error) {
	text, err := json.Marshal(fields)
	if err != nil {
		return nil, err
	}
	return append([]byte(`{"type":"`+typ+`",`), text[1:]...), nil
}

// MarshalJSON returns the message.
func (m WithdrawMessage) MarshalJSON() ([]byte, error) {
	type fields WithdrawMessage // a type without this method
	return marshalMessage(withdrawType, fields(m))
}

// MarshalJSON returns the message.
func (m AttestMessage) MarshalJSON() ([]byte, error) {
	type fields AttestMessage
	return marshalMessage(attestType, fields(m))
}

// MarshalJSON returns the message.
func (m ApproveMessage) MarshalJSON() ([]byte, error) {
	type fields ApproveMessage
	return marshalMessage(approveType, fields(m))
}

func decodeWithdraw(f *chain.Fields) (chain.ModuleMessage, error) {
	m, err := chain.ReadFields[WithdrawMessage](f)
	return &m, err
}

func decodeApprove(f *chain.Fields) (chain.ModuleMessage, error) {
	m, err := chain.ReadFields[ApproveMessage](f)
	if n := len(m.Withdrawals); err == nil && (n < 1 || n > maxBridgeItems) {
		err = fmt.Errorf("%d withdrawals, at least 1 and at most %d", n, maxBridgeItems)
	}
	return &m, err
}

func decodeAttest(f *chain.Fields) (chain.ModuleMessage, error) {
	m := &AttestMessage{Bridge: f.String("bridge")}
	events := f.Objects("events")
	if err := f.Err(); err != nil {
		return nil, err
	}
	if n := len(events); n < 1 || n > maxBridgeItems {
		return nil, fmt.Errorf("%d events, at least 1 and at most %d", n, maxBridgeItems)
	}
	m.Events = make([]Event, len(events))
	for i, f := range events {
		e, err := readBridgeEvent(f)
		if err != nil {
			return nil, fmt.Errorf("events[%d]: %w", i, err)
		}
		if e.ID == 0 || i > 0 && e.ID != m.Events[i-1].ID+1 {
			return nil, fmt.Errorf("events[%d]: id %d is zero or leaves a gap", i, e.ID)
		}
		m.Events[i] = e
	}
	return m, nil
}

// readBridgeEvent accepts all values that the contract's events can have: one that no listener can attest would block
// all events behind it.
func readBridgeEvent(f *chain.Fields) (Event, error) {
	e := Event{ID: f.Uint64("id"), At: f.Uint64("at"), Kind: f.String("kind")}
	switch e.Kind {
	case KindDeposit:
		f.Text("account", &e.Account)
		f.Text("token", &e.Token)
		f.Text("amount", &e.Amount)
	case KindDone:
		e.Withdrawal, e.Paid = f.Uint64("withdrawal"), f.Bool("paid")
		f.Text("payer", &e.Payer)
		f.Text("token", &e.Token)
		f.Text("to", &e.To)
		f.Text("amount", &e.Amount)
	case KindConfigured:
		e.Version = f.Uint64("version")
		f.Text("sets", (*block.Hash)(&e.Sets))
	default:
		f.Fail("kind", "is none of "+KindDeposit+", "+KindDone+", "+KindConfigured)
	}
	return e, f.Err()
}
