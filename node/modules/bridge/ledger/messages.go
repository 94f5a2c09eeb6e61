package ledger

import (
	"encoding/json"
	"fmt"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/chain/statemachine"
)

// The message types of the bridge module. On a chain with bridges, the App must not define types with these names.
const (
	withdrawType = "withdraw"
	attestType   = "attest"
	approveType  = "approve"
	rotateType   = "rotate"
	resolveType  = "resolve"
)

// maxBridgeItems is the maximum number of events in an [AttestMessage], and of withdrawals in an [ApproveMessage]. It
// is also how far ahead of the next event to execute a listener may vote.
const maxBridgeItems = 256

// WithdrawMessage opens a withdrawal. Like the other message types in this package, it marshals to the complete JSON
// message, including the "type" field.
type WithdrawMessage struct {
	Bridge string         `json:"bridge"`
	To     ethsig.Address `json:"to"`
	Asset  string         `json:"asset"`
	Amount chain.Amount   `json:"amount"`
	// MinReceived is the minimum that the receiver must get after the fee is deducted; otherwise the message is
	// rejected. It protects the sender against a fee increase (PROTOCOL B18).
	MinReceived chain.Amount `json:"min_received,omitzero"`
}

// AttestMessage is a listener's vote for 1 to 256 contract events with consecutive ids.
type AttestMessage struct {
	Bridge string  `json:"bridge"`
	Events []Event `json:"events"`
}

// ApproveMessage carries an approver's signatures for 1 to 256 withdrawals.
type ApproveMessage struct {
	Bridge      string               `json:"bridge"`
	Withdrawals []ApprovedWithdrawal `json:"withdrawals"`
}

// ApprovedWithdrawal is an approver's signature over the [State.WithdrawalDigest] of one withdrawal.
type ApprovedWithdrawal struct {
	ID        uint64          `json:"id"`
	Signature block.Signature `json:"signature"`
}

// marshalMessage encodes fields as a JSON object and inserts "type" as its first key. fields must be a struct that
// encodes at least one field.
func marshalMessage(typ string, fields any) ([]byte, error) {
	text, err := json.Marshal(fields)
	if err != nil {
		return nil, err
	}
	return append([]byte(`{"type":"`+typ+`",`), text[1:]...), nil
}

// MarshalJSON encodes the message, including its "type" field.
func (m WithdrawMessage) MarshalJSON() ([]byte, error) {
	type fields WithdrawMessage // drops this method, to avoid infinite recursion
	return marshalMessage(withdrawType, fields(m))
}

// MarshalJSON encodes the message, including its "type" field.
func (m AttestMessage) MarshalJSON() ([]byte, error) {
	type fields AttestMessage
	return marshalMessage(attestType, fields(m))
}

// MarshalJSON encodes the message, including its "type" field.
func (m ApproveMessage) MarshalJSON() ([]byte, error) {
	type fields ApproveMessage
	return marshalMessage(approveType, fields(m))
}

func decodeWithdraw(f *chain.Fields) (statemachine.ModuleMessage, error) {
	m, err := chain.ReadFields[WithdrawMessage](f)
	return &m, err
}

func decodeApprove(f *chain.Fields) (statemachine.ModuleMessage, error) {
	m, err := chain.ReadFields[ApproveMessage](f)
	if n := len(m.Withdrawals); err == nil && (n < 1 || n > maxBridgeItems) {
		err = fmt.Errorf("got %d withdrawals, want 1 to %d", n, maxBridgeItems)
	}
	return &m, err
}

func decodeAttest(f *chain.Fields) (statemachine.ModuleMessage, error) {
	m := &AttestMessage{Bridge: f.String("bridge")}
	events := f.Objects("events")
	if err := f.Err(); err != nil {
		return nil, err
	}
	if n := len(events); n < 1 || n > maxBridgeItems {
		return nil, fmt.Errorf("got %d events, want 1 to %d", n, maxBridgeItems)
	}
	m.Events = make([]Event, len(events))
	for i, f := range events {
		e, err := readBridgeEvent(f)
		if err != nil {
			return nil, fmt.Errorf("events[%d]: %w", i, err)
		}
		if e.ID == 0 || i > 0 && e.ID != m.Events[i-1].ID+1 {
			return nil, fmt.Errorf("events[%d]: id %d is zero or not consecutive", i, e.ID)
		}
		m.Events[i] = e
	}
	return m, nil
}

// readBridgeEvent decodes one event of an attest message. It must accept every value that the contract can emit,
// because an event that listeners cannot attest would block all later events.
func readBridgeEvent(f *chain.Fields) (Event, error) {
	e := Event{ID: f.Uint64("id"), At: f.Uint64("at"), Kind: f.String("kind")}
	switch e.Kind {
	case KindDeposit:
		f.Text("account", &e.Account)
		f.Text("token", &e.Token)
		f.Text("amount", &e.Amount)
	case KindDone:
		f.Text("payout", &e.Payout)
		e.Paid = f.Bool("paid")
		f.Text("payer", &e.Payer)
		f.Text("token", &e.Token)
		f.Text("to", &e.To)
		f.Text("amount", &e.Amount)
		f.Text("gross", &e.Gross)
	case KindConfigured:
		e.Version = f.Uint64("version")
		f.Text("sets", (*block.Hash)(&e.Sets))
	default:
		f.Fail("kind", "must be one of "+KindDeposit+", "+KindDone+", "+KindConfigured)
	}
	return e, f.Err()
}
