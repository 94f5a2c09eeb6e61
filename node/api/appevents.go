package api

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"slices"

	"github.com/baton-ha/baton/blockstore/block"
)

// AppEvent is an event of the application, or of the chain itself, such as "transfer".
type AppEvent struct {
	// Type is the kind of event.
	Type string `json:"type"`
	// Fields is a JSON object.
	Fields json.RawMessage `json:"fields"`
}

// TxEvents holds the events of a transaction as a JSON list, "" for none. Unlike a slice it can be compared.
type TxEvents string

// NewTxEvents returns the events of the transaction at a position of a block. e may be nil.
func NewTxEvents(e *block.Events, index uint32) TxEvents {
	if e == nil {
		return ""
	}
	// A block may have thousands of transactions, whose clients all want their events at the same time.
	first, _ := slices.BinarySearchFunc(e.List, index, func(x block.Event, tx uint32) int {
		return cmp.Compare(x.Tx, tx)
	})
	// The JSON is written by hand because this runs for every transfer. A type needs no escapes, and the fields have no
	// white space.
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

// List returns the events of any of the types, or all events without types.
func (e TxEvents) List(types ...string) []AppEvent {
	var list []AppEvent
	if e != "" && json.Unmarshal([]byte(e), &list) != nil {
		return nil // only a faulty server sends such a list
	}
	return slices.DeleteFunc(list, func(x AppEvent) bool { return len(types) > 0 && !slices.Contains(types, x.Type) })
}

// MarshalJSON returns the list.
func (e TxEvents) MarshalJSON() ([]byte, error) {
	if e == "" {
		return []byte("[]"), nil
	}
	return []byte(e), nil
}

// UnmarshalJSON reads a list.
func (e *TxEvents) UnmarshalJSON(text []byte) error {
	if bytes.ContainsAny(text, " \t\r\n") { // equal lists must be equal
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
		return errors.New("events: not a list of objects")
	}
	return nil
}

// BlockEvents has the events of a final block that a reader of the stream wants, in the order of execution.
type BlockEvents struct {
	Height    block.Height `json:"height"`
	BlockHash block.Hash   `json:"block_hash"`
	Time      int64        `json:"time"` // Unix milliseconds
	// PreviousHash is the hash of the newest earlier events, zero if there are none. With all events of the block,
	// [BlockEvents.Hash] then gives the hash that the state has under "e/".
	PreviousHash block.Hash `json:"previous_hash"`
	Events       []TxEvent  `json:"events"`
}

// TxEvent is an [AppEvent] with its transaction.
type TxEvent struct {
	// Tx is the hash of the transaction, and Index its position in the block.
	Tx    block.Hash `json:"tx"`
	Index uint32     `json:"index"`
	AppEvent
}

// Hash returns the hash of the events, see [block.Events.Hash]. The state has it only if no event of the block was
// filtered out.
func (e *BlockEvents) Hash() block.Hash { return e.Stored().Hash() }

// Stored returns the events in the form that nodes store and hash.
func (e *BlockEvents) Stored() *block.Events {
	all := &block.Events{Height: e.Height, Previous: e.PreviousHash, List: make([]block.Event, len(e.Events))}
	for i, x := range e.Events {
		all.List[i] = block.Event{Tx: x.Index, Type: x.Type, Fields: x.Fields}
	}
	return all
}
