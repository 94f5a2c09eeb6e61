package storetest

import (
	"slices"

	"github.com/baton-ha/baton/blockstore/block"
)

// ForgedEvents returns well-formed forgeries of a block's events, keyed by a description. It does not modify e.
func ForgedEvents(e *block.Events) map[string]*block.Events {
	with := func(list []block.Event) *block.Events {
		return &block.Events{Height: e.Height, Previous: e.Previous, List: list}
	}
	last := len(e.List) - 1
	forged := block.Event{Tx: e.List[last].Tx, Type: e.List[last].Type, Fields: []byte(`{"forged":true}`)}
	all := map[string]*block.Events{
		"changed event": with(append(slices.Clone(e.List[:last]), forged)),
		"added event":   with(append(slices.Clone(e.List), forged)),
		"no events":     nil,
	}
	if last > 0 {
		all["omitted event"] = with(e.List[:last])
	}
	return all
}
