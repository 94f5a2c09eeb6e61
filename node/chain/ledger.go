package chain

import (
	"fmt"

	"github.com/baton-ha/baton/node/internal/codec"
)

// LedgerVersion is the code version of [Ledger].
const LedgerVersion = "1"

// Ledger is the built-in App, with one message type:
//
//	{"type":"transfer","to":"<64 hex>","asset":"native","amount":"5"}
//
// A transfer moves the amount from the sender to the account "to". The App has no state of its own.
type Ledger struct{}

// Transfer is the decoded "transfer" message.
type Transfer struct {
	To     PublicKey `json:"to"`
	Asset  string    `json:"asset"`
	Amount Amount    `json:"amount"`
}

const transferType = "transfer"

// Transfers returns a [Handler] for the Ledger's message "transfer". Add it to an App whose accounts pay each other.
func Transfers() Handler {
	return On(transferType, func(ctx *Context, t Transfer) error {
		return ctx.Transfer(ctx.Sender(), t.To, t.Asset, t.Amount)
	})
}

// Name returns "ledger".
func (Ledger) Name() string { return "ledger" }

// CodeVersion returns [LedgerVersion].
func (Ledger) CodeVersion() string { return LedgerVersion }

// MessageTypes returns "transfer".
func (Ledger) MessageTypes() []string { return []string{transferType} }

// Decode returns a [Transfer].
func (Ledger) Decode(_ string, fields *Fields) (any, error) {
	t := Transfer{To: fields.PublicKey("to"), Asset: fields.String("asset"), Amount: fields.Amount("amount")}
	if len(t.Asset) > codec.MaxNameBytes {
		return nil, fmt.Errorf("%w: \"asset\" has %d bytes, at most %d", ErrBadField, len(t.Asset), codec.MaxNameBytes)
	}
	return t, fields.Err()
}

// Genesis writes nothing, because the chain creates the accounts.
func (Ledger) Genesis(*Context, *Genesis) error { return nil }

// Execute executes a [Transfer].
func (Ledger) Execute(ctx *Context, m Message) error {
	t, ok := m.Value.(Transfer)
	if !ok {
		return fmt.Errorf("unknown message type %q", m.Type)
	}
	return ctx.Transfer(ctx.Sender(), t.To, t.Asset, t.Amount)
}
