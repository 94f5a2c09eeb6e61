package chain

import (
	"cmp"
	"fmt"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/codec"
)

// LedgerVersion is the code version of [Ledger].
const LedgerVersion = "1"

// Ledger is the built-in App, with one message type:
//
//	{"type":"transfer","to":"<64 hex>","asset":"native","amount":"5"}
//
// A transfer moves the amount from the sender to the account "to". The section "app" of the genesis file may set a
// fee in the native asset, which a transaction pays for each 1,024 bytes that its payload has begun:
//
//	{"fee":"5","fee_to":"<64 hex>"}
//
// Without fee_to the fees go to ModuleAccount("ledger", "fees"), from which nobody can take them.
type Ledger struct{}

// ledgerSettings is the section "app" of a genesis file for the Ledger.
type ledgerSettings struct {
	Fee   Amount    `json:"fee,omitzero"`
	FeeTo PublicKey `json:"fee_to,omitzero"`
}

// feeBytes is the size of a payload that pays the Ledger's fee once. It holds a few transfers.
const feeBytes = 1024

// ledgerFeeKey is the Ledger's only entry: the receiver of the fee, then its amount. A chain without a fee lacks it.
const ledgerFeeKey = "ledger/fee"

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

// Genesis stores the fee, if there is one.
func (l Ledger) Genesis(ctx *Context, g *Genesis) error {
	s, err := ReadFields[ledgerSettings](g.AppFields())
	if err != nil || s.Fee.IsZero() {
		return err
	}
	if s.FeeTo == (PublicKey{}) {
		s.FeeTo = ModuleAccount(l.Name(), "fees")
	}
	if !block.SafeKey(s.FeeTo) {
		return fmt.Errorf("fee_to is %w", ErrUnsafeKey)
	}
	return ctx.Set([]byte(ledgerFeeKey), s.Fee.AppendShort(s.FeeTo[:]))
}

// chargeFee is the Ledger's admission check. Without a fee it is [AdmitDefault].
func (Ledger) chargeFee(ctx *Context, tx TxInfo) error {
	entry, charges, err := ctx.Get([]byte(ledgerFeeKey))
	if err != nil || !charges {
		return cmp.Or(err, AdmitDefault(ctx, tx))
	}
	to := PublicKey(entry)
	fee, ok := decodeSupply(entry[len(to):]).MulDiv(uint64((tx.Bytes+feeBytes-1)/feeBytes), 1)
	if !ok {
		return fmt.Errorf("fee: %w", ErrOverflow)
	}
	if err := ctx.PayFee(ctx.Sender(), to, NativeAsset, fee); err != nil {
		return fmt.Errorf("fee: %w", err)
	}
	return nil
}

// Execute executes a [Transfer].
func (Ledger) Execute(ctx *Context, m Message) error {
	t, ok := m.Value.(Transfer)
	if !ok {
		return fmt.Errorf("unknown message type %q", m.Type)
	}
	return ctx.Transfer(ctx.Sender(), t.To, t.Asset, t.Amount)
}
