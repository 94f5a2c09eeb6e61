package chain

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"fmt"

	"github.com/baton-ha/baton/blockstore/block"
)

const (
	// maxEventBytes bounds the events of a transaction. An event counts with the bytes of its type and fields, plus
	// eventCost.
	maxEventBytes = 64 << 10
	eventCost     = 16
)

// Emit adds an event to the receipt of the transaction and to the events of the block. The JSON of fields must be an
// object, nil is the empty one. typ has 1 to 64 characters of A-Z a-z 0-9 . _ : / -. All nodes must emit the same
// events, because the state contains their hash. A rejected transaction has no events, and Genesis has none.
//
// The events of a transaction have at most 64 KiB. Emit returns [ErrBadName] or [ErrBadEvent], and has no effect then.
func (c *Context) Emit(typ string, fields any) error {
	if !validName(typ) {
		return fmt.Errorf("event type %s: %w", quoted([]byte(typ)), ErrBadName)
	}
	e, err := c.newEvent(typ, fields)
	if err != nil {
		return err
	}
	c.overlay.access()
	c.overlay.addEvent(e)
	return nil
}

// newEvent returns an event that fits the limit of a transaction.
func (c *Context) newEvent(typ string, fields any) (block.Event, error) {
	text := []byte("{}")
	if fields != nil {
		var err error
		if text, err = compactJSON(fields); err != nil {
			return block.Event{}, fmt.Errorf("%w: %s: %w", ErrBadEvent, typ, err)
		}
	}
	e := block.Event{Tx: c.txIndex, Type: typ, Fields: text}
	switch o := c.overlay; {
	case text[0] != '{':
		return block.Event{}, fmt.Errorf("%w: %s: its fields are no JSON object", ErrBadEvent, typ)
	case o.eventBytes-o.eventBytesBefore+eventSize(e) > maxEventBytes:
		return block.Event{}, fmt.Errorf("%w: %s: the events of a transaction may have %d bytes", ErrBadEvent, typ,
			maxEventBytes)
	}
	return e, nil
}

func eventSize(e block.Event) int { return len(e.Type) + len(e.Fields) + eventCost }

func (o *overlay) addEvent(e block.Event) {
	o.eventBytes += eventSize(e)
	o.events = append(o.events, e)
}

// compactJSON returns the JSON of v without white space and HTML escapes.
func compactJSON(v any) ([]byte, error) {
	var buf bytes.Buffer
	enc := json.NewEncoder(&buf)
	enc.SetEscapeHTML(false)
	if err := enc.Encode(v); err != nil {
		return nil, err
	}
	return bytes.TrimRight(buf.Bytes(), "\n"), nil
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
