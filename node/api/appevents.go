package api

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/baton-ha/baton/blockstore/block"
)

// AppEvent is an event emitted by the application or by the chain itself, such as "transfer".
type AppEvent struct {
	// Type is the kind of event.
	Type string `json:"type"`
	// Fields is a JSON object that contains the event's data.
	Fields json.RawMessage `json:"fields"`
}

// TxEvents holds a transaction's events as an encoded JSON array, or "" if there are none. It is a string instead of a
// slice so that a [Receipt] can be compared with ==.
type TxEvents string

// NewTxEvents extracts the events of the transaction at index from a block's events e, which may be nil.
func NewTxEvents(e *block.Events, index uint32) TxEvents {
	if e == nil {
		return ""
	}
	// Use binary search: a block may contain thousands of transactions, and this runs for all of them at the same
	// time.
	first, _ := slices.BinarySearchFunc(e.List, index, func(x block.Event, tx uint32) int {
		return cmp.Compare(x.Tx, tx)
	})
	// Build the JSON by hand for speed, because this runs for every transfer. That is safe because event types need no
	// escaping and the fields are already compact JSON.
	text := make([]byte, 0, 256)
	separator := byte('[')
	for i := first; i < len(e.List) && e.List[i].Tx == index; i++ {
		text = append(text, separator)
		text = append(text, `{"type":"`...)
		text = append(text, e.List[i].Type...)
		text = append(text, `","fields":`...)
		text = append(text, e.List[i].Fields...)
		text = append(text, '}')
		separator = ','
	}
	if len(text) == 0 {
		return ""
	}
	return TxEvents(append(text, ']'))
}

// List decodes the events whose type is in types. If no types are given, it returns all events.
func (e TxEvents) List(types ...string) []AppEvent {
	var list []AppEvent
	if e != "" && json.Unmarshal([]byte(e), &list) != nil {
		return nil // only a faulty server sends malformed events
	}
	return slices.DeleteFunc(list, func(x AppEvent) bool { return len(types) > 0 && !slices.Contains(types, x.Type) })
}

// ErrNoEvent is returned by [TxEvents.Decode] if the transaction emitted no event of the requested type.
var ErrNoEvent = errors.New("no such event")

// Decode decodes the fields of the first event of type typ into fields, which must be a pointer. It returns
// [ErrNoEvent] if there is no such event. To read several events of one type, use [TxEvents.List].
func (e TxEvents) Decode(typ string, fields any) error {
	list := e.List(typ)
	if len(list) == 0 {
		return fmt.Errorf("decode event %q: %w", typ, ErrNoEvent)
	}
	if err := json.Unmarshal(list[0].Fields, fields); err != nil {
		return fmt.Errorf("decode event %q: %w", typ, err)
	}
	return nil
}

// MarshalJSON encodes the events as a JSON array.
func (e TxEvents) MarshalJSON() ([]byte, error) {
	if e == "" {
		return []byte("[]"), nil
	}
	return []byte(e), nil
}

// UnmarshalJSON stores a JSON array of events.
func (e *TxEvents) UnmarshalJSON(text []byte) error {
	if bytes.ContainsAny(text, " \t\r\n") { // compact it, so that equal arrays compare equal
		var compact bytes.Buffer
		if err := json.Compact(&compact, text); err != nil {
			return err
		}
		text = compact.Bytes()
	}
	switch {
	case string(text) == "[]" || string(text) == "null":
		*e = ""
	case bytes.HasPrefix(text, []byte("[{")):
		*e = TxEvents(text)
	default:
		return errors.New("events: not an array of objects")
	}
	return nil
}

// BlockEvents contains the events of a final block that match a subscriber's filter, in execution order.
type BlockEvents struct {
	Height    block.Height `json:"height"`
	BlockHash block.Hash   `json:"block_hash"`
	Time      int64        `json:"time"` // Unix milliseconds
	// PreviousHash is the events hash of the most recent earlier block that emitted events, or zero if there is no
	// such block. Hashing it together with all of this block's events (see [BlockEvents.Hash]) yields the events_hash
	// in the block's header.
	PreviousHash block.Hash `json:"previous_hash"`
	Events       []TxEvent  `json:"events"`
}

// TxEvent is an [AppEvent] together with the transaction that emitted it.
type TxEvent struct {
	// Tx is the hash of the transaction, and Index its position in the block.
	Tx    block.Hash `json:"tx"`
	Index uint32     `json:"index"`
	AppEvent
	// ID identifies the event in every delivery of every webhook, as HEIGHT-HASH-N, where N is its position among all
	// events of its block. Height, BlockHash and Time describe that block. Only webhooks set these four fields.
	ID        string       `json:"id,omitzero"`
	Height    block.Height `json:"height,omitzero"`
	BlockHash block.Hash   `json:"block_hash,omitzero"`
	Time      int64        `json:"time,omitzero"` // Unix milliseconds
}

// Hash returns the hash of the events; see [block.Events.Hash]. It matches the hash in the block's header only if none
// of the block's events were filtered out.
func (e *BlockEvents) Hash() block.Hash { return e.Stored().Hash() }

// Stored returns the events in the form that nodes store and hash.
func (e *BlockEvents) Stored() *block.Events {
	all := &block.Events{Height: e.Height, Previous: e.PreviousHash, List: make([]block.Event, len(e.Events))}
	for i, x := range e.Events {
		all.List[i] = block.Event{Tx: x.Index, Type: x.Type, Fields: x.Fields}
	}
	return all
}
