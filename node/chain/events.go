package chain

import (
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"strings"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/codec"
)

const (
	// maxEventBytes bounds the events that an App emits in a transaction, and maxAllEventBytes these together with the
	// chain's own. An event counts with the bytes of its type and fields, plus eventCost.
	maxEventBytes    = 64 << 10
	maxAllEventBytes = 2 << 20
	eventCost        = 16
)

// The types of the events that move assets. Every change of a balance after block 0 has exactly one of them. Their
// fields are those of [Movement].
const (
	EventTransfer = "transfer" // has From and To
	EventFee      = "fee"      // has From and To
	EventMint     = "mint"     // has To; the amount is zero only if the event creates the asset
	EventBurn     = "burn"     // has From
)

// IsMovement reports whether the events of a type move assets.
func IsMovement(typ string) bool {
	return typ == EventTransfer || typ == EventFee || typ == EventMint || typ == EventBurn
}

// ownEvent reports whether only the chain itself may emit the events of a type.
func ownEvent(typ string) bool {
	return IsMovement(typ) || strings.HasPrefix(typ, "bridge.") || strings.HasPrefix(typ, "due.") ||
		typ == EventMigrated
}

// Movement has the fields of an event that moves assets. From is nil for [EventMint], and To for [EventBurn].
type Movement struct {
	From   *PublicKey `json:"from,omitempty"`
	To     *PublicKey `json:"to,omitempty"`
	Asset  string     `json:"asset"`
	Amount Amount     `json:"amount"`
}

// maxMovementBytes is the largest size of an event with a Movement.
const maxMovementBytes = len(`{"from":"","to":"","asset":"","amount":""}`) + 2*64 + codec.MaxNameBytes + 78 +
	len(EventTransfer) + eventCost

// json returns what encoding/json makes of m, in a tenth of the time. The name of an asset needs no escapes.
func (m Movement) json() []byte {
	amount := m.Amount.String()
	text := make([]byte, 0, len(`{"from":"","to":"","asset":"","amount":""}`)+2*64+len(m.Asset)+len(amount))
	text = append(text, '{')
	if m.From != nil {
		text = append(hex.AppendEncode(append(text, `"from":"`...), m.From[:]), `",`...)
	}
	if m.To != nil {
		text = append(hex.AppendEncode(append(text, `"to":"`...), m.To[:]), `",`...)
	}
	text = append(append(text, `"asset":"`...), m.Asset...)
	text = append(append(text, `","amount":"`...), amount...)
	return append(text, `"}`...)
}

// emitMovement adds the event of a change of balances. Block 0 has no events.
func (c *Context) emitMovement(typ string, m Movement) {
	if c.height > 0 {
		c.overlay.addEvent(block.Event{Tx: c.txIndex, Type: typ, Fields: m.json()})
	}
}

// roomForMovement returns [ErrBadEvent] if the transaction has too many events for another change of balances.
func (c *Context) roomForMovement() error {
	if o := c.overlay; o.eventBytes-o.eventBytesBefore+maxMovementBytes > maxAllEventBytes {
		return o.exceeded(fmt.Errorf("%w: the transaction moves assets too often: its events may have %d bytes",
			ErrBadEvent, maxAllEventBytes))
	}
	return nil
}

// emitOwn adds an event of the chain itself, which has no limit: listeners decide how many events a transaction
// executes.
func (c *Context) emitOwn(typ string, fields any) {
	text, err := codec.CompactJSON(fields)
	invariant(err == nil, "encode %s: %v", typ, err)
	c.overlay.addEvent(block.Event{Tx: c.txIndex, Type: typ, Fields: text})
}

