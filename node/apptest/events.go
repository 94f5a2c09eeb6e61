package apptest

import (
	"bytes"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
)

// checkEventTypes returns an error for an event that differs from the description of an App that is a chain.Emitter.
// The types of its clients would be wrong. events may be nil.
func checkEventTypes(app chain.App, events *block.Events) error {
	if _, described := app.(chain.Emitter); !described || events == nil {
		return nil
	}
	types := chain.Describe(app).Events
	for _, e := range events.List {
		i := slices.IndexFunc(types, func(t chain.EventType) bool { return t.Name == e.Type })
		if i < 0 {
			return fmt.Errorf("the application emits an event %q, which its EventTypes do not have", e.Type)
		}
		// The fields have the type if a value of that type keeps them, and has no others.
		typed := reflect.New(types[i].Fields).Interface()
		err := json.Unmarshal(e.Fields, typed)
		again, _ := json.Marshal(typed)
		if err != nil || !reflect.DeepEqual(untyped(e.Fields), untyped(again)) {
			return fmt.Errorf("the application emits an event %q with %s, which is not the JSON of a %s", e.Type,
				e.Fields, types[i].Fields)
		}
	}
	return nil
}

// untyped decodes JSON, and returns nil for anything else.
func untyped(text []byte) (v any) {
	d := json.NewDecoder(bytes.NewReader(text))
	d.UseNumber()
	if d.Decode(&v) != nil {
		return nil
	}
	return v
}
