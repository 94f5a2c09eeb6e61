package statemachine

import (
	"encoding/binary"
	"encoding/hex"
	"fmt"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/codec"
)

const (
	// maxEventBytes limits the total size of the events that an App emits in one transaction, or the size of each event
	// with [chain.App.LargeEvents]. maxAllEventBytes limits those events together with the built-in ones. The size of
	// an event is the length of its type and fields, plus eventCost.
	maxEventBytes    = 64 << 10
	maxAllEventBytes = 2 << 20
	eventCost        = 16
)

// maxMovementBytes is the maximum size of a Movement event.
const maxMovementBytes = len(`{"from":"","to":"","asset":"","amount":""}`) + 2*64 + codec.MaxNameBytes + 78 +
	len(chain.EventTransfer) + eventCost

// encodeMovement encodes m exactly as encoding/json would, but about ten times faster. Asset names never need escaping.
func encodeMovement(m chain.Movement) []byte {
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

// emitMovement emits the event for a balance change. It does nothing in block 0, which has no events.
func (c *callContext) emitMovement(typ string, m chain.Movement) {
	if c.height > 0 {
		c.overlay.addEvent(block.Event{Tx: c.txIndex, Type: typ, Fields: encodeMovement(m)})
	}
}

// checkMovementLimit returns [chain.ErrBadEvent] if one more balance change could exceed the transaction's event size
// limit.
func (c *callContext) checkMovementLimit() error {
	if o := c.overlay; o.eventBytes-o.eventBytesBefore+maxMovementBytes > maxAllEventBytes {
		return o.eventLimitError(fmt.Errorf("%w: the transaction makes so many asset transfers that its events "+
			"exceed the limit of %d bytes",
			chain.ErrBadEvent, maxAllEventBytes))
	}
	return nil
}

// checkEventsFit returns [chain.ErrBadEvent] if the current transaction has emitted so many events that its block might
// exceed [block.MaxEventsBytes]. Such a block could be neither backed up nor sent to a node that catches up.
func (o *overlay) checkEventsFit() error {
	const limit = block.MaxEventsBytes / 2 // leaves room for the block's earlier transactions
	if size := o.eventBytes - o.eventBytesBefore; size > limit {
		return fmt.Errorf("%w: the transaction emits %d bytes of events, limit is %d", chain.ErrBadEvent, size, limit)
	}
	return nil
}

// emitBuiltin emits a built-in event. Only the generous limit of [overlay.checkEventsFit] applies, because the bridge's
// listeners, not the sender, determine how many bridge events a transaction executes.
func (c *callContext) emitBuiltin(typ string, fields any) {
	text, err := codec.CompactJSON(fields)
	invariant(err == nil, "encode %s: %v", typ, err)
	c.overlay.addEvent(block.Event{Tx: c.txIndex, Type: typ, Fields: text})
}

// Emit implements [chain.Context.Emit].
func (c *callContext) Emit(typ string, fields any) error {
	if !codec.ValidName(typ) {
		return fmt.Errorf("event type %s: %w", codec.Quote([]byte(typ)), chain.ErrBadName)
	}
	if internals.IsBuiltinEvent(typ) {
		return fmt.Errorf("%w: %s is reserved for built-in events: choose another type", chain.ErrBadEvent, typ)
	}
	e, err := c.newEvent(typ, fields)
	if err != nil {
		return err
	}
	c.overlay.chargeAccess()
	c.overlay.appEventBytes += eventSize(e)
	c.overlay.largestAppEvent = max(c.overlay.largestAppEvent, eventSize(e))
	c.overlay.addEvent(e)
	return nil
}

// newEvent encodes an App's event, and checks that it fits within the transaction's event size limit.
func (c *callContext) newEvent(typ string, fields any) (block.Event, error) {
	text := []byte("{}")
	if fields != nil {
		var err error
		if text, err = codec.ExactJSON(fields); err == nil {
			// A block with an undecodable event could be neither restored nor sent to a node that catches up.
			err = codec.CheckStoredJSON(text)
		}
		if err != nil {
			return block.Event{}, fmt.Errorf("%w: %s: %w", chain.ErrBadEvent, typ, err)
		}
	}
	e := block.Event{Tx: c.txIndex, Type: typ, Fields: text}
	if text[0] != '{' {
		return block.Event{}, fmt.Errorf("%w: the fields of event %s must encode as a JSON object",
			chain.ErrBadEvent, typ)
	}
	if problem := c.overlay.checkAppEvent(eventSize(e)); problem != "" {
		return block.Event{}, c.overlay.eventLimitError(fmt.Errorf("%w: %s: %s", chain.ErrBadEvent, typ, problem))
	}
	return e, nil
}

// checkAppEvent returns the limit that an App's event of the given size would exceed, or "" if the event fits.
func (o *overlay) checkAppEvent(size int) (problem string) {
	switch large := o.code.app.LargeEvents; {
	case !large && o.appEventBytes+size > maxEventBytes:
		return fmt.Sprintf("the events of a transaction are limited to %d bytes", maxEventBytes)
	case large && size > maxEventBytes:
		return fmt.Sprintf("a single event is limited to %d bytes", maxEventBytes)
	case large && o.eventBytes-o.eventBytesBefore+size > maxAllEventBytes:
		return fmt.Sprintf("the events of a transaction are limited to %d bytes", maxAllEventBytes)
	}
	return ""
}

func eventSize(e block.Event) int { return len(e.Type) + len(e.Fields) + eventCost }

func (o *overlay) addEvent(e block.Event) {
	o.eventBytes += eventSize(e)
	o.events = append(o.events, e)
}

// EventsKey returns the state key under which the hash of the latest events is stored. Decode its value with
// [DecodeEventsEntry].
func EventsKey() []byte { return []byte(keyEvents) }

const eventsEntryVersion = 1

// DecodeEventsEntry decodes the value stored under [EventsKey]. It returns the height of the latest block that has
// events, and the [block.Events.Hash] of those events. It returns [ErrBadState] if value is malformed.
func DecodeEventsEntry(value []byte) (block.Height, block.Hash, error) {
	if len(value) != 1+8+block.HashBytes || value[0] != eventsEntryVersion {
		return 0, block.Hash{}, fmt.Errorf("%w: cannot decode the events hash entry", ErrBadState)
	}
	return block.Height(binary.BigEndian.Uint64(value[1:])), block.Hash(value[9:]), nil
}

// LatestEvents returns the height of the latest block that has events, and the [block.Events.Hash] of those events.
// The height is 0 if no block has emitted events yet.
func (s *State) LatestEvents() (block.Height, block.Hash, error) {
	value, ok, err := s.tree.Get([]byte(keyEvents))
	if err != nil {
		return 0, block.Hash{}, fmt.Errorf("read state: %w", err)
	}
	if !ok {
		return 0, block.Hash{}, nil
	}
	return DecodeEventsEntry(value)
}

// sealEvents writes the hash of the block's events to the state, and returns the events, or nil if there are none.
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