// Emit adds an event to the receipt of the transaction and to the events of the block. The JSON of fields must be an
// object, nil is the empty one. typ has 1 to 64 characters of A-Z a-z 0-9 . _ : / -. All nodes must emit the same
// events, because the state contains their hash. A rejected transaction has no events, and Genesis has none.
//
// The types "transfer", "fee", "mint", "burn" and "bridge.*" are reserved: wallets trust them to move assets. So are
// "due.*" and "migration.done". The App's events of a transaction have at most 64 KiB. Emit returns [ErrBadName] or
// [ErrBadEvent], and has no effect then.
func (c *Context) Emit(typ string, fields any) error {
	if !codec.ValidName(typ) {
		return fmt.Errorf("event type %s: %w", codec.Quoted([]byte(typ)), ErrBadName)
	}
	if ownEvent(typ) {
		return fmt.Errorf("%w: %s is an event of the chain itself: choose another type", ErrBadEvent, typ)
	}
	e, err := c.newEvent(typ, fields)
	if err != nil {
		return err
	}
	c.overlay.access()
	c.overlay.appEventBytes += eventSize(e)
	c.overlay.addEvent(e)
	return nil
}

// newEvent returns an event that fits the limit of a transaction.
func (c *Context) newEvent(typ string, fields any) (block.Event, error) {
	text := []byte("{}")
	if fields != nil {
		var err error
		if text, err = codec.CompactJSON(fields); err != nil {
			return block.Event{}, fmt.Errorf("%w: %s: %w", ErrBadEvent, typ, err)
		}
	}
	e := block.Event{Tx: c.txIndex, Type: typ, Fields: text}
	switch o := c.overlay; {
	case text[0] != '{':
		return block.Event{}, fmt.Errorf("%w: %s: its fields are no JSON object", ErrBadEvent, typ)
	case o.appEventBytes+eventSize(e) > maxEventBytes:
		return block.Event{}, o.exceeded(fmt.Errorf("%w: %s: the events of a transaction may have %d bytes",
			ErrBadEvent, typ, maxEventBytes))
	}
	return e, nil
}

func eventSize(e block.Event) int { return len(e.Type) + len(e.Fields) + eventCost }

func (o *overlay) addEvent(e block.Event) {
	o.eventBytes += eventSize(e)
	o.events = append(o.events, e)
}

// EventsKey returns the state's key for the hash of the newest events. [DecodeEventsEntry] decodes its value.
func EventsKey() []byte { return []byte(keyEvents) }

const eventsEntryVersion = 1

// DecodeEventsEntry decodes the state's value under [EventsKey]: the height of the newest block with events, and
// [block.Events.Hash] of these. It returns [ErrBadState] for anything else.
func DecodeEventsEntry(value []byte) (block.Height, block.Hash, error) {
	if len(value) != 1+8+block.HashBytes || value[0] != eventsEntryVersion {
		return 0, block.Hash{}, fmt.Errorf("%w: hash of events", ErrBadState)
	}
	return block.Height(binary.BigEndian.Uint64(value[1:])), block.Hash(value[9:]), nil
}

// NewestEvents returns the height of the newest block with events, and [block.Events.Hash] of these. Height 0 means
// that no block has any.
func (s *State) NewestEvents() (block.Height, block.Hash, error) {
	value, ok, err := s.tree.Get([]byte(keyEvents))
	if err != nil {
		return 0, block.Hash{}, fmt.Errorf("read state: %w", err)
	}
	if !ok {
		return 0, block.Hash{}, nil
	}
	return DecodeEventsEntry(value)
}

// sealEvents writes the hash of the block's events to the state. It returns nil if there are none.
func (o *overlay) sealEvents(h block.Height) (*block.Events, error) {
	if len(o.events) == 0 {
		return nil, nil
	}
	entry, err := o.entry([]byte(keyEvents))
	if err != nil {
		return nil, err
	}
	events := &block.Events{Height: h, List: o.events}
	if entry.value != nil {
		if _, events.Previous, err = DecodeEventsEntry(entry.value); err != nil {
			return nil, o.fail(err)
		}
	}
	hash := events.Hash()
	value := binary.BigEndian.AppendUint64([]byte{eventsEntryVersion}, uint64(h))
	o.write(entry, append(value, hash[:]...))
	return events, nil
}
